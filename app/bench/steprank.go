package bench

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strconv"

	"mp/data"
	"mp/data/input"
	"mp/data/pack"
	"mp/internal/graphtext"
	"mp/ops"
	"mp/run/job"
	"mp/worker"
)

// jobSpec returns the job that matches the training in step.py.
func (s stepSpec) jobSpec() (job.Spec, error) {
	j, err := job.Default(job.Spec{Model: s.Model, Recipe: job.RecipeBest, Augment: job.AugmentNone, Epochs: 100_000})
	if err != nil {
		return job.Spec{}, err
	}

	j.Data = s.Data
	j.BatchSize = s.Batch
	j.Shards = max(s.Shards, 1)
	j.ImageSize = strconv.Itoa(s.Size)
	j.Device = job.DeviceCPU
	j.Threads = s.Threads
	j.Augment = job.AugmentNone
	j.LabelSmoothing = 0
	j.EMA = 0
	j.Nesterov = false
	j.Schedule = job.ScheduleConstant
	j.Warmup = 0
	j.LR = 1e-3
	j.ClipGrad = 1
	j.Seed = 1
	if j.Optimizer == job.SGD {
		j.Momentum = .9
		j.WeightDecay = 1e-4
	}

	j.ChannelsLast = s.Mode != ModeFP32
	// As in mp train, models whose default recipe is "fast" use mp's fused kernels.
	if job.PrefersFast(job.Spec{Model: s.Model}) {
		j.Layers = job.LayersTuned
	}
	if s.CUDA >= 0 && !s.LibraryGPULayers {
		j.GPULayers = job.LayersTuned
	}
	if s.OwnConv {
		j.Conv = job.ConvOwn
	}
	if s.LoadData {
		j.Augment = job.AugmentBest
	}
	if s.Mode == ModeBF16 || s.Mode == ModeFP16 {
		j.Precision = s.Mode
	}

	g, err := s.readGraph()
	if err != nil {
		return j, err
	}
	// An exported network: apply its input specification and store its compressed graph in the job.
	if g != nil {
		if err := job.ForModel(input.Spec{Channels: s.Channels}, j)(&j); err != nil {
			return j, err
		}
		j.Graph = graphtext.Pack(g.Text)
	}

	if s.Strategy != "" {
		d, err := job.Default(job.Spec{Model: s.Model, Adversarial: s.Strategy})
		if err != nil {
			return j, err
		}
		j.Augment = d.Augment
		if s.Method != "" {
			if err := useMethod(&j, s.Method); err != nil {
				return j, err
			}
			return j, j.Validate()
		}
		j.Adversarial = s.Strategy // Validate rejects an unknown strategy
		j.AdvEps = d.AdvEps
		j.AdvStepSize = d.AdvStepSize
		j.AdvSteps = d.AdvSteps
		j.AdvBeta = d.AdvBeta
		j.AdvBatchNorm = d.AdvBatchNorm
		j.AdvPrecision = d.AdvPrecision
		j.AdvWatch = d.AdvWatch
		// Free adversarial training has no separate attack pass.
		hasAttackPass := s.Strategy != job.AdversarialNone && s.Strategy != job.AdversarialFree
		if s.AdvPrecision != "" && hasAttackPass {
			j.AdvPrecision = s.AdvPrecision
		}
	}

	j.AdvSteps = cmp.Or(s.Steps, j.AdvSteps)
	if s.Linked {
		j.AdvAhead = s.AdvAhead
		j.SumBits = s.SumBits
	}
	return j, j.Validate()
}

// MeasureStep runs one worker in a child process and prints its timings. text is a stepSpec as
// JSON. Only a resident process reads tasks.
func MeasureStep(ctx context.Context, h Host, text string, tasks io.Reader) error {
	var spec stepSpec
	if err := json.Unmarshal([]byte(text), &spec); err != nil {
		return fmt.Errorf("%w: --measure: %w", job.ErrConfig, err)
	}
	before, err := readRSS("VmRSS")
	if err != nil {
		return err
	}

	timer, leave, err := joinGroup(ctx, h, spec)
	if err != nil {
		return err
	}
	defer leave()
	ops.ResetPeak()
	if err := timer.runSteps(ctx, warmUpSteps, &timings{}); err != nil {
		return err
	}

	measure := func(task string) (t timings, err error) {
		switch {
		case spec.Linked:
			err = timer.runSteps(ctx, 1, &t)
			return t, err
		case spec.Profile || task == taskProfile:
			return timer.profileSteps(ctx, spec.Seconds)
		}
		return timer.timeSteps(ctx, spec.Seconds)
	}
	if spec.Resident {
		return serveTasks(h, tasks, readiness{}, measure)
	}

	t, err := measure("")
	if err != nil {
		return err
	}
	t.IdleRSS = before
	t.Tensors = ops.HostMemory().Peak
	if t.PeakRSS, err = readRSS("VmHWM"); err != nil {
		return err
	}
	return printMeasurement(h, t)
}

// joinGroup creates one rank's worker and connects it to the others through spec.Dir. leave closes
// the worker, its device and its packs.
func joinGroup(ctx context.Context, h Host, spec stepSpec) (timer stepTimer, leave func(), err error) {
	c := worker.Config{Rank: spec.Rank, Size: spec.Workers, Directory: filepath.Join(spec.Dir, fmt.Sprint("rank-", spec.Rank))}
	var closers []func()
	closeAll := func() {
		for _, closer := range slices.Backward(closers) {
			closer()
		}
	}
	defer func() {
		if err != nil {
			closeAll()
		}
	}()

	if c.Spec, err = spec.jobSpec(); err != nil {
		return timer, nil, err
	}
	if c.Data.Train, err = pack.Open(pack.Path(spec.Data, data.Train)); err != nil {
		return timer, nil, err
	}
	closers = append(closers, func() { c.Data.Train.Close() })
	if c.Data.Val, err = pack.Open(pack.Path(spec.Data, data.Val)); err != nil {
		return timer, nil, err
	}
	closers = append(closers, func() { c.Data.Val.Close() })

	if spec.Linked {
		c.Listen = linkAddress(spec.Rank) + ":0"
		if c.Trust, err = newLinkIdentity(); err != nil {
			return timer, nil, err
		}
	}

	c.AllReduce.Mode = worker.AllReduceAuto
	if err = h.ConfineNCCL(); err != nil {
		return timer, nil, err
	}
	if c.Device, err = h.OpenDevice(spec.device(), spec.Threads); err != nil {
		return timer, nil, err
	}
	closers = append(closers, c.Device.Close)
	stepper, err := worker.New(ctx, c)
	if err != nil {
		return timer, nil, err
	}
	closers = append(closers, stepper.Close)

	addresses := []string{stepper.Address()}
	if spec.Workers > 1 {
		meeting := rendezvous{dir: spec.Dir, rank: spec.Rank, size: spec.Workers}
		if addresses, err = meeting.exchange(ctx, stepper.Address()); err != nil {
			return timer, nil, err
		}
	}
	return stepTimer{worker: stepper, device: c.Device}, closeAll, stepper.Join(ctx, addresses)
}

// readRSS returns a field of /proc/self/status in bytes: VmRSS for the current RSS, VmHWM for its
// peak.
func readRSS(field string) (int64, error) {
	kib, err := readProcValue("/proc/self/status", field+":")
	return int64(kib << 10), err
}
