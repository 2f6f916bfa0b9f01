package train

import (
	"context"
	"fmt"
	"slices"

	"mp/data"
	"mp/model/gpucheck"
	"mp/ops"
	"mp/run/job"
	"mp/run/metrics"
)

// checkGPU compares the job's networks on the GPU with the CPU, and logs the warnings.
func (r *Replica) checkGPU(ctx context.Context) error {
	checker := r.Env.GPUChecker
	if checker == nil || r.Job.Spec.SkipGPUCheck {
		return nil
	}
	return r.Env.Device.Do(ctx, func(s *ops.Scope) error {
		for _, n := range r.listNetworks() {
			warnings, err := checker.Check(ctx, s, n)
			if err != nil {
				return err
			}
			for _, text := range warnings {
				r.Env.Log(metrics.TopicGPUCheck, text, true)
			}
		}
		return nil
	})
}

// listNetworks describes how the job runs its model and its teacher.
func (r *Replica) listNetworks() []gpucheck.Network {
	j := r.Job
	spec := &j.Spec
	student := gpucheck.Network{
		Role: "network", Model: r.State.Model, Forward: r.State.Model.Forward,
		Variant:  fmt.Sprint(spec.Graph, spec.DropPath, spec.FreezeStats),
		Channels: int(r.State.Model.Channels()), Size: j.Sizes.Max(),
		ChannelsLast: spec.ChannelsLast, TF32: spec.Precision == job.TF32, Passes: r.listPasses(),
	}
	m := r.Stepper.runner.method
	if m == nil || m.teacher == nil {
		return []gpucheck.Network{student}
	}

	teacher := student
	teacher.Role = "teacher"
	teacher.Model = m.teacher
	teacher.Forward = m.teacher.Forward
	teacher.Variant = ""
	if m.teacherSize != 0 {
		teacher.Size = m.teacherSize
	}
	teacher.Passes = []gpucheck.Pass{{DType: r.State.dtype(), ImageGradient: j.method.CountGradients() > 0, BatchSizes: r.listShardSizes()}}
	return []gpucheck.Network{student, teacher}
}

// listPasses returns the passes of the job's steps, attacks and validations.
func (r *Replica) listPasses() []gpucheck.Pass {
	j := r.Job
	dtype := r.State.dtype()
	attacks := j.isAdversarial() || j.method != nil
	shards := r.listShardSizes()
	validation, heldOut := r.listValidationSizes()

	step := gpucheck.Pass{DType: dtype, Train: true, WeightGradients: true, ImageGradient: attacks, BatchSizes: shards}
	passes := []gpucheck.Pass{step}
	if attacks {
		passes = append(passes, gpucheck.Pass{DType: dtype, WeightGradients: true, ImageGradient: true, BatchSizes: shards})
	}
	if heldOut != nil {
		passes = append(passes, gpucheck.Pass{DType: dtype, ImageGradient: true, BatchSizes: heldOut})
	}
	if j.isAdversarial() && j.Spec.AttacksInBF16() && dtype != ops.BFloat16 {
		passes = append(passes, gpucheck.Pass{DType: ops.BFloat16, Train: j.Spec.AdvBatchNorm != job.NormEval, ImageGradient: true, BatchSizes: shards})
	}
	if j.isAdversarial() && j.Spec.AdvBatchNorm == job.NormEval && (dtype == ops.BFloat16 || j.Spec.AttacksInBF16()) {
		passes = append(passes, gpucheck.Pass{DType: ops.BFloat16, Folding: j.attackFolding(), BatchSizes: shards})
	}
	if j.method != nil && j.method.UsesDoubleBackward() {
		step.DoubleBackward = true
		passes = append(passes, step)
	}
	if validation != nil {
		passes = append(passes, gpucheck.Pass{DType: dtype, BatchSizes: validation})
	}
	return passes
}

// listShardSizes returns the sizes of the training shards.
func (r *Replica) listShardSizes() []int { return listSizes(r.Job.Sampler, max(r.Job.Spec.Shards, 1)) }

// listValidationSizes returns the sizes of the shards of the validation images and of the held-out images.
func (r *Replica) listValidationSizes() (validation, heldOut []int) {
	for _, p := range (&Validator{state: r.State}).planPasses(r.Job.HeldOut) {
		if p.Images == nil {
			continue
		}
		sampler, err := p.Loader.NewSampler(p.Images.Len())
		if err != nil { // The validation reports it.
			continue
		}
		sizes := listSizes(sampler, max(p.Loader.totalShards, 1))
		if p.HeldOut {
			heldOut = sizes
		} else {
			validation = sizes
		}
	}
	return validation, heldOut
}

// listSizes returns the distinct sizes of an epoch's shards. Only its last batch may be partial.
func listSizes(s *data.Sampler, shards int) (sizes []int) {
	if s.Steps() == 0 {
		return nil
	}
	for _, step := range []int{0, s.Steps() - 1} {
		for shard := range shards {
			if size := s.Size(step, shard, shards); size > 0 && !slices.Contains(sizes, size) {
				sizes = append(sizes, size)
			}
		}
	}
	return sizes
}
