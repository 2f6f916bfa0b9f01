package cli

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"mp/coordinator/membership"
	"mp/job"
	"mp/ops"
)

// LayoutRequest is what the command line says about who computes, and what the machine has.
type LayoutRequest struct {
	Workers      int      // --workers; 0: not given
	Gpus         string   // --gpus; empty: not given
	Said         job.Spec // what flags, environment and job file name; zero where they do not
	MachineGPUs  int
	NoGPU        error         // why there is none
	GPU          job.Processor // their kind; empty: GPU
	MachineCores int
	Machine      job.Processor
}

// Layout is who computes on this machine: one worker for each device.
type Layout struct {
	Devices []string // "cpu", or the number of a GPU
	Why     string   // for people: what was chosen and why
	Warning string   // about a layout that wastes its devices; empty: none
}

// Choose decides who computes the job, and completes what the job leaves open: the number of shards, where workers were
// asked for and shards were not, and of threads; and the precision. These are part of the result, the layout is not.
func (r LayoutRequest) Choose(s *job.Spec) (Layout, error) {
	l, err := r.devices(s)
	if err != nil {
		return Layout{}, err
	}
	n := len(l.Devices)
	device := r.Machine
	if l.Devices[0] != job.DeviceCPU {
		device = cmp.Or(r.GPU, job.GPU)
	}
	l.Why += device.Suit(s, r.Said)
	severalGPUs := n > 1 && l.Devices[0] != job.DeviceCPU
	switch {
	case r.Said.Shards != 0:
	case severalGPUs:
		s.Shards = membership.FewestShards(n, s.BatchSize)
	case r.Workers > 0:
		s.Shards = membership.ShardsFor(r.Workers, s.BatchSize)
	}
	if severalGPUs && s.Resume == "" { // a resumed run keeps its batch size
		l.Warning = smallShards(*s, n, r.Said.Shards != 0)
	}
	if s.Threads == 0 {
		s.Threads = 1
		if s.Shards == 1 {
			s.Threads = r.MachineCores
		}
	}
	switch {
	case n > s.Shards:
		l.Why += fmt.Sprintf("; --shards %d leaves %d spare, to take over if another worker fails", s.Shards, n-s.Shards)
	case l.Devices[0] == job.DeviceCPU && n*s.Threads < r.MachineCores && r.Workers == 0:
		l.Why += fmt.Sprintf("; --threads %d leaves cores idle", s.Threads)
	}
	return l, nil
}

// minGPUShard is the number of images below which a shard leaves most of a GPU idle, and gives batch norm noisy statistics.
const minGPUShard = 32

// smallShards warns of shards below minGPUShard. The suggested learning rate grows linearly with the batch for SGD (Goyal et al., 2017), and
// with its square root for AdamW (Malladi et al., 2022).
func smallShards(s job.Spec, gpus int, shardsGiven bool) string {
	if s.Shards < 1 || s.BatchSize < 1 || s.BatchSize/s.Shards >= minGPUShard {
		return ""
	}
	shards := gpus
	if shardsGiven {
		shards = s.Shards
	}
	batch := max(minGPUShard, (s.BatchSize+shards-1)/shards) * shards
	factor := float64(batch) / float64(s.BatchSize)
	if s.Optimizer != job.SGD {
		factor = math.Sqrt(factor)
	}
	return fmt.Sprintf("each of the %d shards has only %s, so %d GPUs may be slower than one; try --batch-size %d --lr %.3g",
		s.Shards, Count(s.BatchSize/s.Shards, "image", "images"), gpus, batch, s.LR*factor)
}

