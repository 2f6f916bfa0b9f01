package bench

import (
	"bytes"
	"cmp"
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/data/input"
	"mp/internal/median"
	"mp/job"
)

// torchStep is PyTorch's side of the comparison.
//
//go:embed step.py
var torchStep string

// torchNetworks goes before the scripts that need networks.
//
//go:embed networks.py
var torchNetworks string

// Modes in which a step is measured: precision and layout in memory.
const (
	modeFP32         = "fp32"          // float32, N C H W
	modeChannelsLast = "channels_last" // float32, N H W C
	modeBF16         = "bf16"          // bfloat16 with float32 master weights, N H W C
)

// stepSpec says what one process measures; the same JSON goes to ours and to Python's.
type stepSpec struct {
	Model   string  `json:"model"`
	Mode    string  `json:"mode"`
	Batch   int     `json:"batch"`
	Size    int     `json:"size"`
	Threads int     `json:"threads"`
	Seconds float64 `json:"seconds"` // at least so long, and at least one step
	CUDA    int     `json:"cuda"`    // index of the GPU, -1 for the CPU
	Own     bool    `json:"own"`     // convolve by our own convolution; Python has none
	Compile bool    `json:"compile"` // by torch.compile; Python's alone
	ByCPU   bool    `json:"by_cpu"`  // the processor's seconds rather than the clock's
	Package string  `json:"package"` // folder of the modules with which Python computes a network of its own that was exported

	// Of several processes that train together; 0 Workers: the step of one process, without the loop around it.
	Workers int    `json:"workers,omitempty"`
	Rank    int    `json:"rank"`
	Shards  int    `json:"shards,omitempty"` // into which ours cut the batch
	Dir     string `json:"dir,omitempty"`    // where ranks find one another
	Data    string `json:"data,omitempty"`   // of packs, for ours, and their records in one file, for Python
	Load    bool   `json:"load,omitempty"`   // batches come from there on both sides, varied as for training

	Strategy     string `json:"strategy,omitempty"`      // of adversarial training, or none, with images varied as in our recipe; empty: as they are
	Profile      bool   `json:"profile,omitempty"`       // instead of the speed: where the time goes
	AdvPrecision string `json:"adv_precision,omitempty"` // of the network while the strategy attacks; empty: as in the update
}

// device is the word of the device that it is measured on.
func (s stepSpec) device() string { return deviceWord(s.CUDA) }

// deviceWord is what a job calls a GPU of that index, -1 being the CPU.
func deviceWord(gpu int) string {
	if gpu < 0 {
		return job.DeviceCPU
	}
	return strconv.Itoa(gpu)
}

// benchStepOptions is what `mp bench step` is asked for.
type benchStepOptions struct {
	stepSpec
	models, modes []string
	sizes         map[string]int // of the images of networks from PyTorch, by file
	repetitions   int
	device        string
	peer          benchPeer
	compiled      bool   // beside torch.compile too
	measure       string // the StepSpec of a child process
}

