package launch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"mp/coordinator/server"
	"mp/internal/quantity"
	"mp/ops"
	"mp/run/job"
	"mp/run/metrics"
	"mp/worker"
)

// Machine describes the devices of this machine.
type Machine struct {
	Cores int
	CPU   job.Processor // a class of devices with the same fastest precision

	GPUs  []GPU // by index
	NoGPU error // why no GPU is usable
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

	// Set only for GPUs:
	Use         *job.GPUUse
	Mixed       bool   // they are of different types
	TypeWarning string // what was decided about GPUs of different types; may be empty
}

// chooseDevices is the second stage of Prepare. It resolves the options that depend on the devices.
// For a local job it sets b.Devices; for a cluster job, b.Open, the options that the coordinator
// chooses.
func (b *builder) chooseDevices(context.Context) (err error) {
	machine := b.host.Machine()
	b.plannedBatch = b.Spec.BatchSize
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
	needsSeveralDevices := local.Workers > 1 && b.Spec.Device != job.DeviceCPU
	overridesDevice := local.GPUs != "" || needsSeveralDevices
	if overridesDevice && !b.Request.Flags.Set["device"] { // that of a job file or a resumed run
		b.Spec.Device = job.DeviceAuto
	}

	request := deviceRequest{workers: local.Workers, gpus: local.GPUs, explicit: b.Explicit, Machine: machine, openGPULayers: b.openGPULayers}
	if b.previous != nil && len(machine.GPUs) > 0 {
		last, _ := b.previous.readMeta() // without one, the run starts over
		request.resumedStep = last.Step
		if start := metrics.LastStart(b.previous.dir); start != nil {
			request.resumedType = start.Arithmetic
		}
	}

	if b.Devices, err = request.choose(&b.Spec); err != nil {
		return err
	}
	return cmp.Or(CheckAllReduce(local.AllReduce, slices.Contains(b.Devices.Workers, job.DeviceCPU)), b.Spec.Validate())
}

// revisitDevices chooses a local job's devices again if the dataset has changed its default batch size.
func (b *builder) revisitDevices(ctx context.Context) error {
	if b.Request.Local == nil || b.Spec.BatchSize == b.plannedBatch || b.Devices.Use == nil {
		return nil
	}
	b.Spec.Threads = b.Explicit.Threads
	return b.chooseDevices(ctx)
}

// deviceRequest is the input of a local job's placement.
type deviceRequest struct {
	Machine
	workers  int    // --workers; 0 if not set
	gpus     string // --gpus; empty if not set
	explicit job.Spec

	openGPULayers bool
	resumedType   string // the arithmetic of the run that is resumed, if any
	resumedStep   int
}

// choose places the workers, and sets in s the shards, threads and precision, unless
// they are explicit. These options affect the weights; the placement does not.
func (r deviceRequest) choose(s *job.Spec) (Devices, error) {
	d, err := r.placeWorkers(s)
	if err != nil {
		return Devices{}, err
	}
	if d.Workers[0] == job.DeviceCPU {
		offer := r.newOffer()
		offer.Devices = slices.Repeat([]job.Device{{Processor: r.CPU}}, len(d.Workers))
		offer.OpenShards = offer.OpenShards && r.workers > 0 // otherwise one worker has all cores
		d.Reason += s.PlanDevices(offer).Faster
	} else {
		d = r.planGPUs(s, d)
	}

	n := len(d.Workers)
	s.Threads = cmp.Or(s.Threads, r.defaultThreads(s.Shards))
	switch {
	case n > s.Shards && s.ShardChanges == "":
		d.Reason += fmt.Sprintf("; --shards %d leaves %d spare, to take over if another worker fails", s.Shards, n-s.Shards)
	case d.Workers[0] == job.DeviceCPU && n*s.Threads < r.Cores && r.workers == 0:
		d.Reason += fmt.Sprintf("; --threads %d leaves cores idle", s.Threads)
	}
	return d, nil
}

// newOffer returns an offer without devices, which leaves open what the user has not set.
func (r deviceRequest) newOffer() job.DeviceOffer {
	return job.DeviceOffer{
		OpenShards: r.explicit.Shards == 0, OpenPrecision: r.explicit.Precision == "", OpenGPULayers: r.openGPULayers,
	}
}

// placeWorkers chooses the CPU workers, or the GPUs that the job may use.
func (r deviceRequest) placeWorkers(s *job.Spec) (Devices, error) {
	namesGPU := s.Device != job.DeviceAuto && s.Device != job.DeviceCPU
	switch {
	case r.workers > 0 && r.gpus != "":
		return Devices{}, fmt.Errorf("%w: --workers %d (CPU workers) and --gpus %s cannot be used together", job.ErrConfig, r.workers, r.gpus)
	case r.gpus != "" && s.Device != job.DeviceAuto:
		return Devices{}, fmt.Errorf("%w: --gpus %s and --device %s cannot be used together", job.ErrConfig, r.gpus, s.Device)
	case r.gpus != "":
		gpus, err := r.parseGPUs()
		return Devices{Workers: gpus}, err
	case namesGPU && r.workers > 1:
		return Devices{}, fmt.Errorf("%w: --workers %d on GPU %s: each GPU runs one worker; use --gpus to select several",
			job.ErrConfig, r.workers, s.Device)
	case namesGPU:
		if err := r.checkGPUExists(s.Device); err != nil {
			return Devices{}, fmt.Errorf("--device %s: %w", s.Device, err)
		}
		return Devices{Workers: []string{s.Device}}, nil
	case r.workers > 0:
		reason := fmt.Sprintf("%s on the CPU (--workers)", quantity.Count(r.workers, "worker"))
		if len(r.GPUs) > 0 && s.Device == job.DeviceAuto {
			reason += "; use --gpus all to train on this machine's GPUs"
		}
		return Devices{Workers: slices.Repeat([]string{job.DeviceCPU}, r.workers), Reason: reason}, nil
	case s.Device == job.DeviceAuto && len(r.GPUs) > 0:
		return Devices{Workers: firstGPUs(len(r.GPUs))}, nil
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
		if len(r.GPUs) == 0 {
			return nil, fmt.Errorf("--gpus all: %w", r.checkGPUExists("0"))
		}
		return firstGPUs(len(r.GPUs)), nil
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
	case err != nil || n < len(r.GPUs): // Spec.Validate reports a value that is not a number
		return nil
	case len(r.GPUs) == 0:
		return fmt.Errorf("GPU %d: %w; train on the CPU with --workers %d, or run `mp doctor`", n, r.NoGPU, r.Cores)
	}
	return fmt.Errorf("%w: GPU %d does not exist: this machine has %s, numbered from 0; run `mp doctor`",
		job.ErrConfig, n, quantity.Count(len(r.GPUs), "GPU"))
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
