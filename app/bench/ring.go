package bench

import (
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"mp/internal/atomicfile"
	"mp/internal/ctxtime"
	"mp/internal/median"
	"mp/internal/perm"
	"mp/run/job"
)

// glooRing is the script that measures gloo.
//
//go:embed ring.py
var glooRing string

// The reductions that --what selects.
const (
	RingSum    = "sum"    // int32
	RingShards = "shards" // order-independent float32 sum, one shard per rank
)

// ringSpec configures one rank. mp and ring.py read the same JSON.
type ringSpec struct {
	Rank    int    `json:"rank"`
	Size    int    `json:"size"`    // number of ranks
	Dir     string `json:"dir"`     // for the rendezvous of ranks
	Lengths []int  `json:"lengths"` // elements
	Rounds  int    `json:"rounds"`  // timed all-reduce calls per length
	What    string `json:"what"`    // RingSum or RingShards; mp only

	Machines int `json:"machines"` // simulated machines, each with consecutive ranks; mp only, unless LinkSpeed is set

	LinkSpeed float64 `json:"link_speed,omitempty"` // Mbit/s between the machines, over which mp uses TLS; 0: loopback

	Step *replaySpec `json:"step,omitempty"` // with --replay
}

func (s ringSpec) machineOf(rank int) int { return rank * s.Machines / s.Size }

// RingOptions configures `mp bench ring`.
type RingOptions struct {
	ringSpec
	Workers     []int
	Sizes       []float64 // MB
	Reductions  []string
	Repetitions int
	TCP         bool // simulate one machine per process
	Python      Python
	Replay      string // folder of a recordedStep
}

// Ring compares mp's all-reduce with gloo's for each number of workers.
func Ring(ctx context.Context, h Host, o RingOptions) ([]Row, error) {
	if err := o.prepare(ctx, h); err != nil {
		return nil, err
	}

	ours := selfCommand(ctx, "ring")
	gloo := func(spec string) *exec.Cmd { return o.Python.command(ctx, glooRing, spec) }
	if o.LinkSpeed > 0 && len(o.Workers) > 0 {
		network, err := newLinks(ctx, slices.Max(o.Workers), o.LinkSpeed)
		if err != nil {
			return nil, err
		}
		defer network.close()
		ours = placeOnMachines(ctx, network, ours)
		gloo = placeOnMachines(ctx, network, gloo)
	}

	var rows []Row
	for _, n := range o.Workers {
		spec := o.ringSpec
		spec.Size = n
		spec.Machines = min(n, spec.Machines)
		linksEveryProcess := o.LinkSpeed > 0 && o.Machines == 1
		if o.TCP || linksEveryProcess {
			spec.Machines = n
		}
		for _, mb := range o.Sizes {
			spec.Lengths = append(spec.Lengths, int(mb*1e6/4))
		}

		variants := []ringVariant{{Name: "gloo", Command: gloo}}
		for _, what := range o.Reductions {
			variants = append(variants, ringVariant{what, ours})
		}
		times, err := measureRingVariants(spec, variants, o.Repetitions)
		if err != nil {
			return nil, err
		}

		spec.Lengths = nil
		more := ringRows(spec, o.Sizes, variants, times)
		for _, r := range more {
			fmt.Fprintf(h.Progress, "%-24s %6.2f %s  %.2fx gloo  %s\n", r.Name, r.Value, r.Unit, r.Ratio, r.Baseline)
		}
		rows = append(rows, more...)
	}
	return rows, nil
}

// placeOnMachines wraps command so that each rank runs on its machine.
func placeOnMachines(ctx context.Context, network *links, command func(spec string) *exec.Cmd) func(spec string) *exec.Cmd {
	return func(text string) *exec.Cmd {
		var spec ringSpec
		if err := json.Unmarshal([]byte(text), &spec); err != nil {
			return &exec.Cmd{Err: err}
		}
		return network.command(ctx, spec.machineOf(spec.Rank), command(text).Args)
	}
}

