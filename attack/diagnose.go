package attack

import (
	"context"
	"math"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Trial is a batch after an attack, for Diagnose.
type Trial struct {
	Name    string // of the attack, or of the kind of shared perturbation
	Options Options
	Batch   Batch
	Result  Result
	// Clean and Attacked are the logits [N K] of the network that is measured, before and after the attack.
	Clean, Attacked torch.Tensor
	// Victim is that network, for the checks that take further passes: two without a gradient and one with. Nil skips them.
	Victim Victim
	// Transfer is set if the attack used the gradients of another network, so that it is expected to be weak.
	Transfer bool
}

// Diagnose looks for signs that an attack failed on a batch. Non-finite logits are an error.
func Diagnose(ctx context.Context, s *ops.Scope, t Trial) (Diagnostics, error) {
	c := s.Child()
	defer c.Close()
	r, err := begin(ctx, c, t.Victim, t.Batch, Untargeted)
	if err != nil {
		return Diagnostics{}, err
	}
	defer r.free()
	r.targets = t.Result.Targets
	clean, attacked := r.host(c, t.Clean), r.host(c, t.Attacked)
	moved := ball{norm: Linf}.distance(c, t.Result.X, r.x)
	if err := c.Err(); err != nil {
		return Diagnostics{}, err
	}
	d, traits := DiagnosePredictions(slices.Concat(clean...), r.labels), traitsOf(t.Name)
	d.Broken = t.Result.Broken
	var open, resisted []int // samples that had yet to be fooled; those of them that were not
	for i, label := range r.labels {
		if r.targets == nil || r.targets[i] != label {
			d.Correct += count(int64(best(clean[i])) == label)
			d.CorrectAttacked += count(int64(best(attacked[i])) == label)
		}
		if r.fooled(i, clean[i]) {
			continue
		}
		if open = append(open, i); !r.fooled(i, attacked[i]) {
			resisted = append(resisted, i)
			d.Unmoved += count(moved[i] == 0 && !traits.keepsClean(t.Options))
		}
	}
	peaks := t.Result.GradientPeak
	if t.Victim != nil {
		d.Random = differ(clean, r.see(c, r.x))
		switch {
		case (t.Name == Universal || t.Name == Patch) && !t.Transfer: // they were learnt earlier, from gradients like these
			r.look(c, r.x, gap(r.labels, ranked(clean, r.labels, 1)))
			peaks = r.peak.t
		case traits.whiteBox && !t.Transfer && r.targets == nil && len(resisted) > 0:
			d.Missed = probe(c, r, ball{t.Options.Norm, t.Options.Eps}, resisted, clean)
		}
	}
	if ops.Defined(peaks) && len(open) > 0 {
		d.AddGradients(c, CountGradients(c, pick(c, peaks, open)))
	}
	return d, c.Err()
}

// DiagnosePredictions is the part of Diagnose that needs only the logits [N K] of clean images, row by row, and their N labels.
func DiagnosePredictions[T float32 | float64](logits []T, labels []int64) Diagnostics {
	d := Diagnostics{Images: len(labels), Probabilities: len(labels) > 0, Predicted: map[int]int{}, Labelled: map[int]int{}}
	for i, label := range labels {
		k := len(logits) / len(labels)
		row := logits[i*k : (i+1)*k]
		if class := best(row); class >= 0 {
			d.Predicted[class]++
		}
		d.Labelled[int(label)]++
		sum := 0.
		for _, v := range row {
			sum += float64(v)
		}
		d.Probabilities = d.Probabilities && slices.Min(row) >= 0 && math.Abs(sum-1) < .01 // bfloat16 has under three digits
	}
	return d
}

// CountGradients counts the non-finite and the zero values of Result.GradientPeak, as float64 [2] on the device. Such counts add up.
func CountGradients(s *ops.Scope, peaks torch.Tensor) torch.Tensor {
	total := func(holds torch.Tensor) torch.Tensor { return s.Reshape(s.Sum(s.To(holds, ops.Float64)), 1) }
	return s.Concat(0, total(s.Call("ne.Scalar", s.Scale(peaks, 0), 0.)), total(s.Call("eq.Scalar", peaks, 0.))) // 0 times NaN or Inf is NaN
}

// AddGradients reads a result of CountGradients, and adds it to d.
func (d *Diagnostics) AddGradients(s *ops.Scope, counts torch.Tensor) {
	if n := ops.Values[float64](s, counts); s.Err() == nil {
		d.NonFinite += int(n[0])
		d.ZeroGradient += int(n[1])
	}
}

// probe returns how many of the samples rows are fooled by the perturbation within b that is optimal against their runner-up class if the
// network is linear. Each is a counterexample to the attack's verdict.
func probe(s *ops.Scope, r *round, b ball, rows []int, clean [][]float64) (fooled int) {
	if s.Err() != nil {
		return 0
	}
	sub := r.take(s, rows)
	defer sub.free()
	grad := sub.look(s, sub.x, gap(sub.labels, ranked(chosen(clean, rows), sub.labels, 1))).grad
	var x torch.Tensor
	if b.norm == L1 {
		x = s.Add(sub.x, s.Scale(rescaled(s, grad), 100)) // so far out that the projection keeps only the steepest values
		x = b.project(s, x, sub.x)
	} else {
		x = b.step(s, sub.x, grad, sub.x, b.eps)
	}
	for i, row := range sub.see(s, x) {
		fooled += count(sub.fooled(i, row))
	}
	return fooled
}

// differ reports whether two passes gave logits that differ by more than rounding.
func differ(first, second [][]float64) bool {
	for i, row := range second {
		tolerance := 1e-4 * max(slices.Max(row), -slices.Min(row))
		for k, v := range row {
			if math.Abs(v-first[i][k]) > tolerance {
				return true
			}
		}
	}
	return false
}

func count(holds bool) int {
	if holds {
		return 1
	}
	return 0
}