// newBenchStepCommand returns `mp bench step`.
func newBenchStepCommand(e *cli.Env) *cobra.Command {
	var o benchStepOptions
	c := &cobra.Command{
		Use:   "step",
		Short: "Compare the speed of training steps with PyTorch's",
		Long: "step measures one training step (forward, loss, backward, clip, update of a batch in memory) and the same step in\n" +
			"eager PyTorch, which needs a Python with torch: --venv creates one. Every measurement runs in its own process; ours and\n" +
			"PyTorch's alternate, so that a busy machine affects both alike. The ratio is the median over the pairs. --profile shows\n" +
			"instead how long each operation of our step takes.\n\n" +
			"--workers N trains simplenet and resnet18 with a global batch of 64 in N processes of one thread, as N `mp worker` do\n" +
			"(images from a pack, shards, the ring, one update). It compares them with N ranks of DistributedDataParallel on gloo, with\n" +
			"their batch in memory, and both with a single process of N threads. With --data-path PyTorch also reads its batches from the\n" +
			"same images, and both sides augment them: ours as its recipe does, PyTorch by crops and flips. With --compile the last rows\n" +
			"compare with torch.compile, and our best with PyTorch's best.\n\n" +
			"\"hidden\" is the share of the all-reduce that overlaps with other work: 1 - waited/working, over all steps and ranks.\n" +
			"Working is the time from when a rank contributes a part of its gradients until it has their sum. Overlaps count once;\n" +
			"waiting for a slower rank is included, waiting for its own gradients is not; ours includes the fixed-point loops.\n" +
			"Waited is the time from the rank's last gradient to the complete sum. DistributedDataParallel's times are measured by a hook\n" +
			"in separate steps, after those that count for its speed. Hidden work still uses processor time: \"by processor time\" is\n" +
			"images per processor second of all ranks and their threads, which other processes affect less.",
		Example: "  mp bench step\n  mp bench step --model resnet18 --mode bf16 --repetitions 5\n  mp bench step --workers 2 --seconds 5\n  mp bench step --workers 2 --data-path --compile\n  mp bench step --profile --model simplenet --mode channels_last",
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if o.measure != "" {
				return measureStep(c.Context(), e, o.measure)
			}
			if o.Profile && c.Flags().Changed("workers") {
				return fmt.Errorf("%w: --profile looks at one process: leave --workers out", job.ErrConfig)
			}
			if o.ByCPU && c.Flags().Changed("workers") {
				return fmt.Errorf("%w: --cpu-time is for one process: with --workers the table has processor time beside the speed", job.ErrConfig)
			}
			if o.Load && !c.Flags().Changed("workers") {
				return fmt.Errorf("%w: --data-path goes with --workers: without, a batch in memory is measured", job.ErrConfig)
			}
			leave, err := o.prepareNetworks(c.Flags().Changed("image-size"))
			if err != nil {
				return err
			}
			defer leave()
			if c.Flags().Changed("workers") {
				if err := o.prepareGroup(c); err != nil {
					return err
				}
				return benchGroup(c.Context(), e, o)
			}
			if o.Profile {
				program, err := o.check()
				if err != nil {
					return err
				}
				return benchProfile(c.Context(), e, o, program)
			}
			return benchStep(c.Context(), e, o)
		},
	}
	f := c.Flags()
	f.StringSliceVar(&o.models, "model", job.ModelNames(), "networks, or files of networks from PyTorch, separated by commas")
	f.StringSliceVar(&o.modes, "mode", []string{modeFP32, modeChannelsLast, modeBF16}, "precisions and layouts, separated by commas")
	f.IntVar(&o.Batch, "batch-size", 32, "images per step; with --workers: 64 for all workers together")
	f.IntVar(&o.Size, "image-size", input.MiniPlacesSize, "side of the images in pixels")
	f.IntVar(&o.Threads, "threads", 0, "CPU threads of both sides; 0: one per core, with --workers one each")
	f.IntVar(&o.Workers, "workers", 0, "processes that train together, compared with DistributedDataParallel; 0: a single process")
	f.IntVar(&o.Shards, "shards", 0, "with --workers: shards into which ours split the batch; 0: as mp train does")
	f.BoolVar(&o.ByCPU, "cpu-time", false, "compare processor time with one thread, which other programs on the machine affect less")
	f.Float64Var(&o.Seconds, "seconds", 3, "seconds per measurement, at least one step after the first")
	f.IntVar(&o.repetitions, "repetitions", 3, "pairs of measurements")
	f.StringVar(&o.device, "device", job.DeviceAuto, "cpu, auto or the number of a GPU")
	f.BoolVar(&o.Profile, "profile", false, "show how long each operation of our step takes instead")
	f.BoolVar(&o.compiled, "compile", false, "also compare with torch.compile, which takes up to a minute for each network and mode; with --workers in one process")
	o.peer.add(c)
	f.BoolVar(&o.Load, "data-path", false, "with --workers: both sides read their batches from images in a file, augment and normalise them")
	addMeasure(c, &o.measure)
	return c
}

// benchStep measures every model in every mode, ours and PyTorch's in turn.
func benchStep(ctx context.Context, e *cli.Env, o benchStepOptions) error {
	program, err := o.prepare(ctx, e)
	if err != nil {
		return err
	}
	ours := func(spec string) *exec.Cmd {
		return exec.CommandContext(ctx, program, "bench", "step", "--measure", spec)
	}
	torchs := func(spec string) *exec.Cmd { return o.peer.runs(ctx, torchNetworks+torchStep, spec) }
	sides := []stepSide{{"mp", false, ours}, {"PyTorch", false, torchs}}
	if o.compiled {
		sides = append(sides, stepSide{"torch.compile", true, torchs})
	}
	var rows []Row
	for _, model := range o.models {
		for _, mode := range o.modes {
			spec := o.stepSpec
			spec.Model, spec.Mode, spec.Size = model, mode, cmp.Or(o.sizes[model], o.Size)
			found, err := compareSteps(spec, o.repetitions, sides)
			if err != nil {
				return err
			}
			for _, row := range found {
				if !e.Quiet {
					fmt.Fprintf(e.Stderr, "%-24s %8.1f images/s  %.2fx %s\n", row.Name, row.Value, row.Ratio, row.Peer)
				}
			}
			rows = append(rows, found...)
		}
	}
	return printBench(e, rows)
}

