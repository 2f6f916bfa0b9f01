package bench

import (
	"bytes"
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/internal/job"
	"mp/internal/median"
)

// glooRing is the script that measures gloo.
//
//go:embed ring.py
var glooRing string

// The reductions that --what selects.
const (
	ringSum    = "sum"    // int32
	ringShards = "shards" // order-independent float32 sum, one shard per rank
)

// ringSpec configures one rank. mp and ring.py read the same JSON.
type ringSpec struct {
	Rank    int    `json:"rank"`
	Size    int    `json:"size"`    // number of ranks
	Dir     string `json:"dir"`     // for the rendezvous of ranks
	Lengths []int  `json:"lengths"` // elements
	Rounds  int    `json:"rounds"`  // timed all-reduce calls per length
	What    string `json:"what"`    // ringSum or ringShards; mp only

	Machines int `json:"machines"` // simulated machines, each with consecutive ranks; mp only
}

// benchRingOptions holds the flags of `mp bench ring`.
type benchRingOptions struct {
	ringSpec
	workers     []int
	sizes       []float64 // MB
	what        []string
	repetitions int
	tcp, inline bool // simulate one machine per process
	connections int  // no effect
	piece       int  // --piece, a message size; no effect
	python      pythonRunner
	measure     string // JSON ringSpec; set in a child process
}

// newBenchRingCommand returns `mp bench ring`.
func newBenchRingCommand(e *cli.Env) *cobra.Command {
	var o benchRingOptions
	c := &cobra.Command{
		Use:   "ring",
		Short: "Compare the all-reduce between processes with gloo's",
		Long: "ring all-reduces vectors between processes on this machine, with mp and with PyTorch's gloo. It needs a Python with torch;\n" +
			"--venv creates one. The two alternate, and the ratio is the median over the pairs. Bandwidth is bus bandwidth as in nccl-tests:\n" +
			"2(N-1)/N times the vector's bytes per second. --machines N simulates N machines, with TCP between them and shared memory within.\n" +
			"sum adds integers; shards is a training step's order-independent float32 sum, with one shard per process.",
		Example: "  mp bench ring\n  mp bench ring --workers 4 --size 44 --what sum --machines 2",
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if o.measure != "" {
				return measureRing(c.Context(), e, o.measure)
			}
			return benchRing(c.Context(), e, o)
		},
	}
	f := c.Flags()
	f.IntSliceVar(&o.workers, "workers", []int{2, 4}, "numbers of processes, comma-separated")
	f.Float64SliceVar(&o.sizes, "size", []float64{1.4, 8, 44, 87}, "sizes of the vector in MB, comma-separated")
	f.StringSliceVar(&o.what, "what", []string{ringSum, ringShards}, "sums, comma-separated")
	f.IntVar(&o.Rounds, "rounds", 15, "sums per measurement")
	f.IntVar(&o.repetitions, "repetitions", 5, "pairs of measurements")
	f.IntVar(&o.Machines, "machines", 1, "number of simulated machines")
	f.BoolVar(&o.tcp, "tcp", false, "simulate one machine per process")
	f.BoolVar(&o.inline, "inline", false, "the same as --tcp")
	f.IntVar(&o.connections, "connections", 1, "number of connections to a neighbour (ignored: always one)")
	f.IntVar(&o.piece, "piece", 0, "message size in bytes (ignored: it follows from the vector size)")
	o.python.addFlags(c)
	addMeasureFlag(c, &o.measure)
	return c
}

// benchRing compares mp's all-reduce with gloo's for each number of workers, and prints the
// results.
func benchRing(ctx context.Context, e *cli.Env, o benchRingOptions) error {
	program, err := o.prepare(ctx, e)
	if err != nil {
		return err
	}
	ours := func(spec string) *exec.Cmd {
		return exec.CommandContext(ctx, program, "bench", "ring", "--measure", spec)
	}
	gloo := func(spec string) *exec.Cmd { return o.python.command(ctx, glooRing, spec) }
	var rows []Row
	for _, n := range o.workers {
		spec := o.ringSpec
		spec.Size, spec.Machines = n, min(n, spec.Machines)
		if o.tcp || o.inline {
			spec.Machines = n
		}
		for _, mb := range o.sizes {
			spec.Lengths = append(spec.Lengths, int(mb*1e6/4))
		}
		variants := []ringVariant{{Name: "gloo", Command: gloo}}
		for _, what := range o.what {
			variants = append(variants, ringVariant{what, ours})
		}
		times, err := measureRingVariants(spec, variants, o.repetitions)
		if err != nil {
			return err
		}
		spec.Lengths = nil
		more := ringRows(spec, o.sizes, variants, times)
		if !e.Quiet {
			for _, r := range more {
				fmt.Fprintf(e.Stderr, "%-24s %6.2f %s  %.2fx gloo  %s\n", r.Name, r.Value, r.Unit, r.Ratio, r.Baseline)
			}
		}
		rows = append(rows, more...)
	}
	return printBench(e, rows)
}