// prepare validates the options and locates Python.
func (o *RingOptions) prepare(ctx context.Context, h Host) error {
	for _, what := range o.Reductions {
		if !slices.Contains([]string{RingSum, RingShards}, what) {
			return fmt.Errorf("%w: --what %q: choose %s or %s", job.ErrConfig, what, RingSum, RingShards)
		}
	}

	badWorkers := slices.ContainsFunc(o.Workers, func(n int) bool { return n < 2 || n > 64 })
	badSizes := slices.ContainsFunc(o.Sizes, func(mb float64) bool { return !(mb > 0 && mb <= 1000) })
	if min(o.Rounds, o.Repetitions, o.Machines) < 1 || badWorkers || badSizes {
		return fmt.Errorf("%w: --workers must be 2 to 64, --size at most 1000 MB, and --rounds, --repetitions and --machines at least 1", job.ErrConfig)
	}
	if inRange := o.LinkSpeed >= 1 && o.LinkSpeed <= 1e5; o.LinkSpeed != 0 && !inRange {
		return fmt.Errorf("%w: --link-speed %g: must be 1 to 100000 Mbit/s, or 0 for loopback", job.ErrConfig, o.LinkSpeed)
	}

	return o.Python.locate(ctx, h)
}

// ringVariant is an all-reduce implementation in a comparison. The first in a list is gloo.
type ringVariant struct {
	Name    string // "gloo", RingSum or RingShards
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
		spec.Rank = rank
		spec.Dir = dir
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

// ringRows converts times to bus bandwidths and compares them with gloo's.
func ringRows(spec ringSpec, sizes []float64, variants []ringVariant, times [][][]float64) []Row {
	var rows []Row
	n := spec.Size
	where := ""
	if spec.Machines > 1 {
		where = fmt.Sprintf(", %d machines", spec.Machines)
	}
	if spec.LinkSpeed > 0 {
		where += fmt.Sprintf(" at %g Mbit/s", spec.LinkSpeed)
	}

	for i := 1; i < len(variants); i++ {
		for k, mb := range sizes {
			var ours, gloo []float64
			for _, rep := range times {
				gloo = append(gloo, rep[0][k])
				ours = append(ours, rep[i][k])
			}
			bandwidth := func(seconds float64) float64 { return 2 * float64(n-1) / float64(n) * mb / 1e3 / seconds }
			rows = append(rows, Row{
				Name:  fmt.Sprintf("%d x %g MB %s%s", n, mb, variants[i].Name, where),
				Value: bandwidth(median.Of(ours)), Unit: "GB/s", Ratio: medianRatio(gloo, ours),
				Baseline: fmt.Sprintf("gloo %.3g GB/s; %.4g ms, gloo %.4g ms", bandwidth(median.Of(gloo)), 1e3*median.Of(ours), 1e3*median.Of(gloo)),
			})
		}
	}
	return rows
}

// rendezvous is a folder through which ranks find each other.
type rendezvous struct {
	dir        string
	rank, size int
}

// exchange publishes this rank's listen address, and waits for those of all ranks.
func (r rendezvous) exchange(ctx context.Context, own string) (addresses []string, err error) {
	fileOf := func(rank int) string { return filepath.Join(r.dir, fmt.Sprint("address-", rank)) }
	if err := atomicfile.Write(fileOf(r.rank), []byte(own), perm.PrivateFile); err != nil {
		return nil, fmt.Errorf("publish the address of rank %d: %w", r.rank, err)
	}

	for len(addresses) < r.size {
		if text, err := os.ReadFile(fileOf(len(addresses))); err == nil {
			addresses = append(addresses, string(text))
		} else if err := ctxtime.Sleep(ctx, 2*time.Millisecond); err != nil {
			return nil, fmt.Errorf("wait for rank %d: %w", len(addresses), err)
		}
	}
	return addresses, nil
}
