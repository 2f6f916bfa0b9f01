package attack

import (
	"fmt"
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// lossFunc maps logits [N K] to the per-image loss [N] that an attack maximises.
type lossFunc func(s *ops.Scope, logits torch.Tensor) torch.Tensor

// classTensor copies one class per image to the device: int64 [N], the form in which losses take classes.
func classTensor(s *ops.Scope, classes []int64) torch.Tensor {
	return ops.From(s, classes, int64(len(classes)))
}

// objective returns the loss l, other than KL, that moves images away from their labels or, if targets is defined,
// towards those.
func objective(l Loss, labels, targets torch.Tensor) lossFunc {
	classes := labels
	targeted := ops.Defined(targets)
	if targeted {
		classes = targets
	}
	switch {
	case l == DLR && targeted:
		return targetedDLR(labels, targets)
	case l == DLR:
		return dlr(labels)
	case l == Margin:
		return marginLoss(classes, targeted)
	}
	return func(s *ops.Scope, logits torch.Tensor) torch.Tensor {
		return negateIf(s, deviceCrossEntropy(classes)(s, logits), targeted)
	}
}

// crossEntropy returns the cross-entropy of the given classes, negated if they are targets. Its
// gradient does not vanish at high confidence; see useLogOddsIfSaturated.
func crossEntropy(classes []int64, targeted bool) lossFunc {
	return func(s *ops.Scope, logits torch.Tensor) torch.Tensor {
		return negateIf(s, deviceCrossEntropy(classTensor(s, classes))(s, logits), targeted)
	}
}

// deviceCrossEntropy returns the cross-entropy for classes [N] that are already on the device.
func deviceCrossEntropy(classes torch.Tensor) lossFunc {
	return func(s *ops.Scope, logits torch.Tensor) torch.Tensor {
		z := atLeastFloat32(s, logits)
		return useLogOddsIfSaturated(s, s.CrossEntropy(z, classes, 0, ops.ReduceNone), z, s.Reshape(classes, -1, 1))
	}
}

func negateIf(s *ops.Scope, loss torch.Tensor, negate bool) torch.Tensor {
	if negate {
		return s.Scale(loss, -1)
	}
	return loss
}

// saturationLogOdds is the log-odds against a class below which float32 no longer resolves 1 - p:
// exp(-14) is 14 ulps.
const saturationLogOdds = -14.

// useLogOddsIfSaturated replaces loss [N] with the log-odds against class [N 1], log((1 - p) / p),
// in rows where the softmax of z [N K] saturates. In those rows the cross-entropy's gradient first
// loses the term of the class and then underflows.
//
// The cross-entropy is the softplus of the log-odds, so the gradient's direction and the order of
// the losses match exact arithmetic. Other rows are bit-identical.
func useLogOddsIfSaturated(s *ops.Scope, loss, z, class torch.Tensor) torch.Tensor {
	if s.Err() != nil || z.Shape()[1] < 2 {
		return loss
	}
	odds := s.Sub(s.Call("logsumexp", maskClass(s, z, class), []int64{1}), s.Reshape(s.Pick(z, class), -1))
	return s.Where(s.Call("lt.Scalar", odds, saturationLogOdds), odds, loss)
}

// maskClass returns the logits z [N K] with the logit of class [N 1] set to minus infinity.
func maskClass(s *ops.Scope, z, class torch.Tensor) torch.Tensor {
	return s.Call("scatter.value", z, 1, class, math.Inf(-1))
}

// margin returns max_{i != y} z_i - z_y [N 1] for logits z [N K] and classes y.
func margin(s *ops.Scope, z, classes torch.Tensor) torch.Tensor {
	y := s.Reshape(classes, -1, 1)
	return s.Sub(s.Largest(maskClass(s, z, y), 1), s.Pick(z, y))
}

// marginLoss returns the margin against the given classes as a loss, negated if they are targets. It is not clipped, so a
// fooled image keeps a gradient.
func marginLoss(classes torch.Tensor, targeted bool) lossFunc {
	return func(s *ops.Scope, logits torch.Tensor) torch.Tensor {
		z := atLeastFloat32(s, logits)
		checkedClassCount(s, z)
		return negateIf(s, s.Reshape(margin(s, z, classes), -1), targeted)
	}
}

// logitGap returns the loss z_other - z_label.
func logitGap(labels, others torch.Tensor) lossFunc {
	return func(s *ops.Scope, logits torch.Tensor) torch.Tensor {
		z := atLeastFloat32(s, logits)
		return s.Reshape(s.Sub(s.Pick(z, s.Reshape(others, -1, 1)), s.Pick(z, s.Reshape(labels, -1, 1))), -1)
	}
}

// DLRClasses is the minimum number of classes for which the DLR losses are ratios. With fewer, the
// denominator is undefined or shares logits with the numerator, which can make the ratio constant.
// Only the numerator is used then, since no attack depends on the scale of its loss.
const DLRClasses = 4

// dlr is the difference of logits ratio (Croce & Hein, "Reliable evaluation of adversarial robustness", 2020, equation 6):
// -(z_y - max_{i != y} z_i) / (z_1st - z_3rd).
func dlr(labels torch.Tensor) lossFunc {
	return func(s *ops.Scope, logits torch.Tensor) torch.Tensor {
		z := atLeastFloat32(s, logits)
		loss := margin(s, z, labels)
		if checkedClassCount(s, z) >= DLRClasses {
			top, _ := s.TopK(z, 3)
			loss = safeDivide(s, loss, s.Sub(s.Narrow(top, 1, 0, 1), s.Narrow(top, 1, 2, 1)))
		}
		return s.Reshape(loss, -1)
	}
}

// targetedDLR is the DLR loss towards a class t (equation 7):
// -(z_y - z_t) / (z_1st - (z_3rd + z_4th) / 2).
func targetedDLR(labels, targets torch.Tensor) lossFunc {
	return func(s *ops.Scope, logits torch.Tensor) torch.Tensor {
		z := atLeastFloat32(s, logits)
		loss := logitGap(labels, targets)(s, z)
		if checkedClassCount(s, z) < DLRClasses {
			return loss
		}
		top, _ := s.TopK(z, 4)
		mean := s.Scale(s.Add(s.Narrow(top, 1, 2, 1), s.Narrow(top, 1, 3, 1)), .5)
		return safeDivide(s, loss, s.Reshape(s.Sub(s.Narrow(top, 1, 0, 1), mean), -1))
	}
}

// checkedClassCount returns K for logits [N K]. It fails the scope if K is less than 2, because no
// attack can succeed then.
func checkedClassCount(s *ops.Scope, logits torch.Tensor) int64 {
	if s.Err() != nil {
		return 0
	}
	k := logits.Shape()[1]
	if k < 2 {
		s.Fail(fmt.Errorf("attack: the model has %d class; an attack needs at least 2: %w", k, ErrConfig))
	}
	return k
}

// klDivergence returns the loss KL(softmax(clean) || softmax(logits)) for clean logits [N K]. Its gradient does not vanish at
// high confidence: if the clean prediction is saturated, the divergence equals the cross-entropy of the predicted class.
func klDivergence(clean torch.Tensor) lossFunc {
	return func(s *ops.Scope, logits torch.Tensor) torch.Tensor {
		z := atLeastFloat32(s, logits)
		_, predicted := s.TopK(clean, 1)
		p := s.Softmax(clean, 1)
		d := s.Sub(s.LogSoftmax(clean, 1), s.LogSoftmax(z, 1))
		return useLogOddsIfSaturated(s, s.Sum(s.Mul(p, d), 1), z, predicted)
	}
}

// argmax returns the index of the first largest element, or -1 if row contains a NaN.
func argmax[T float32 | float64](row []T) int {
	best := 0
	for i, v := range row {
		if math.IsNaN(float64(v)) {
			return -1
		}
		if v > row[best] {
			best = i
		}
	}
	return best
}

// maxOfOthers returns the largest element other than that of class.
func maxOfOthers(row []float64, class int64) float64 {
	largest := math.Inf(-1)
	for k, v := range row {
		if int64(k) != class && v > largest {
			largest = v
		}
	}
	return largest
}

// argmin returns the index of the first smallest element.
func argmin(row []float64) int {
	best := 0
	for i, v := range row {
		if v < row[best] {
			best = i
		}
	}
	return best
}
