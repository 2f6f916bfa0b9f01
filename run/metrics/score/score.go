// Package score computes accuracy and loss from logits, for both training and evaluation.
package score

import (
	"math"

	"mp/run/metrics"
)

// BatchMetrics is a tally: the summed metrics of a shard, a step or a validation. All fields are integers, so
// that a sum does not depend on how the images are distributed over workers.
//
// It is stored as JSON in the ledger of a checkpoint, so its JSON keys must not change.
type BatchMetrics struct {
	Images     uint64
	Top1, Top5 uint64 // images whose label has the highest logit, or one of the five highest
	Loss       uint64 // sum over images, in units of LossUnit; see LossSum
	NonFinite  uint64 `json:"Unknown"` // images whose loss is NaN or overflows; Loss excludes them
	Hash       uint64 // sum of the hashes of the images' indices, modulo 2^64
}

// LossUnit is the resolution of a summed loss.
const LossUnit = 1.0 / (1 << 20)

// For the all-reduce, the fields are split into 8-bit limbs, least significant first. 255 times the
// maximum number of shards is exact in a float32, and small integers are exact in the fixed-point
// format of allreduce.SumShards for any number of shards.
const (
	limbBits = 8
	// NumLimbs is the total number of limbs: four for each count, and eight each for the loss and
	// the hash.
	NumLimbs = 4*4 + 2*8
)

// limbFields returns the fields of t in encoding order, each with its number of limbs.
func (t *BatchMetrics) limbFields() []limbField {
	return []limbField{{&t.Images, 4}, {&t.Top1, 4}, {&t.Top5, 4}, {&t.NonFinite, 4}, {&t.Loss, 8}, {&t.Hash, 8}}
}

type limbField struct {
	value *uint64
	limbs int
}

// limb is an element type that can carry a limb.
type limb interface{ float32 | int32 }

// WriteLimbs encodes t into the first NumLimbs elements of to.
func WriteLimbs[T limb](t BatchMetrics, to []T) {
	i := 0
	for _, f := range t.limbFields() {
		for k := range f.limbs {
			to[i] = T(*f.value >> (limbBits * k) & (1<<limbBits - 1))
			i++
		}
	}
}

// ReadLimbs decodes an element-wise sum of WriteLimbs outputs, in which limbs may exceed 8 bits.
func ReadLimbs[T limb](from []T) BatchMetrics {
	var t BatchMetrics
	i := 0
	for _, f := range t.limbFields() {
		for k := range f.limbs {
			*f.value += uint64(from[i]) << (limbBits * k)
			i++
		}
	}
	return t
}

// Add adds o to t.
func (t *BatchMetrics) Add(o BatchMetrics) {
	t.Images += o.Images
	t.Top1 += o.Top1
	t.Top5 += o.Top5
	t.Loss += o.Loss
	t.NonFinite += o.NonFinite
	t.Hash += o.Hash
}

// SetLoss sets the loss from its sum over n images. If the sum is NaN or too large, it sets NonFinite to n
// instead.
func (t *BatchMetrics) SetLoss(sum float64, n int) {
	units := math.Round(sum / LossUnit)
	if math.IsNaN(sum) || units >= 1<<63 || sum <= minLossSum {
		t.NonFinite = uint64(n)
		return
	}
	t.Loss = uint64(int64(units))
}

// minLossSum limits a shard's loss, which can be negative with a training method.
const minLossSum = -(1 << 28)

// LossSum returns the summed loss. The top sixteenth of Loss's range stands for negative sums, in two's complement.
func (t BatchMetrics) LossSum() float64 {
	if t.Loss>>60 == 0xf {
		return float64(int64(t.Loss)) * LossUnit
	}
	return float64(t.Loss) * LossUnit
}

// Score converts the sums to a mean loss and percentages. The loss is NaN if that of any image was not finite.
func (t BatchMetrics) Score() Score {
	n := max(float64(t.Images), 1)
	s := Score{
		Images: int(t.Images), Loss: t.LossSum() / n,
		Top1: 100 * float64(t.Top1) / n, Top5: 100 * float64(t.Top5) / n,
	}
	if t.NonFinite > 0 {
		s.Loss = math.NaN()
	}
	return s
}

// Score is a network's accuracy and mean loss on a set of images.
type Score struct {
	Images     int     `json:"images"`
	Top1, Top5 float64 `json:"-"` // percent
	Loss       float64 `json:"loss"`
}

// Validation returns s as the payload of a validation event.
func (s Score) Validation(epoch, epochs, update int) metrics.Validation {
	return metrics.Validation{
		Epoch: epoch, Epochs: epochs, Update: update, Images: s.Images, Loss: metrics.Value(s.Loss), Top1: s.Top1, Top5: s.Top5,
	}
}

// Evaluate computes the accuracy and loss of logits [N K]. The prediction is the argmax, so only one
// of several tied classes is correct.
func Evaluate(logits []float32, labels []int64) BatchMetrics {
	t := countCorrect(logits, labels)
	t.SetLoss(CrossEntropy(logits, labels), len(labels))
	return t
}

// CrossEntropy returns the sum over rows of -log softmax(logits)[label], computed in float64.
func CrossEntropy(logits []float32, labels []int64) float64 {
	var sum float64
	if len(labels) == 0 {
		return 0
	}

	k := len(logits) / len(labels)
	for i, label := range labels {
		row := logits[i*k : (i+1)*k]
		top := math.Inf(-1)
		for _, v := range row {
			top = math.Max(top, float64(v))
		}
		var z float64
		for _, v := range row {
			z += math.Exp(float64(v) - top)
		}
		sum += top + math.Log(z) - float64(row[label])
	}
	return sum
}

// countCorrect counts the top-1 and top-5 hits of logits [N K]. An image is a top-1 hit if no class
// has a greater logit than its label. A NaN logit ranks above the label, and a label's NaN logit
// below every class. With argmax, a tie goes to the lower class index, as in PyTorch.
func countCorrect(logits []float32, labels []int64) BatchMetrics {
	var t BatchMetrics
	if len(labels) == 0 {
		return t
	}

	k := len(logits) / len(labels)
	for i, label := range labels {
		row := logits[i*k : (i+1)*k]
		labelLogit := row[label]
		above := 0
		for class, v := range row {
			winsTie := v == labelLogit && int64(class) < label
			if !(v <= labelLogit) || winsTie { // true if either is NaN
				above++
			}
		}
		if above < 1 {
			t.Top1++
		}
		if above < 5 {
			t.Top5++
		}
		t.Images++
	}
	return t
}