// prepare validates the options, locates Python and returns mp's path.
func (o *benchRingOptions) prepare(ctx context.Context, e *cli.Env) (program string, err error) {
	for _, what := range o.what {
		if !slices.Contains([]string{ringSum, ringShards}, what) {
			return "", fmt.Errorf("%w: --what %q: choose %s or %s", job.ErrConfig, what, ringSum, ringShards)
		}
	}
	badWorkers := slices.ContainsFunc(o.workers, func(n int) bool { return n < 2 || n > 64 })
	badSizes := slices.ContainsFunc(o.sizes, func(mb float64) bool { return !(mb > 0 && mb <= 1000) })
	if min(o.Rounds, o.repetitions, o.connections, o.Machines) < 1 || badWorkers || badSizes {
		return "", fmt.Errorf("%w: --workers must be 2 to 64, --size at most 1000 MB, and --rounds, --repetitions, --machines and --connections at least 1", job.ErrConfig)
	}
	if o.connections != 1 || o.piece != 0 {
		fmt.Fprintln(e.Stderr, "--connections and --piece have no effect any more")
	}
	if program, err = os.Executable(); err != nil {
		return "", fmt.Errorf("find the mp executable: %w", err)
	}
	return program, o.python.locate(ctx, e)
}

// ringVariant is an all-reduce implementation in a comparison. The first in a list is gloo.
type ringVariant struct {
	Name    string // "gloo", ringSum or ringShards
	Command func(spec string) *exec.Cmd
}

// measureRingVariants returns the median seconds per call, indexed by repetition, variant and
// length. It rotates the order of the variants.
func measureRingVariants(spec ringSpec, variants []ringVariant, repetitions int) ([][][]float64, error) {
	times := make([][][]float64, repetitions)
	for rep := range times {
		times[rep] = make([][]float64, len(variants))
		for turn := range variants {
			i := (rep + turn) % len(variants)
			spec.What = variants[i].Name
			calls, err := runRingRanks(spec, variants[i].Command)
			if err != nil {
				return nil, fmt.Errorf("measure %s with %d processes: %w", variants[i].Name, spec.Size, err)
			}
			for _, seconds := range calls {
				times[rep][i] = append(times[rep][i], median.Of(seconds))
			}
		}
	}
	return times, nil
}

// runRingRanks runs all ranks of one measurement and returns rank 0's seconds per call, indexed by
// length and round.
func runRingRanks(spec ringSpec, command func(spec string) *exec.Cmd) ([][]float64, error) {
	printed, err := measureRanks(spec.Size, command, func(rank int, dir string) any {
		spec.Rank, spec.Dir = rank, dir
		return spec
	})
	if err != nil {
		return nil, err
	}
	var seconds [][]float64
	isEmpty := func(s []float64) bool { return len(s) == 0 }
	if err := json.Unmarshal(printed[0], &seconds); err != nil || len(seconds) != len(spec.Lengths) || slices.ContainsFunc(seconds, isEmpty) {
		return nil, fmt.Errorf("rank 0 printed no timings: %.100q", printed[0])
	}
	return seconds, nil
}

// wrapExitError adds the program's name and the last line of its standard error to err.
func wrapExitError(c *exec.Cmd, err error) error {
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		lines := bytes.Split(bytes.TrimSpace(exit.Stderr), []byte("\n"))
		return fmt.Errorf("%s: %w: %s", filepath.Base(c.Path), err, lines[len(lines)-1])
	}
	return err
}

// ringRows converts times to bus bandwidths and compares them with gloo's.
func ringRows(spec ringSpec, sizes []float64, variants []ringVariant, times [][][]float64) []Row {
	var rows []Row
	n, where := spec.Size, ""
	if spec.Machines > 1 {
		where = fmt.Sprintf(", %d machines", spec.Machines)
	}
	for i := 1; i < len(variants); i++ {
		for k, mb := range sizes {
			var ours, gloo, ratios []float64
			for _, rep := range times {
				gloo, ours = append(gloo, rep[0][k]), append(ours, rep[i][k])
				ratios = append(ratios, rep[0][k]/rep[i][k])
			}
			bandwidth := func(seconds float64) float64 { return 2 * float64(n-1) / float64(n) * mb / 1e3 / seconds }
			rows = append(rows, Row{
				Name:  fmt.Sprintf("%d x %g MB %s%s", n, mb, variants[i].Name, where),
				Value: bandwidth(median.Of(ours)), Unit: "GB/s", Ratio: median.Of(ratios),
				Baseline: fmt.Sprintf("gloo %.3g GB/s; %.4g ms, gloo %.4g ms", bandwidth(median.Of(gloo)), 1e3*median.Of(ours), 1e3*median.Of(gloo)),
			})
		}
	}
	return rows
}

// waitForAddresses polls dir until all n ranks have written their listen address.
func waitForAddresses(ctx context.Context, dir string, n int) ([]string, error) {
	addresses := make([]string, n)
	for r := range addresses {
		for addresses[r] == "" {
			text, err := os.ReadFile(addressFile(dir, r))
			if err == nil {
				addresses[r] = strings.TrimSpace(string(text))
			} else if err := sleepPollInterval(ctx); err != nil {
				return nil, fmt.Errorf("wait for rank %d: %w", r, err)
			}
		}
	}
	return addresses, nil
}

func addressFile(dir string, rank int) string {
	return filepath.Join(dir, fmt.Sprint("address-", rank))
}
