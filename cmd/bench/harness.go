package bench

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"

	"mp/data"
	"mp/data/layout"
	"mp/data/pack"
	"mp/data/synth"
	"mp/internal/median"
	"mp/job"
)

// Modes in which a step is measured: precision and memory format.
const (
	modeFP32         = "fp32"          // float32, N C H W
	modeChannelsLast = "channels_last" // float32, N H W C
	modeBF16         = "bf16"          // bfloat16 with float32 master weights, N H W C
)

// benchClasses is the number of classes of a built-in network.
const benchClasses = 100

// stepSpec is what one process measures. mp and the Python scripts read the same JSON.
type stepSpec struct {
	Model    string  `json:"model"`
	Mode     string  `json:"mode"`
	Batch    int     `json:"batch"` // of all ranks together
	Size     int     `json:"size"`
	Channels int     `json:"channels,omitempty"` // 0: 3
	Threads  int     `json:"threads"`
	Seconds  float64 `json:"seconds"` // minimum duration; there is at least one step
	CUDA     int     `json:"cuda"`    // index of the GPU, -1 for the CPU
	Own      bool    `json:"own"`     // --conv own; mp only
	Compile  bool    `json:"compile"` // torch.compile; Python only
	Package  string  `json:"package"` // folder of the Python modules that load an exported network

	Workers int    `json:"workers,omitempty"` // processes; 0: 1
	Rank    int    `json:"rank"`
	Shards  int    `json:"shards,omitempty"` // 0: 1; mp only
	Dir     string `json:"dir,omitempty"`    // for the rendezvous of ranks
	Data    string `json:"data,omitempty"`   // folder that synthesize wrote
	Load    bool   `json:"load,omitempty"`   // both sides read and augment its images

	Steps        int    `json:"steps,omitempty"`         // of PGD, in `bench attack`
	Strategy     string `json:"strategy,omitempty"`      // of adversarial training, or none; empty: natural training without augmentation
	AdvPrecision string `json:"adv_precision,omitempty"` // of the strategy's attack; empty: as the update
	Profile      bool   `json:"profile,omitempty"`       // also time each operation
}

// device is the job's name for the device.
func (s stepSpec) device() string {
	if s.CUDA < 0 {
		return job.DeviceCPU
	}
	return strconv.Itoa(s.CUDA)
}

// timings is what a measuring process prints.
type timings struct {
	Seconds []float64 `json:"seconds"` // of each step

	// Seconds per step:
	Working float64 `json:"working"` // of communication
	Waited  float64 `json:"waited"`  // of communication after the backward pass
	CPU     float64 `json:"cpu"`     // of CPU time, in all threads

	// Bytes, in mp only:
	Tensors int64 `json:"tensors"` // peak of tensors
	Peak    int64 `json:"peak"`    // peak RSS
	Before  int64 `json:"before"`  // RSS before the model was built

	Costs []operatorRow `json:"costs,omitempty"` // with Profile
}

// measurement has the timings of each rank.
type measurement []timings

// mean is the mean over ranks.
func (m measurement) mean(of func(timings) float64) (mean float64) {
	for _, t := range m {
		mean += of(t) / float64(len(m))
	}
	return mean
}

// cpu is the CPU time of a step in all ranks.
func (m measurement) cpu() float64 {
	return max(1e-9, float64(len(m))*m.mean(func(t timings) float64 { return t.CPU }))
}

// step is the median duration of a step.
func (m measurement) step() float64 { return median.Of(m[0].Seconds) }

// meanStep is the mean duration, for steps that differ, as the replays of free training do.
func (m measurement) meanStep() (mean float64) {
	for _, s := range m[0].Seconds {
		mean += s / float64(len(m[0].Seconds))
	}
	return mean
}

// side is one of the programs that are compared.
type side struct {
	name    string
	spec    stepSpec
	command func(spec string) *exec.Cmd
}

