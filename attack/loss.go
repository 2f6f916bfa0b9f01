package attack

import (
	"fmt"
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// scorer maps logits [N K] to a loss per image [N], which the attack maximises.
type scorer func(s *ops.Scope, logits torch.Tensor) torch.Tensor

// crossEntropy is the cross-entropy of the true classes, or minus that of the target classes, with a gradient that survives any confidence: see
// unsaturated.
func crossEntropy(classes []int64, seek bool) scorer { return classScorer(classes, seek, false) }

// classScorer is crossEntropy; see Options.PlainLoss for plain.
func classScorer(classes []int64, seek, plain bool) scorer {
	return func(s *ops.Scope, logits torch.Tensor) torch.Tensor {
		return negated(s, classLoss(ops.From(s, classes, int64(len(classes))), plain)(s, logits), seek)
	}
}

// classLoss is the cross-entropy of classes [N] on the device.
func classLoss(classes torch.Tensor, plain bool) scorer {
	return func(s *ops.Scope, logits torch.Tensor) torch.Tensor {
		if plain {
			return s.CrossEntropy(logits, classes, 0, ops.ReduceNone)
		}
		z := wide(s, logits)
		return unsaturated(s, s.CrossEntropy(z, classes, 0, ops.ReduceNone), z, s.Reshape(classes, -1, 1))
	}
}

func negated(s *ops.Scope, loss torch.Tensor, negate bool) torch.Tensor {
	if negate {
		return s.Scale(loss, -1)
	}
	return loss
}

// saturation is the log-odds against a class below which float32 no longer resolves 1 - p: exp(-14) is 14 units in the last place.
const saturation = -14.

// unsaturated replaces a loss [N] by the log-odds against class [N 1], log((1 - p) / p), where the softmax of z [N K] saturates. There the
// gradient of the cross-entropy first loses the term of the class and then underflows. The cross-entropy is the softplus of the log-odds,
// so the gradient's direction and the order of the losses are those of exact arithmetic. Other rows keep their bits.
func unsaturated(s *ops.Scope, loss, z, class torch.Tensor) torch.Tensor {
	if s.Err() != nil || z.Shape()[1] < 2 {
		return loss
	}
	odds := s.Sub(s.Call("logsumexp", without(s, z, class), []int64{1}), s.Reshape(s.Pick(z, class), -1))
	return s.Where(s.Call("lt.Scalar", odds, saturation), odds, loss)
}

// without returns logits z [N K] with minus infinity at class [N 1].
func without(s *ops.Scope, z, class torch.Tensor) torch.Tensor {
	return s.Call("scatter.value", z, 1, class, math.Inf(-1))
}

// margin returns max_{i != y} z_i - z_y [N 1] for logits z [N K] and classes y.
func margin(s *ops.Scope, z torch.Tensor, classes []int64) torch.Tensor {
	y := ops.From(s, classes, int64(len(classes)), 1)
	return s.Sub(s.Largest(without(s, z, y), 1), s.Pick(z, y))
}

// gap is z_rival - z_label.
func gap(labels, rivals []int64) scorer {
	return func(s *ops.Scope, logits torch.Tensor) torch.Tensor {
		z, n := wide(s, logits), int64(len(labels))
		return s.Reshape(s.Sub(s.Pick(z, ops.From(s, rivals, n, 1)), s.Pick(z, ops.From(s, labels, n, 1))), n)
	}
}

// DLRClasses is the least number of classes for which the DLR losses are ratios. With fewer, the denominator is missing or shares its logits
// with the numerator, which can make the ratio a constant. The numerator alone is used then: no attack depends on the scale of its loss.
const DLRClasses = 4

// dlr is the difference of logits ratio (Croce & Hein, "Reliable evaluation of adversarial robustness", 2020, equation 6):
// -(z_y - max_{i != y} z_i) / (z_1st - z_3rd).
func dlr(labels []int64) scorer {
	return func(s *ops.Scope, logits torch.Tensor) torch.Tensor {
		z := wide(s, logits)
		loss := margin(s, z, labels)
		if classesOf(s, z) >= DLRClasses {
			most, _ := s.TopK(z, 3)
			loss = divide(s, loss, s.Sub(s.Narrow(most, 1, 0, 1), s.Narrow(most, 1, 2, 1)))
		}
		return s.Reshape(loss, -1)
	}
}

// targetedDLR is the same towards a class t (equation 7): -(z_y - z_t) / (z_1st - (z_3rd + z_4th) / 2).
func targetedDLR(labels, targets []int64) scorer {
	return func(s *ops.Scope, logits torch.Tensor) torch.Tensor {
		z := wide(s, logits)
		loss := gap(labels, targets)(s, z)
		if classesOf(s, z) < DLRClasses {
			return loss
		}
		most, _ := s.TopK(z, 4)
		mean := s.Scale(s.Add(s.Narrow(most, 1, 2, 1), s.Narrow(most, 1, 3, 1)), .5)
		return divide(s, loss, s.Reshape(s.Sub(s.Narrow(most, 1, 0, 1), mean), -1))
	}
}

// classesOf is K of logits [N K]. An attack on a network with one class has nothing to aim at.
func classesOf(s *ops.Scope, logits torch.Tensor) int64 {
	if s.Err() != nil {
		return 0
	}
	k := logits.Shape()[1]
	if k < 2 {
		s.Fail(fmt.Errorf("attack: the model has %d class; an attack needs at least 2: %w", k, ErrConfig))
	}
	return k
}

// plainDivergence is the Kullback-Leibler divergence of the probabilities from those of clean logits [N K].
func plainDivergence(clean torch.Tensor) scorer {
	return func(s *ops.Scope, logits torch.Tensor) torch.Tensor {
		p := s.Softmax(clean, 1)
		d := s.Sub(s.LogSoftmax(clean, 1), s.LogSoftmax(wide(s, logits), 1))
		return s.Sum(s.Mul(p, d), 1)
	}
}

// divergence is plainDivergence with a gradient that survives any confidence. From a saturated prediction, the divergence is the
// cross-entropy of the predicted class.
func divergence(clean torch.Tensor) scorer {
	return func(s *ops.Scope, logits torch.Tensor) torch.Tensor {
		z := wide(s, logits)
		_, predicted := s.TopK(clean, 1)
		return unsaturated(s, plainDivergence(clean)(s, z), z, predicted)
	}
}

// best returns the position of the greatest element of a row, the first of equals; -1 where one is no number.
func best[T float32 | float64](row []T) int {
	at := 0
	for i, v := range row {
		if math.IsNaN(float64(v)) {
			return -1
		}
		if v > row[at] {
			at = i
		}
	}
	return at
}

// least returns the position of the smallest element.
func least(row []float64) int {
	at := 0
	for i, v := range row {
		if v < row[at] {
			at = i
		}
	}
	return at
}
