package measure

import (
	"context"

	"mp/attack"
	"mp/ops"
)

// Learn returns a shared change after one step on a batch, whose labels are known. What is drawn depends on the step.
func (n Networks) Learn(ctx context.Context, s *ops.Scope, o Order, b Batch, step int) (attack.Shared, error) {
	if err := ctx.Err(); err != nil {
		return attack.Shared{}, err
	}
	in := attack.Batch{X: Pixels(s, b.Pixels, o.Inputs[0], dtype(n.Precision)), Labels: b.Labels, Keys: attack.Keys(o.Seed, uint64(step), b.IDs)}
	l := attack.Learning{Eps: o.Options.Eps, Step: o.Options.StepSize, Target: -1}
	if o.Options.Goal == attack.Given {
		l.Target = int64(o.Target)
	}
	return o.Shared.Learn(s, n.net(len(n.Models)-1, o, nil), in, l)
}
