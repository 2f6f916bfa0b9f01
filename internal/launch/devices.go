package launch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize/english"

	"mp/coordinator/membership"
	"mp/coordinator/server"
	"mp/internal/job"
	"mp/ops"
	"mp/worker"
)

// Machine describes the devices of this machine.
type Machine struct {
	Cores int
	CPU   job.Processor // a class of devices with the same fastest precision and memory format

	GPUs  int
	GPU   job.Processor // class of the GPUs; empty means job.GPU
	NoGPU error         // why no GPU is usable
}

// defaultThreads gives a single shard all cores. Several shards run in parallel on one core each.
func (m Machine) defaultThreads(shards int) int {
	if shards == 1 {
		return m.Cores
	}
	return 1
}

// Devices is the placement of a local job.
type Devices struct {
	Workers []string // the device of each worker: "cpu" or a GPU index
	Reason  string   // explains the choice to the user
	Warning string   // about a placement that wastes its devices; may be empty
}

// chooseDevices is the second stage of Prepare. It resolves the options that depend on the devices.
// For a local job it sets b.Devices; for a cluster job, b.Open, the options that the coordinator
// chooses.
func (b *builder) chooseDevices(context.Context) (err error) {
	machine := b.host.Machine()
	if cluster := b.Request.Cluster; cluster != nil {
		b.Open = server.OpenOptions(b.Spec, b.Explicit)
		if b.openGPULayers && b.Spec.Device != job.DeviceCPU {
			b.Open = append(b.Open, server.OpenGPULayers)
		}
		b.Spec = withClusterDefaults(b.Spec, b.Explicit, machine)
		return cmp.Or(cluster.validate(b.Spec), b.Spec.Validate())
	}
	local := b.Request.Local
	if local.Workers < 0 {
		return fmt.Errorf("%w: --workers %d: must be at least 1", job.ErrConfig, local.Workers)
	}
	request := deviceRequest{workers: local.Workers, gpus: local.GPUs, explicit: b.Explicit, Machine: machine}
	if b.Devices, err = request.choose(&b.Spec); err != nil {
		return err
	}
	if b.openGPULayers && b.Devices.Workers[0] != job.DeviceCPU {
		b.Spec.GPULayers = job.LayersFused
	}
	return cmp.Or(CheckAllReduce(local.AllReduce, slices.Contains(b.Devices.Workers, job.DeviceCPU)), b.Spec.Validate())
}

// deviceRequest is the input of a local job's placement.
type deviceRequest struct {
	Machine
	workers  int    // --workers; 0 if not set
	gpus     string // --gpus; empty if not set
	explicit job.Spec
}

// choose places the workers, and sets in s the shards, threads, precision and memory format, unless
// they are explicit. These options affect the weights; the placement does not.
func (r deviceRequest) choose(s *job.Spec) (Devices, error) {
	d, err := r.placeWorkers(s)
	if err != nil {
		return Devices{}, err
	}
	n := len(d.Workers)
	device := r.CPU
	if d.Workers[0] != job.DeviceCPU {
		device = cmp.Or(r.GPU, job.GPU)
	}
	d.Reason += device.ApplyDefaults(s, r.explicit)
	severalGPUs := n > 1 && d.Workers[0] != job.DeviceCPU
	// MinShardsFor gives each worker a shard. ShardsFor does too, but returns at least the default
	// number.
	switch openShards := r.explicit.Shards == 0; {
	case openShards && severalGPUs:
		s.Shards = membership.MinShardsFor(n, s.BatchSize)
	case openShards && r.workers > 0:
		s.Shards = membership.ShardsFor(r.workers, s.BatchSize)
	}
	if severalGPUs && s.Resume == "" { // a resumed run keeps its batch size
		d.Warning = warnOfSmallShards(*s, n, r.explicit.Shards != 0)
	}
	s.Threads = cmp.Or(s.Threads, r.defaultThreads(s.Shards))
	switch {
	case n > s.Shards:
		d.Reason += fmt.Sprintf("; --shards %d leaves %d spare, to take over if another worker fails", s.Shards, n-s.Shards)
	case d.Workers[0] == job.DeviceCPU && n*s.Threads < r.Cores && r.workers == 0:
		d.Reason += fmt.Sprintf("; --threads %d leaves cores idle", s.Threads)
	}
	return d, nil
}

// minGPUShard is the number of images below which a shard leaves most of a GPU idle, and gives batch norm noisy statistics.
const minGPUShard = 32

// warnOfSmallShards returns a warning for shards below minGPUShard, or "". The suggested learning rate grows linearly
// with the batch size for SGD (Goyal et al., 2017), and with its square root for AdamW (Malladi et al., 2022).
func warnOfSmallShards(s job.Spec, gpus int, explicitShards bool) string {
	if s.Shards < 1 || s.BatchSize < 1 || s.BatchSize/s.Shards >= minGPUShard {
		return ""
	}
	shards := gpus
	if explicitShards {
		shards = s.Shards
	}
	batch := max(minGPUShard, (s.BatchSize+shards-1)/shards) * shards
	factor := float64(batch) / float64(s.BatchSize)
	if s.Optimizer != job.SGD {
		factor = math.Sqrt(factor)
	}
	return fmt.Sprintf("each of the %d shards has only %s, so %d GPUs may be slower than one; try --batch-size %d --lr %.3g",
		s.Shards, english.Plural(s.BatchSize/s.Shards, "image", "images"), gpus, batch, s.LR*factor)
}

