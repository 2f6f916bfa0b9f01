package train

import (
	"context"
	"fmt"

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
		Channels: int(r.State.Model.Channels()), Size: j.Sizes.Max(), BatchSize: spec.BatchSize / max(spec.Shards, 1),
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
	teacher.Passes = []gpucheck.Pass{{DType: r.State.dtype(), ImageGradient: j.method.CountGradients() > 0}}
	return []gpucheck.Network{student, teacher}
}

// listPasses returns the passes of the job's steps, attacks and validations.
func (r *Replica) listPasses() []gpucheck.Pass {
	j := r.Job
	dtype := r.State.dtype()
	attacks := j.isAdversarial() || j.method != nil
	step := gpucheck.Pass{DType: dtype, Train: true, WeightGradients: true, ImageGradient: attacks}
	passes := []gpucheck.Pass{step, {DType: dtype, WeightGradients: attacks, ImageGradient: attacks}}
	if j.isAdversarial() && j.Spec.AdvPrecision == job.BF16 && dtype != ops.BFloat16 {
		passes = append(passes, gpucheck.Pass{DType: ops.BFloat16, Train: j.Spec.AdvBatchNorm != job.NormEval, ImageGradient: true})
	}
	if j.method != nil && j.method.UsesDoubleBackward() {
		step.DoubleBackward = true
		passes = append(passes, step)
	}
	return passes
}
