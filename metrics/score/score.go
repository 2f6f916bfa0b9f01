// Package score counts accuracy and loss from logits, for training and evaluation alike.
package score

import (
	"math"

	"mp/metrics"
)

// Tally counts what a shard, a step or a validation did. All of it is integers, so that a sum of tallies does not depend on
// who counted what.
type Tally struct {
	Images     uint64
	Top1, Top5 uint64 // images whose label was first, or among the first five
	Loss       uint64 // sum over images, in units of LossUnit
	Unknown    uint64 // images whose loss is no number; loss does not count them
	Hash       uint64 // sum of the images' fingerprints, modulo 2^64
}

// LossUnit is the resolution of a summed loss.
const LossUnit = 1.0 / (1 << 20)

// A tally travels as limbs of eight bits, the lowest first: 255 times the greatest number of shards is exact in a float32,
// and a small integer survives the fixed point of allreduce.SumShards whatever the number of shards.
const (
	limbBits = 8
	// TallyLimbs is the number of limbs of a tally: four for each count, eight for loss and hash.
	TallyLimbs = 4*4 + 2*8
)

// fields are the numbers of a tally with the limbs that each takes.
func (t *Tally) fields() []limbed {
	return []limbed{{&t.Images, 4}, {&t.Top1, 4}, {&t.Top5, 4}, {&t.Unknown, 4}, {&t.Loss, 8}, {&t.Hash, 8}}
}

type limbed struct {
	value *uint64
	limbs int
}

// number is what a limb can be carried in.
type number interface{ float32 | int32 }

// WriteLimbs writes t into the first TallyLimbs elements of to.
func WriteLimbs[T number](t Tally, to []T) {
	i := 0
	for _, f := range t.fields() {
		for k := range f.limbs {
			to[i] = T(*f.value >> (limbBits * k) & (1<<limbBits - 1))
			i++
		}
	}
}

// ReadLimbs reads a sum of tallies back: limbs may have grown beyond their bits.
func ReadLimbs[T number](from []T) Tally {
	var t Tally
	i := 0
	for _, f := range t.fields() {
		for k := range f.limbs {
			*f.value += uint64(from[i]) << (limbBits * k)
			i++
		}
	}
	return t
}

// Add counts o too.
func (t *Tally) Add(o Tally) {
	t.Images += o.Images
	t.Top1 += o.Top1
	t.Top5 += o.Top5
	t.Loss += o.Loss
	t.Unknown += o.Unknown
	t.Hash += o.Hash
}

// AddLoss sets the loss of n images from its sum.
func (t *Tally) AddLoss(sum float64, n int) {
	units := math.Round(max(sum, 0) / LossUnit)
	if math.IsNaN(sum) || units >= 1<<63 {
		t.Unknown = uint64(n)
		return
	}
	t.Loss = uint64(units)
}

// Score turns the counts into a mean loss and percentages.
func (t Tally) Score() Score {
	n := max(float64(t.Images), 1)
	s := Score{Images: int(t.Images), Loss: float64(t.Loss) * LossUnit / n, Top1: 100 * float64(t.Top1) / n, Top5: 100 * float64(t.Top5) / n}
	if t.Unknown > 0 {
		s.Loss = math.NaN()
	}
	return s
}

// Score is how well a network did on some images.
type Score struct {
	Images     int     `json:"images"`
	Top1, Top5 float64 `json:"-"` // per cent
	Loss       float64 `json:"loss"`
}

func (s Score) Validation(epoch, epochs, update int) metrics.Validation {
	return metrics.Validation{Epoch: epoch, Epochs: epochs, Update: update, Images: s.Images, Loss: metrics.Value(s.Loss), Top1: s.Top1, Top5: s.Top5}
}

// Grade tallies logits [N K] with their loss. The prediction is the argmax, so equal logits are not all correct.
func Grade(logits []float32, labels []int64) Tally { return grade(logits, labels, true) }

// GradeWithTies is Grade where every class with the highest logit counts as a prediction.
func GradeWithTies(logits []float32, labels []int64) Tally { return grade(logits, labels, false) }

func grade(logits []float32, labels []int64, argmax bool) Tally {
	t := count(logits, labels, argmax)
	t.AddLoss(CrossEntropy(logits, labels), len(labels))
	return t
}

// CrossEntropy is the sum over rows of -log softmax(logits)[label], in float64.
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

// count tallies logits [N K], row by row, against labels. An image counts as first when no other class has a greater
// logit than its label; NaN never counts.
// With argmax a tie goes to the lower class, as in PyTorch.
func count(logits []float32, labels []int64, argmax bool) Tally {
	var t Tally
	if len(labels) == 0 {
		return t
	}
	k := len(logits) / len(labels)
	for i, label := range labels {
		row := logits[i*k : (i+1)*k]
		own := row[label]
		above := 0
		for class, v := range row {
			if !(v <= own) || argmax && v == own && int64(class) < label {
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
