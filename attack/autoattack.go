package attack

import (
	"context"
	"fmt"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// autoattack is the standard ensemble of Croce & Hein (2020): APGD on the cross-entropy, targeted APGD on the DLR, targeted
// FAB and Square, each on the samples that the ones before did not fool.
type autoattack struct {
	stages []stage
	leave  bool
}

type stage struct {
	name    string
	options Options
	attack  Attack
}

func newAutoAttack(o Options) Attack {
	return autoattack{leave: o.Leave, stages: stagesOf(o)}
}

// stagesOf are the members of the standard ensemble with the authors' options.
func stagesOf(o Options) []stage {
	base := Options{Norm: o.Norm, Eps: o.Eps, Steps: o.Steps, Restarts: 1, Classes: o.Classes, EOT: 1, Leave: o.Leave}
	first, second, queries := base, base, base
	if o.Norm == L1 {
		first.Restarts, second.Classes = 5, min(o.Classes, 5)
	}
	queries.Steps = 50 * o.Steps // 5000 for the standard 100
	return []stage{
		{"apgd-ce", first, apgdCE(first)},
		{"apgd-t", second, apgdT(second)},
		{"fab-t", base, fabT(base)},
		{"square", queries, newSquare(queries)},
	}
}

// Perturb implements Attack.
func (a autoattack) Perturb(ctx context.Context, s *ops.Scope, v Victim, b Batch) (Result, error) {
	by := map[string]int{}
	out, err := perturb(ctx, s, v, b, Untargeted, func(s *ops.Scope, r *round) torch.Tensor {
		logits := r.see(s, r.x)
		if s.Err() != nil {
			return torch.Tensor{}
		}
		var found outcome
		defer found.free()
		wrong := make([]bool, len(r.labels)) // before any attack
		for i := range wrong {
			wrong[i] = r.fooled(i, logits[i])
		}
		standing := all(len(r.labels))
		if a.leave {
			standing = slices.DeleteFunc(standing, func(i int) bool { return wrong[i] })
		}
		for _, g := range a.stages {
			if len(standing) == 0 || s.Err() != nil {
				break
			}
			standing = a.stage(s, r, g, standing, wrong, &found, by)
		}
		return found.give(s, r)
	})
	out.Broken = by
	return out, err
}

// stage attacks samples and returns those that it did not fool. Those that were wrong before are no merit of it.
func (a autoattack) stage(s *ops.Scope, r *round, g stage, standing []int, wrong []bool, found *outcome, by map[string]int) []int {
	c := s.Child()
	defer c.Close()
	sub := r.take(c, standing)
	defer sub.free()
	res, err := g.attack.Perturb(r.ctx, c, r.v, Batch{X: sub.x, Labels: sub.labels, Keys: drawn(sub.keys, drawStage, 0, len(g.name))})
	if err != nil {
		c.Fail(fmt.Errorf("%s: %w", g.name, err))
		return nil
	}
	for i, n := range res.Queries {
		r.queries[standing[i]] += n
	}
	if ops.Defined(res.GradientPeak) {
		sub.record(c, res.GradientPeak)
	}
	if !a.leave && g.name == a.stages[0].name && c.Err() == nil {
		found.put(c, r, standing, res.X) // for another network the image of the greatest loss is better than the clean one
	}
	var broken, still []int
	for i, row := range sub.see(c, res.X) {
		if sub.fooled(i, row) {
			broken = append(broken, i)
			if !wrong[standing[i]] {
				by[g.name]++
			}
		} else {
			still = append(still, i)
		}
	}
	if len(broken) > 0 && c.Err() == nil {
		found.put(c, r, choose(standing, broken), pick(c, res.X, broken))
	}
	return choose(standing, still)
}
