package bench

import (
	"context"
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
	"mp/internal/perm"
	"mp/internal/tempdir"
	"mp/run/job"
)

// Modes in which a step is measured: precision and memory format.
const (
	ModeFP32         = "fp32"          // float32, N C H W
	ModeChannelsLast = "channels_last" // float32, N H W C
	ModeBF16         = "bf16"          // bfloat16 with float32 master weights, N H W C
	ModeFP16         = "fp16"          // the same in float16 with loss scaling, for GPUs without bfloat16
)

// benchClasses is the number of classes of a built-in network.
const benchClasses = 100

// stepSpec configures one measuring process. mp and the Python scripts read the same JSON.
type stepSpec struct {
	Model    string  `json:"model"`
	Mode     string  `json:"mode"`
	Batch    int     `json:"batch"` // global batch size
	Size     int     `json:"size"`
	Channels int     `json:"channels,omitempty"` // 0: 3
	Threads  int     `json:"threads"`
	Seconds  float64 `json:"seconds"` // minimum duration; there is at least one step
	CUDA     int     `json:"cuda"`    // index of the GPU, -1 for the CPU
	OwnConv  bool    `json:"own"`     // use mp's own convolution (--conv own); mp only
	Compile  bool    `json:"compile"` // torch.compile; Python only
	Package  string  `json:"package"` // folder of the Python modules that load an exported network

	Timm string `json:"timm,omitempty"` // the peer's network in timm, of which Model is the export

	Resident    bool `json:"resident,omitempty"`     // serve tasks; see resident.go
	OtherFormat bool `json:"other_format,omitempty"` // the memory format that Mode does not have; Python only

	Workers  int    `json:"workers,omitempty"` // processes; 0: 1
	Rank     int    `json:"rank"`
	Shards   int    `json:"shards,omitempty"` // 0: 1; mp only
	Dir      string `json:"dir,omitempty"`    // for the rendezvous of ranks
	Data     string `json:"data,omitempty"`   // directory written by generateData or writeSessionFiles
	LoadData bool   `json:"load,omitempty"`   // both mp and PyTorch read and augment the images in Data

	Steps        int    `json:"steps,omitempty"`         // PGD iterations
	Strategy     string `json:"strategy,omitempty"`      // of adversarial training, or none; empty: natural training without augmentation
	Method       string `json:"method,omitempty"`        // file of a training method, which replaces the strategy but for its augmentation
	AdvPrecision string `json:"adv_precision,omitempty"` // of the strategy's attack; empty: as the update
	Profile      bool   `json:"profile,omitempty"`       // also time each operation

	LibraryGPULayers bool `json:"library_gpu_layers,omitempty"` // --gpu-layers library; mp only

	// Linked makes each rank a resident process on its own machine of links. A task is one step.
	Linked   bool `json:"linked,omitempty"`
	SumBits  int  `json:"sum_bits,omitempty"`  // --sum-bits; in Python, 16 selects the fp16 hook
	AdvAhead bool `json:"adv_ahead,omitempty"` // mp only

	minEpochSteps int // for generateData
}

// device returns the value of --device for s.CUDA.
func (s stepSpec) device() string {
	if s.CUDA < 0 {
		return job.DeviceCPU
	}
	return strconv.Itoa(s.CUDA)
}

// timings is the output of a measuring process.
type timings struct {
	Seconds []float64 `json:"seconds"` // of each step

	// Seconds per step:
	Working float64 `json:"working"` // all-reduce time
	Waited  float64 `json:"waited"`  // all-reduce time after the backward pass
	CPU     float64 `json:"cpu"`     // CPU time of all threads

	Passes float64 `json:"passes,omitempty"` // of an attack: forward passes per image, with or without a gradient

	// Bytes, in mp only:
	Tensors int64 `json:"tensors"` // peak of tensors
	PeakRSS int64 `json:"peak"`    // peak RSS
	IdleRSS int64 `json:"before"`  // RSS before the model was built

	Costs []OperatorRow `json:"costs,omitempty"` // with Profile
}

// measurement holds the timings of each rank.
type measurement []timings

// mean averages a value over the ranks.
func (m measurement) mean(of func(timings) float64) (mean float64) {
	for _, t := range m {
		mean += of(t) / float64(len(m))
	}
	return mean
}

// cpuPerStep returns the CPU seconds per step, summed over the ranks.
func (m measurement) cpuPerStep() float64 {
	return max(1e-9, float64(len(m))*m.mean(func(t timings) float64 { return t.CPU }))
}

// medianStep returns the median duration of a step on rank 0.
func (m measurement) medianStep() float64 { return median.Of(m[0].Seconds) }

// meanStep returns the mean duration of a step on rank 0. It suits steps of unequal cost, such as
// the replays of free adversarial training.
func (m measurement) meanStep() (mean float64) {
	for _, s := range m[0].Seconds {
		mean += s / float64(len(m[0].Seconds))
	}
	return mean
}

// selfCommand returns a function that builds the command `mp bench SUBCOMMAND --measure SPEC`.
func selfCommand(ctx context.Context, subcommand string) func(spec string) *exec.Cmd {
	return func(spec string) *exec.Cmd {
		program, err := os.Executable()
		c := exec.CommandContext(ctx, program, "bench", subcommand, "--measure", spec)
		if err != nil {
			c.Err = fmt.Errorf("find the mp executable: %w", err)
		}
		return c
	}
}

// recordsFile holds the raw images of the training pack, for PyTorch.
const recordsFile = "records"

// generateData packs a whole number of batches of synthetic images into a temporary directory and
// sets s.Data to it. The caller removes it.
func (s *stepSpec) generateData(ctx context.Context, classes int) (err error) {
	if s.Data, err = tempdir.New("bench-step"); err != nil {
		return fmt.Errorf("create a folder for images: %w", err)
	}
	defer func() {
		if err != nil {
			os.RemoveAll(s.Data)
		}
	}()

	n := s.Batch * max(8, s.minEpochSteps, (classes+s.Batch-1)/s.Batch)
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
	return os.WriteFile(filepath.Join(s.Data, recordsFile), p.Records(), perm.File)
}