// stepSide is one of those that are compared; the first is ours.
type stepSide struct {
	name    string
	compile bool
	command func(spec string) *exec.Cmd
}

// prepare checks the options, fills in what was left open and returns this program's path.
func (o *benchStepOptions) prepare(ctx context.Context, e *cli.Env) (program string, err error) {
	if program, err = o.check(); err != nil {
		return "", err
	}
	return program, o.peer.find(ctx, e)
}

// check is prepare for a measurement without PyTorch.
func (o *benchStepOptions) check() (program string, err error) {
	for _, mode := range o.modes {
		if !slices.Contains([]string{modeFP32, modeChannelsLast, modeBF16}, mode) {
			return "", fmt.Errorf("%w: --mode %q: choose %s, %s or %s", job.ErrConfig, mode, modeFP32, modeChannelsLast, modeBF16)
		}
	}
	if o.Batch < 1 || o.Size < 32 || o.repetitions < 1 || o.Threads < 0 || !(o.Seconds >= 0) {
		return "", fmt.Errorf("%w: want --batch-size and --repetitions of at least 1, --image-size of at least 32, --threads and --seconds not negative", job.ErrConfig)
	}
	if o.ByCPU && o.Threads > 1 {
		return "", fmt.Errorf("%w: --cpu-time measures one thread: leave --threads out", job.ErrConfig)
	}
	if o.ByCPU {
		o.Threads = 1
	}
	if o.Threads == 0 {
		o.Threads = defaultThreads()
	}
	word, err := cli.PickDevice(o.device)
	if err != nil {
		return "", err
	}
	if o.CUDA, err = cli.ParseDevice(word); err != nil {
		return "", err
	}
	if o.ByCPU && o.CUDA >= 0 {
		return "", fmt.Errorf("%w: --cpu-time says nothing of a GPU: give --device cpu", job.ErrConfig)
	}
	if program, err = os.Executable(); err != nil {
		return "", fmt.Errorf("find this program, to measure in processes of its own: %w", err)
	}
	return program, nil
}

// compareSteps measures every side so many times, in processes of their own, and returns a row for each peer: medians. The side
// that goes first changes.
func compareSteps(spec stepSpec, times int, sides []stepSide) ([]Row, error) {
	rates := make([][]float64, len(sides))
	for round := range times {
		for turn := range sides {
			side := (round + turn) % len(sides)
			spec.Compile = sides[side].compile
			text, err := json.Marshal(spec)
			if err != nil {
				return nil, err
			}
			seconds, err := stepSeconds(sides[side].command(string(text)))
			if err != nil {
				return nil, fmt.Errorf("measure %s %s: %w", spec.Model, spec.Mode, err)
			}
			rates[side] = append(rates[side], float64(spec.Batch)/median.Of(seconds))
		}
	}
	var rows []Row
	for side := 1; side < len(sides); side++ {
		ratios := make([]float64, times)
		for i := range ratios {
			ratios[i] = rates[0][i] / rates[side][i]
		}
		rows = append(rows, Row{
			Name: spec.Model + " " + spec.Mode, Value: median.Of(rates[0]), Unit: "images/s", Ratio: median.Of(ratios),
			Peer: fmt.Sprintf("%s %.5g", sides[side].name, median.Of(rates[side])),
		})
	}
	return rows, nil
}

// stepSeconds runs a measuring process and returns what it prints: the seconds of each step.
func stepSeconds(c *exec.Cmd) ([]float64, error) {
	var complaint bytes.Buffer
	c.Stderr = &complaint
	out, err := c.Output()
	if err != nil {
		lines := strings.Split(strings.TrimSpace(complaint.String()), "\n")
		return nil, fmt.Errorf("%s: %w: %s", filepath.Base(c.Path), err, lines[len(lines)-1])
	}
	var seconds []float64
	if err := json.Unmarshal(out, &seconds); err != nil || len(seconds) == 0 {
		return nil, fmt.Errorf("%s prints no list of seconds: %.100q", filepath.Base(c.Path), out)
	}
	return seconds, nil
}