// devices lists one device a worker.
func (r LayoutRequest) devices(s *job.Spec) (Layout, error) {
	switch {
	case r.Workers > 0 && r.Gpus != "":
		return Layout{}, fmt.Errorf("%w: --workers %d (CPU workers) and --gpus %s cannot be used together", job.ErrConfig, r.Workers, r.Gpus)
	case r.Gpus != "" && s.Device != job.DeviceAuto:
		return Layout{}, fmt.Errorf("%w: --gpus %s and --device %s cannot be used together", job.ErrConfig, r.Gpus, s.Device)
	case r.Gpus != "":
		gpus, err := r.listGPUs()
		return Layout{Devices: gpus, Why: fmt.Sprintf("%s (--gpus)", Count(len(gpus), "GPU worker", "GPU workers"))}, err
	case r.Workers > 0 && s.Device != job.DeviceAuto && s.Device != job.DeviceCPU && r.Workers > 1:
		return Layout{}, fmt.Errorf("%w: --workers %d on GPU %s: each GPU runs one worker; use --gpus to select several", job.ErrConfig, r.Workers, s.Device)
	case s.Device != job.DeviceAuto && s.Device != job.DeviceCPU:
		return Layout{Devices: []string{s.Device}, Why: "1 worker on GPU " + s.Device}, r.has(s.Device)
	case r.Workers > 0:
		why := fmt.Sprintf("%s on the CPU (--workers)", Count(r.Workers, "worker", "workers"))
		if r.MachineGPUs > 0 && s.Device == job.DeviceAuto {
			why += "; use --gpus all to train on this machine's GPUs"
		}
		return Layout{Devices: slices.Repeat([]string{job.DeviceCPU}, r.Workers), Why: why}, nil
	case s.Device == job.DeviceAuto && r.MachineGPUs > 0:
		n := min(r.MachineGPUs, s.Shards)
		why := fmt.Sprintf("%s (GPUs available: %d; %s per batch)", Count(n, "worker on GPU 0", "GPU workers"), r.MachineGPUs,
			Count(s.Shards, "shard", "shards"))
		if n < r.MachineGPUs {
			why += "; --gpus all uses every GPU"
		}
		return Layout{Devices: numbers(n), Why: why}, nil
	case s.Device == job.DeviceAuto && r.NoGPU != nil && !errors.Is(r.NoGPU, ops.ErrNoGPU): // there is one, and the CPU would take many times as long
		return Layout{}, fmt.Errorf("%w; or train on the CPU with --workers %d", r.NoGPU, r.MachineCores)
	}
	n := min(r.MachineCores, s.Shards)
	why := fmt.Sprintf("%d workers on the CPU, one per core, up to --shards", n)
	if n == 1 {
		why = fmt.Sprintf("1 worker on the CPU, %d cores; --workers %d splits each batch across processes", r.MachineCores, r.MachineCores)
		if r.MachineCores == 1 {
			why = "1 worker on the CPU, 1 core"
		}
	}
	if trouble, ok := errors.AsType[*ops.Trouble](r.NoGPU); ok && s.Device == job.DeviceAuto {
		why += "; no GPU: " + trouble.Text
	}
	return Layout{Devices: slices.Repeat([]string{job.DeviceCPU}, n), Why: why}, nil
}

// listGPUs reads --gpus: all, or numbers between commas.
func (r LayoutRequest) listGPUs() ([]string, error) {
	if r.Gpus == "all" {
		if r.MachineGPUs == 0 {
			return nil, fmt.Errorf("--gpus all: %w", r.has("0"))
		}
		return numbers(r.MachineGPUs), nil
	}
	var gpus []string
	for word := range strings.SplitSeq(r.Gpus, ",") {
		n, err := strconv.Atoi(strings.TrimSpace(word))
		if err != nil || n < 0 {
			return nil, fmt.Errorf("%w: --gpus %q: must be all, or GPU indices such as 0,1", job.ErrConfig, r.Gpus)
		}
		if err := r.has(strconv.Itoa(n)); err != nil {
			return nil, fmt.Errorf("--gpus %s: %w", r.Gpus, err)
		}
		if slices.Contains(gpus, strconv.Itoa(n)) {
			return nil, fmt.Errorf("%w: --gpus %s lists GPU %d twice: each GPU runs one worker", job.ErrConfig, r.Gpus, n)
		}
		gpus = append(gpus, strconv.Itoa(n))
	}
	return gpus, nil
}

// has says whether the machine has a GPU.
func (r LayoutRequest) has(gpu string) error {
	n, err := strconv.Atoi(gpu)
	switch {
	case err != nil || n < r.MachineGPUs: // Validate reports what is not a number
		return nil
	case r.MachineGPUs == 0:
		return fmt.Errorf("GPU %d: %w; train on the CPU with --workers %d, or run `mp doctor`", n, r.NoGPU, r.MachineCores)
	}
	return fmt.Errorf("%w: GPU %d does not exist: this machine has %s, numbered from 0; run `mp doctor`", job.ErrConfig, n, Count(r.MachineGPUs, "GPU", "GPUs"))
}

func numbers(n int) []string {
	all := make([]string, n)
	for i := range all {
		all[i] = strconv.Itoa(i)
	}
	return all
}

// Count prints a number and its word.
func Count(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %s", n, many)
}
