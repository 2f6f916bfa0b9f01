package attack

import (
	"context"
	"math"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// deepfool is DeepFool (Moosavi-Dezfooli et al., "DeepFool: a simple and accurate method to fool
// deep neural networks", 2016). It steps to the nearest linearised decision boundary until the
// prediction changes, considering only the most likely classes of the clean image. It returns the
// clean image if the result is not within eps.
type deepfool struct {
	ball    ball
	steps   int
	classes int
}

// How far the attack steps beyond the boundary.
const (
	overshoot    = .02
	minExtraStep = 1e-4 // an l2 distance, as in the reference implementation; a logit offset would depend on the logit scale
)

func newDeepFool(o Options) Attack {
	return deepfool{ball: ball{o.Norm, o.Eps}, steps: o.Steps, classes: max(o.Classes, 1)}
}

func deepFoolCost(o Options) Cost {
	return Cost{Forwards: 2 + o.Steps, Gradients: o.Steps * (max(o.Classes, 1) + 1)}
}

// Perturb implements Attack.
func (a deepfool) Perturb(ctx context.Context, s *ops.Scope, v Victim, b Batch) (Result, error) {
	return runOnBatch(ctx, s, v, b, Untargeted, a.run)
}

// run steps each sample until it is fooled or the steps are used up, and returns the resulting
// images.
func (a deepfool) run(s *ops.Scope, bs *batchState) torch.Tensor {
	var result resultBuffer
	var x ownedTensor
	defer result.free()
	defer x.free()

	logits := bs.forward(s, bs.x)
	if s.Err() != nil {
		return torch.Tensor{}
	}
	rows := slices.DeleteFunc(indexRange(len(bs.labels)), func(i int) bool { return bs.isFooled(i, logits[i]) })
	if len(rows) == 0 {
		return result.release(s, bs)
	}

	candidates := make([][]int64, min(a.classes, len(logits[0])-1)) // indexed by rank, then by sample
	for rank := range candidates {
		candidates[rank] = gather(wrongClassAtRank(logits, bs.labels, rank+1), rows)
	}
	active := bs.subset(s, rows)
	defer func() { active.free() }()
	x.set(s, active.x)

	for step := 0; step < a.steps && len(rows) > 0 && s.Err() == nil; step++ {
		d := s.Child()
		// x accumulates the minimal steps. The point that is evaluated and returned includes the
		// overshoot.
		x.set(d, d.Clamp(d.Add(x.tensor, a.shortestStep(d, active, x.tensor, candidates)), 0, 1))
		overshot := d.Clamp(d.Add(active.x, d.Scale(d.Sub(x.tensor, active.x), 1+overshoot)), 0, 1)
		distance := a.ball.distance(d, overshot, active.x)

		var finished, withinEps, remaining []int
		for i, row := range active.forward(d, overshot) {
			if !active.isFooled(i, row) {
				remaining = append(remaining, i)
				continue
			}
			finished = append(finished, i)
			if distance[i] <= a.ball.eps {
				withinEps = append(withinEps, i)
			}
		}

		if len(finished) > 0 && d.Err() == nil {
			result.store(d, bs, gather(rows, withinEps), selectRowsIfAny(d, overshot, withinEps))
			rows = gather(rows, remaining)
			if len(remaining) > 0 {
				before := active
				active = before.subset(d, remaining)
				before.free()
				x.keepRows(d, remaining)
				for rank := range candidates {
					candidates[rank] = gather(candidates[rank], remaining)
				}
			}
		}
		d.Close()
	}
	return result.release(s, bs)
}

// selectRowsIfAny is selectRows, but returns an undefined tensor for no rows.
func selectRowsIfAny(s *ops.Scope, x torch.Tensor, rows []int) torch.Tensor {
	if len(rows) == 0 {
		return torch.Tensor{}
	}
	return selectRows(s, x, rows)
}

// shortestStep returns the minimal step from x across the nearest linearised boundary to any of the
// candidate classes.
func (a deepfool) shortestStep(s *ops.Scope, bs *batchState, x torch.Tensor, candidates [][]int64) torch.Tensor {
	if bs.checkErr(s) != nil {
		return torch.Tensor{}
	}
	n := int64(len(bs.labels))
	c := s.Child()
	defer c.Close()
	leaf := c.Leaf(x)
	logits := atLeastFloat32(c, bs.query(c, leaf))
	hostLogits := bs.readLogits(c, logits)
	if c.Err() != nil {
		return torch.Tensor{}
	}

	k := len(hostLogits[0])
	dys := make([]torch.Tensor, len(candidates))
	gaps := make([][]float64, len(candidates))
	for j, classes := range candidates {
		dy := make([]float64, int(n)*k)
		for i, class := range classes {
			dy[i*k+int(class)]++
			dy[i*k+int(bs.labels[i])]--
			gaps[j] = append(gaps[j], math.Abs(hostLogits[i][class]-hostLogits[i][bs.labels[i]]))
		}
		dys[j] = c.To(ops.From(c, dy, n, int64(k)), dtypeOf(logits))
	}

	var nearest, bestStep ownedTensor
	defer nearest.free()
	defer bestStep.free()
	for j, w := range c.Jacobian(logits, leaf, dys) {
		d := c.Child()
		w, gap := rescaleHyperplane(d, bs.sanitizeGradient(d, w), perImageTensor(d, gaps[j], dtypeOf(x)))
		direction := scaleToUnitL2(d, w)
		extra := minExtraStep
		if a.ball.norm == Linf {
			direction = d.Sign(w)
			extra = minExtraStep / math.Sqrt(valuesPerImage(x))
		}
		slope := d.SumKeep(d.Mul(w, direction), imageDims...)
		step := d.Mul(direction, d.Offset(safeDivide(d, gap, slope), extra))
		distance := d.Call("nan_to_num", d.Div(gap, slope), math.MaxFloat32) // a zero gradient puts the boundary at infinity
		if j == 0 {
			nearest.set(d, distance)
			bestStep.set(d, step)
		} else {
			less := d.Less(distance, nearest.tensor)
			bestStep.set(d, d.Where(less, step, bestStep.tensor))
			nearest.set(d, d.Where(less, distance, nearest.tensor))
		}
		d.Close()
	}

	if c.Err() != nil {
		return torch.Tensor{}
	}
	t := bestStep.tensor
	bestStep.tensor = torch.Tensor{}
	return s.Adopt(t)
}
