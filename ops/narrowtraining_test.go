package ops

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"gonum.org/v1/gonum/blas"
	"gonum.org/v1/gonum/blas/blas32"

	"mp/allreduce"
	"mp/allreduce/inproc"
	"mp/test/testenv"
)

// mlp classifies noisy copies of 1,000 random points. Its inputs and hidden units end with a constant 1, for the biases.
type mlp struct {
	random  *rand.Rand
	centres []float32 // [mlpClasses mlpInputs]
	weights []float32 // [mlpHidden mlpInputs], then [mlpClasses mlpHidden]
}

const (
	mlpClasses = 1000
	mlpInputs  = 48 + 1
	mlpHidden  = 63 + 1
	mlpBatch   = 512
	mlpSteps   = 200
)

func newMLP() *mlp {
	m := &mlp{random: rand.New(rand.NewPCG(1, 2))}
	for range mlpClasses * mlpInputs {
		m.centres = append(m.centres, float32(m.random.NormFloat64()))
	}
	for range mlpHidden*mlpInputs + mlpClasses*mlpHidden {
		m.weights = append(m.weights, (m.random.Float32()-0.5)/4)
	}
	return m
}

func asMatrix(x []float32, columns int) blas32.General {
	return blas32.General{Rows: len(x) / columns, Cols: columns, Stride: columns, Data: x}
}

func splitLayers(w []float32) (first, second blas32.General) {
	return asMatrix(w[:mlpHidden*mlpInputs], mlpInputs), asMatrix(w[mlpHidden*mlpInputs:], mlpHidden)
}

// computeShard draws n samples, and returns their mean loss. It stores their part of a batch's gradient in grad.
func (m *mlp) computeShard(n int, grad []float32) (loss float64) {
	x := asMatrix(make([]float32, n*mlpInputs), mlpInputs)
	labels := make([]int, n)
	for i := range labels {
		labels[i] = m.random.IntN(mlpClasses)
		for j := range mlpInputs {
			x.Data[i*mlpInputs+j] = m.centres[labels[i]*mlpInputs+j] + 1.2*float32(m.random.NormFloat64())
		}
		x.Data[(i+1)*mlpInputs-1] = 1
	}

	first, second := splitLayers(m.weights)
	h := asMatrix(make([]float32, n*mlpHidden), mlpHidden)
	blas32.Gemm(blas.NoTrans, blas.Trans, 1, x, first, 0, h)
	for i, v := range h.Data {
		h.Data[i] = max(v, 0)
		if i%mlpHidden == mlpHidden-1 {
			h.Data[i] = 1
		}
	}

	z := asMatrix(make([]float32, n*mlpClasses), mlpClasses)
	blas32.Gemm(blas.NoTrans, blas.Trans, 1, h, second, 0, z)
	for i, label := range labels {
		loss += differentiateCrossEntropy(z.Data[i*mlpClasses:][:mlpClasses], label) / float64(n)
	}

	dh := asMatrix(make([]float32, n*mlpHidden), mlpHidden)
	blas32.Gemm(blas.NoTrans, blas.NoTrans, 1, z, second, 0, dh)
	for i, v := range h.Data {
		if v == 0 || i%mlpHidden == mlpHidden-1 {
			dh.Data[i] = 0
		}
	}
	firstGrad, secondGrad := splitLayers(grad)
	blas32.Gemm(blas.Trans, blas.NoTrans, 1.0/mlpBatch, dh, x, 0, firstGrad)
	blas32.Gemm(blas.Trans, blas.NoTrans, 1.0/mlpBatch, z, h, 0, secondGrad)
	return loss
}

// differentiateCrossEntropy returns the loss, and replaces the logits by its gradient.
func differentiateCrossEntropy(logits []float32, label int) (loss float64) {
	largest := slices.Max(logits)
	var sum float32
	for i, v := range logits {
		logits[i] = float32(math.Exp(float64(v - largest)))
		sum += logits[i]
	}
	for i := range logits {
		logits[i] /= sum
	}
	loss = -math.Log(float64(logits[label]))
	logits[label]--
	return loss
}

// trainMLP trains with AdamW and a cosine schedule, and returns the loss on new samples. All calls draw the same samples.
func trainMLP(t *testing.T, shards int, narrowing allreduce.Narrowing) float64 {
	m := newMLP()
	narrowing.Len = len(m.weights)
	terms := allreduce.Terms{Total: shards, Narrowing: narrowing, Kernels: FixedKernels()}
	for shard := range shards {
		terms.Shards = append(terms.Shards, shard)
		terms.Vectors = append(terms.Vectors, make([]float32, len(m.weights)))
	}

	group := inproc.New(1)[0]
	sum := make([]float32, len(m.weights))
	moments := make([][2]float64, len(m.weights))
	for step := range mlpSteps {
		for _, grad := range terms.Vectors {
			m.computeShard(mlpBatch/shards, grad)
		}
		if err := allreduce.SumShards(t.Context(), group, terms, sum); err != nil {
			t.Fatal(err)
		}

		lr := 0.01 * (1 + math.Cos(math.Pi*float64(step)/mlpSteps)) / 2
		corrections := [2]float64{1 - math.Pow(0.9, float64(step+1)), 1 - math.Pow(0.999, float64(step+1))}
		for i, g := range sum {
			moments[i] = [2]float64{0.9*moments[i][0] + 0.1*float64(g), 0.999*moments[i][1] + 0.001*float64(g*g)}
			direction := moments[i][0] / corrections[0] / (math.Sqrt(moments[i][1]/corrections[1]) + 1e-8)
			m.weights[i] -= float32(lr * (direction + 0.01*float64(m.weights[i])))
		}
	}
	return m.computeShard(20_000, sum)
}

// TestSmallTermsSurviveRounding in allreduce is the quick test of this.
func TestNarrowSumsKeepTheLossOfManyClasses(t *testing.T) {
	testenv.Long(t)
	exact := trainMLP(t, 1, allreduce.Narrowing{})
	for _, shards := range []int{64, 256} {
		for bits, tolerance := range map[int]float64{16: 0.01, 8: 0.01, 6: 0.03} {
			t.Run(fmt.Sprintf("%d shards in %d bits", shards, bits), func(t *testing.T) {
				got := trainMLP(t, shards, allreduce.Narrowing{Bits: bits})
				t.Logf("the loss is %.4f, and %.4f in 32 bits", got, exact)
				if got > exact*(1+tolerance) {
					t.Errorf("it is more than %g %% higher", 100*tolerance)
				}
			})
		}
	}
}
