package measure

import (
	"context"

	"mp/attack"
	"mp/ops"
)

// Resists stands for the smallest radius of an image on which the attack fails at the greatest.
const Resists = -1.

// succeeds says whether it is a success of the attack that image i is taken for a class.
func (f Found) succeeds(i, said int, labels []int64) bool {
	if f.Targets != nil {
		return int64(said) == f.Targets[i]
	}
	return int64(said) != labels[i]
}

// smallest returns the smallest radius at which the attack succeeds on each image of a batch: 0 where no change is needed, Resists where the
// order's own does not suffice. f is what was found at that one.
func (n Networks) smallest(ctx context.Context, s *ops.Scope, o Order, in attack.Batch, f Found) ([]float64, error) {
	out := make([]float64, len(in.Labels))
	var at []int // what is to be searched
	for i := range out {
		switch {
		case f.succeeds(i, f.Clean[i][0], in.Labels):
		case !f.succeeds(i, f.After[i][0], in.Labels):
			out[i] = Resists
		case !attack.FindsSmallest(o.Attack):
			at = append(at, i)
		case o.Options.Norm == attack.L2:
			out[i] = f.L2[i]
		default:
			out[i] = f.Linf[i]
		}
	}
	if len(at) == 0 {
		return out, nil
	}
	victim, measured := n.net(len(n.Models)-1, o, n.Look), n.net(0, o, n.Look)
	found, err := attack.Smallest(len(at), attack.Radii(o.Options.Eps), func(radius float64, some []int) ([]bool, error) {
		options := o.Options.Within(o.Attack, radius)
		options.Leave = len(n.Models) == 1 // a success is a success of the measured network
		by, err := attack.New(o.Attack, options)
		if err != nil {
			return nil, err
		}
		c := s.Child()
		defer c.Close()
		var rows []int64
		var b attack.Batch
		for _, k := range some {
			i := at[k]
			rows, b.Labels, b.Keys = append(rows, int64(i)), append(b.Labels, in.Labels[i]), append(b.Keys, in.Keys[i])
			if in.Targets != nil {
				b.Targets = append(b.Targets, in.Targets[i])
			}
		}
		b.X = c.Rows(in.X, ops.From(c, rows, int64(len(rows))))
		res, err := by.Perturb(ctx, c, victim, b)
		if err != nil {
			return nil, err
		}
		succeeds := make([]bool, len(some))
		c.NoGrad(func() {
			for k, row := range Top(c, measured.Logits(c, res.X)) {
				succeeds[k] = f.succeeds(at[some[k]], row[0], in.Labels)
			}
		})
		return succeeds, c.Err()
	})
	if err != nil {
		return nil, err
	}
	for k, i := range at {
		out[i] = found[k]
	}
	return out, nil
}