// self returns the command that measures with a subcommand of this program.
func self(ctx context.Context, subcommand string) func(spec string) *exec.Cmd {
	return func(spec string) *exec.Cmd {
		program, err := os.Executable()
		c := exec.CommandContext(ctx, program, "bench", subcommand, "--measure", spec)
		if err != nil {
			c.Err = fmt.Errorf("find the mp executable: %w", err)
		}
		return c
	}
}

// measure runs the side's processes once.
func (s side) measure() (measurement, error) {
	printed, err := measureRanks(max(s.spec.Workers, 1), s.command, func(rank int, dir string) any {
		s.spec.Rank, s.spec.Dir = rank, dir
		return s.spec
	})
	m := make(measurement, len(printed))
	for rank := 0; rank < len(m) && err == nil; rank++ {
		if json.Unmarshal(printed[rank], &m[rank]) != nil || len(m[rank].Seconds) == 0 {
			err = fmt.Errorf("rank %d printed no timings: %.100q", rank, printed[rank])
		}
	}
	if err != nil {
		return nil, fmt.Errorf("measure %s %s, %s: %w", s.spec.Model, s.spec.Mode, s.name, err)
	}
	return m, nil
}

// series has one side's measurement of each repetition.
type series []measurement

func (s series) values(of func(measurement) float64) []float64 {
	values := make([]float64, len(s))
	for i, m := range s {
		values[i] = of(m)
	}
	return values
}

// rates are images per second, by a measure of a step's duration.
func (s series) rates(batch int, seconds func(measurement) float64) []float64 {
	return s.values(func(m measurement) float64 { return float64(batch) / seconds(m) })
}

// compare measures the sides in rotating order, so that a change in the machine's speed affects all of them.
func compare(repetitions int, sides ...side) ([]series, error) {
	all := make([]series, len(sides))
	for repetition := range repetitions {
		for turn := range sides {
			i := (repetition + turn) % len(sides)
			m, err := sides[i].measure()
			if err != nil {
				return nil, err
			}
			all[i] = append(all[i], m)
		}
	}
	return all, nil
}

// ratio is the median of a over b within repetitions, or 0 if b is always 0.
func ratio(a, b []float64) float64 {
	var r []float64
	for i := range a {
		if b[i] > 0 {
			r = append(r, a[i]/b[i])
		}
	}
	if len(r) == 0 {
		return 0
	}
	return median.Of(r)
}

// rateRow compares two sides' images per second.
func rateRow(name string, ours []float64, peer string, theirs []float64) Row {
	return Row{Name: name, Value: median.Of(ours), Unit: "images/s", Ratio: ratio(ours, theirs), Peer: fmt.Sprintf("%s %.5g", peer, median.Of(theirs))}
}

// recordsFile holds the raw images of the training pack, for PyTorch.
const recordsFile = "records"

// synthesize packs whole batches of synthetic images into a temporary folder, and sets Data. The caller removes it.
func (s *stepSpec) synthesize(ctx context.Context, classes int) (err error) {
	if s.Data, err = os.MkdirTemp("", "mp-bench-step-"); err != nil {
		return fmt.Errorf("create a folder for images: %w", err)
	}
	defer func() {
		if err != nil {
			os.RemoveAll(s.Data)
		}
	}()
	n := s.Batch * max(8, (classes+s.Batch-1)/s.Batch)
	if err := synth.Generate(ctx, synth.Config{Dir: s.Data, Classes: classes, Train: n, Val: 1, Seed: 1}); err != nil {
		return err
	}
	root, err := layout.OpenMiniPlaces(s.Data)
	if err != nil {
		return err
	}
	for _, split := range []data.Split{data.Train, data.Val} {
		if err := pack.Write(ctx, pack.Config{Root: root, Split: split, Path: pack.Path(s.Data, split)}); err != nil {
			return err
		}
	}
	p, err := pack.Open(pack.Path(s.Data, data.Train))
	if err != nil {
		return err
	}
	defer p.Close()
	return os.WriteFile(filepath.Join(s.Data, recordsFile), p.Records(), 0o644)
}