// placeWorkers chooses the number of workers and their devices.
func (r deviceRequest) placeWorkers(s *job.Spec) (Devices, error) {
	namesGPU := s.Device != job.DeviceAuto && s.Device != job.DeviceCPU
	switch {
	case r.workers > 0 && r.gpus != "":
		return Devices{}, fmt.Errorf("%w: --workers %d (CPU workers) and --gpus %s cannot be used together", job.ErrConfig, r.workers, r.gpus)
	case r.gpus != "" && s.Device != job.DeviceAuto:
		return Devices{}, fmt.Errorf("%w: --gpus %s and --device %s cannot be used together", job.ErrConfig, r.gpus, s.Device)
	case r.gpus != "":
		gpus, err := r.parseGPUs()
		return Devices{Workers: gpus, Reason: fmt.Sprintf("%s (--gpus)", english.Plural(len(gpus), "GPU worker", "GPU workers"))}, err
	case namesGPU && r.workers > 1:
		return Devices{}, fmt.Errorf("%w: --workers %d on GPU %s: each GPU runs one worker; use --gpus to select several",
			job.ErrConfig, r.workers, s.Device)
	case namesGPU:
		return Devices{Workers: []string{s.Device}, Reason: "1 worker on GPU " + s.Device}, r.checkGPUExists(s.Device)
	case r.workers > 0:
		reason := fmt.Sprintf("%s on the CPU (--workers)", english.Plural(r.workers, "worker", "workers"))
		if r.GPUs > 0 && s.Device == job.DeviceAuto {
			reason += "; use --gpus all to train on this machine's GPUs"
		}
		return Devices{Workers: slices.Repeat([]string{job.DeviceCPU}, r.workers), Reason: reason}, nil
	case s.Device == job.DeviceAuto && r.GPUs > 0:
		n := min(r.GPUs, s.Shards)
		reason := fmt.Sprintf("%s (GPUs available: %d; %s per batch)", english.Plural(n, "worker on GPU 0", "GPU workers"), r.GPUs,
			english.Plural(s.Shards, "shard", "shards"))
		if n < r.GPUs {
			reason += "; --gpus all uses every GPU"
		}
		return Devices{Workers: firstGPUs(n), Reason: reason}, nil
	case s.Device == job.DeviceAuto && r.NoGPU != nil && !errors.Is(r.NoGPU, ops.ErrNoGPU):
		// There is a GPU, but it is unusable. Falling back to the CPU would be far slower.
		return Devices{}, fmt.Errorf("%w; or train on the CPU with --workers %d", r.NoGPU, r.Cores)
	}
	n := min(r.Cores, s.Shards)
	reason := fmt.Sprintf("%d workers on the CPU, one per core, up to --shards", n)
	if n == 1 {
		reason = fmt.Sprintf("1 worker on the CPU, %d cores; --workers %d splits each batch across processes", r.Cores, r.Cores)
		if r.Cores == 1 {
			reason = "1 worker on the CPU, 1 core"
		}
	}
	if deviceErr, ok := errors.AsType[*ops.DeviceError](r.NoGPU); ok && s.Device == job.DeviceAuto {
		reason += "; no GPU: " + deviceErr.Text
	}
	return Devices{Workers: slices.Repeat([]string{job.DeviceCPU}, n), Reason: reason}, nil
}

// parseGPUs parses --gpus: all, or indices separated by commas.
func (r deviceRequest) parseGPUs() ([]string, error) {
	if r.gpus == "all" {
		if r.GPUs == 0 {
			return nil, fmt.Errorf("--gpus all: %w", r.checkGPUExists("0"))
		}
		return firstGPUs(r.GPUs), nil
	}
	var gpus []string
	for field := range strings.SplitSeq(r.gpus, ",") {
		n, err := strconv.Atoi(strings.TrimSpace(field))
		if err != nil || n < 0 {
			return nil, fmt.Errorf("%w: --gpus %q: must be all, or GPU indices such as 0,1", job.ErrConfig, r.gpus)
		}
		if err := r.checkGPUExists(strconv.Itoa(n)); err != nil {
			return nil, fmt.Errorf("--gpus %s: %w", r.gpus, err)
		}
		if slices.Contains(gpus, strconv.Itoa(n)) {
			return nil, fmt.Errorf("%w: --gpus %s lists GPU %d twice: each GPU runs one worker", job.ErrConfig, r.gpus, n)
		}
		gpus = append(gpus, strconv.Itoa(n))
	}
	return gpus, nil
}

// checkGPUExists returns an error if this machine has no usable GPU with the given index.
func (r deviceRequest) checkGPUExists(gpu string) error {
	n, err := strconv.Atoi(gpu)
	switch {
	case err != nil || n < r.GPUs: // Spec.Validate reports a value that is not a number
		return nil
	case r.GPUs == 0:
		return fmt.Errorf("GPU %d: %w; train on the CPU with --workers %d, or run `mp doctor`", n, r.NoGPU, r.Cores)
	}
	return fmt.Errorf("%w: GPU %d does not exist: this machine has %s, numbered from 0; run `mp doctor`",
		job.ErrConfig, n, english.Plural(r.GPUs, "GPU", "GPUs"))
}

func firstGPUs(n int) []string {
	all := make([]string, n)
	for i := range all {
		all[i] = strconv.Itoa(i)
	}
	return all
}

// CheckAllReduce validates --allreduce for workers on a CPU or on GPUs.
func CheckAllReduce(mode string, cpu bool) error {
	switch {
	case mode != worker.AllReduceAuto && mode != worker.AllReduceRing && mode != worker.AllReduceNCCL:
		return fmt.Errorf("%w: --allreduce %q: choose auto, ring or nccl", job.ErrConfig, mode)
	case mode == worker.AllReduceNCCL && cpu:
		return fmt.Errorf("%w: --allreduce nccl needs GPUs, and this would train on the CPU; choose auto or ring", job.ErrConfig)
	}
	return nil
}
