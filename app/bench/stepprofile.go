package bench

import (
	"context"
	"time"

	"mp/ops"
)

// taskProfile asks a resident worker for a profile instead of a measurement.
const taskProfile = "profile"

// maxTraceSeconds keeps the trace of a GPU within the profiler's buffers.
const maxTraceSeconds = 0.5

// StepProfile breaks the time of a step down by operator, or on a GPU by kernel.
type StepProfile struct {
	Model   string        `json:"model"`
	Mode    string        `json:"mode"`
	Seconds float64       `json:"seconds"` // of a step
	Costs   []OperatorRow `json:"operators"`
}

// OperatorRow is the self time of an operator, of one type of autograd node, or of a kernel.
type OperatorRow struct {
	Name    string  `json:"name"`
	Calls   float64 `json:"calls"`   // per step
	Seconds float64 `json:"seconds"` // per step
}

// profileSteps is timeSteps with the costs per step. The last one is the time outside operators, or in which the GPU is idle.
func (r stepTimer) profileSteps(ctx context.Context, seconds float64) (t timings, err error) {
	run := func() (err error) {
		t, err = r.timeSteps(ctx, seconds)
		return err
	}
	var costs []ops.Cost
	var busy time.Duration
	rest := OperatorRow{Name: "outside of operations", Calls: 1}
	if r.device.IsCPU() {
		costs, err = ops.Profile(run)
		for _, c := range costs {
			busy += c.Self
		}
	} else {
		rest.Name = "GPU idle"
		seconds = min(seconds, maxTraceSeconds)
		costs, busy, err = r.device.ProfileKernels(ctx, run)
	}

	steps := float64(len(t.Seconds))
	for _, c := range costs {
		t.Costs = append(t.Costs, OperatorRow{Name: c.Name, Calls: float64(c.Calls) / steps, Seconds: c.Self.Seconds() / steps})
	}
	rest.Seconds = max(measurement{t}.meanStep()-busy.Seconds()/steps, 0)
	t.Costs = append(t.Costs, rest)
	return t, err
}

// Profile profiles the step of every model and mode, and passes each profile to emit.
func Profile(ctx context.Context, h Host, o StepOptions, emit func(StepProfile) error) error {
	defer o.removeModules()
	if err := o.prepareNetworks(ctx, h); err != nil {
		return err
	}
	if err := o.validate(h); err != nil {
		return err
	}
	return o.forEachSpec(ctx, func(spec stepSpec) error {
		// Run `mp bench step` as a child process; m[0] holds its timings.
		v := newVariant("mp", spec, selfCommand(ctx, "step"))
		m, err := v.measure()
		if err != nil {
			return v.wrapError(err)
		}
		return emit(StepProfile{Model: spec.Model, Mode: spec.Mode, Seconds: m.meanStep(), Costs: m[0].Costs})
	})
}
