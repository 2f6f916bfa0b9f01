package train_test

import (
	"fmt"
	"math"
	"strings"
	"testing"

	torch "github.com/wangkuiyi/gotorch"
	"github.com/wangkuiyi/gotorch/nn/functional"

	"mp/model"
	"mp/ops"
	"mp/run/job"
	"mp/run/metrics/score"
	"mp/test/testjob"
	"mp/worker/train"
)

const fourClassWeights = `{"0":0.5,"1":3,"2":1,"3":0}`

// The sum of all shards' gradients and losses equals PyTorch's result on the entire batch.
func TestWeightedLossMatchesPyTorch(t *testing.T) {
	p := testjob.Images(t)
	for _, shards := range []int{1, 3} {
		for _, smoothing := range []float64{0, .2} {
			s := testjob.Cheap(t)
			s.BatchSize, s.Shards, s.ClassWeights, s.LabelSmoothing, s.Augment = 45, shards, fourClassWeights, smoothing, job.AugmentNone
			r := newReplica(t, s, p)
			got, loss := sumShards(t, r)

			s.Shards, s.ClassWeights = 1, ""
			r = newReplica(t, s, p)
			f, err := train.NewShardLoader(r.Stepper, []int{0})
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			b, err := f.Next(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			defer f.Release(b)
			err = r.Env.Device.Do(t.Context(), func(s *ops.Scope) error {
				logits := r.State.Model.Forward(s, train.Images(s, b), model.Mode{Train: true, Keys: s.Keys(b.Keys)})
				weights := ops.From(s, []float32{.5, 3, 1, 0}, 4)
				var want torch.Tensor
				if smoothing == 0 {
					want = functional.CrossEntropy(logits, ops.From(s, b.Labels, 45), weights, -100, "mean")
				} else { // gotorch has no label smoothing, so use the formula from PyTorch's documentation.
					logs := ops.Values[float64](s, s.To(s.LogSoftmax(logits, 1), ops.Float64))
					sum, mass := 0.0, 0.0
					w := []float64{.5, 3, 1, 0}
					for i, label := range b.Labels {
						mass += w[label]
						sum -= (1 - smoothing) * w[label] * logs[i*4+int(label)]
						for k := range 4 {
							sum -= smoothing / 4 * w[k] * logs[i*4+k]
						}
					}
					if math.Abs(sum/mass-loss) > 1e-5 {
						t.Errorf("%d shards, smoothing %g: the loss is %g, PyTorch's %g", shards, smoothing, loss, sum/mass)
					}
					return s.Err()
				}
				if v := s.Item(want); math.Abs(v-loss) > 1e-5 {
					t.Errorf("%d shards: the loss is %g, PyTorch's %g", shards, loss, v)
				}
				grads := s.Zeros(ops.Float32, r.State.Model.Params.Len())
				s.GradInto(want, r.State.Model.Params, grads, nil)
				squaredDiff, squaredNorm := 0.0, 0.0
				for i, g := range ops.Values[float32](s, grads) {
					squaredDiff += math.Pow(float64(g-got[i]), 2)
					squaredNorm += math.Pow(float64(g), 2)
				}
				if !(math.Sqrt(squaredDiff) <= 1e-5*math.Sqrt(squaredNorm)) {
					t.Errorf("%d shards: the gradient is off by %g of its norm", shards, math.Sqrt(squaredDiff/squaredNorm))
				}
				return s.Err()
			})
			if err != nil {
				t.Fatal(err)
			}
		}
	}
}

// sumShards computes all shards of the first update, and returns the sum of their gradients and
// their mean loss.
func sumShards(t *testing.T, r *train.Replica) (grads []float32, loss float64) {
	t.Helper()
	var shards []int
	for shard := range r.Job.Spec.Shards {
		shards = append(shards, shard)
	}
	f, err := train.NewShardLoader(r.Stepper, shards)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	grads = make([]float32, r.Stepper.Buffers.Layout.Grads)
	var all score.BatchMetrics
	for range shards {
		b, err := f.Next(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if err := r.Stepper.ComputeShard(t.Context(), b, nil); err != nil {
			t.Fatal(err)
		}
		v, err := r.Stepper.Buffers.Reserve(t.Context(), b.Shard)
		if err != nil {
			t.Fatal(err)
		}
		for i := range grads {
			grads[i] += v.Host[i]
		}
		all.Add(score.ReadLimbs(v.Host[r.Stepper.Buffers.Layout.Tally:]))
		f.Release(b)
	}
	return grads, all.Score().Loss
}

func TestIncompleteClassWeightsAreRejected(t *testing.T) {
	p := testjob.Images(t)
	s := testjob.Cheap(t)
	s.ClassWeights = `{"beach":1}`
	if _, err := tryReplica(t, s, p); err == nil || !strings.Contains(err.Error(), "no weight for classes") {
		t.Errorf("got %v, want the classes that have no weight", err)
	}
}

// Equal class weights give the unweighted loss, up to rounding.
func TestEqualClassWeightsEqualUnweightedLoss(t *testing.T) {
	p := testjob.Images(t)
	s := testjob.Cheap(t)
	s.BatchSize, s.Shards = 45, 1
	r := newReplica(t, s, p)
	want, before := sumShards(t, r)
	s.ClassWeights = `{"0":2,"1":2,"2":2,"3":2}`
	got, after := sumShards(t, newReplica(t, s, p))
	if math.Abs(before-after) > 1e-5 {
		t.Errorf("the loss is %g, want %g", after, before)
	}
	if a, b := fmt.Sprintf("%.4f", norm(got)), fmt.Sprintf("%.4f", norm(want)); a != b {
		t.Errorf("the gradient's norm is %s, want %s", a, b)
	}
}

func norm(v []float32) float64 {
	sum := 0.0
	for _, x := range v {
		sum += float64(x) * float64(x)
	}
	return math.Sqrt(sum)
}
