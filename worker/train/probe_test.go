package train

import (
	"math"
	"math/rand/v2"
	"testing"

	"mp/job"
	"mp/ops"
)

// At the minimum the gradient, computed here in float64 from the definition, is zero.
func TestLogisticRegressionFindsTheMinimum(t *testing.T) {
	const n, d, k = 40, 6, 3
	random := rand.New(rand.NewPCG(1, 2))
	x, targets, weights := make([]float32, n*d), make([]float32, n*k), make([]float32, n)
	mean, spread := make([]float64, d), 0.0
	for i := range n {
		targets[i*k+i%k], weights[i] = 1, float32(1+i%2)/(1.5*n)
		for j := range d {
			x[i*d+j] = float32(50 + 7*random.NormFloat64() + 6*float64(i%k*(j%2)))
			mean[j] += float64(x[i*d+j]) / n
		}
	}
	for i, v := range x {
		spread += math.Pow(float64(v)-mean[i%d], 2) / n
	}
	device, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer device.Close()
	var w, probabilities []float32
	err = device.Do(t.Context(), func(s *ops.Scope) error {
		p := regression{ops.From(s, x, n, d), ops.From(s, targets, n, k), ops.From(s, weights, n, 1), true}
		weight, bias := logisticRegression(s, p, func() {})
		w, probabilities = ops.Values[float32](s, weight), ops.Values[float32](s, s.Softmax(s.Linear(p.x, weight, bias), 1))
		return s.Err()
	})
	if err != nil {
		t.Fatal(err)
	}
	for class := range k {
		for j := range d {
			gradient := probePenalty / n * spread * float64(w[class*d+j])
			for i := range n {
				gradient += float64(weights[i]*(probabilities[i*k+class]-targets[i*k+class])) * (float64(x[i*d+j]) - mean[j])
			}
			if !(math.Abs(gradient) < 1e-3) {
				t.Errorf("weight %d, %d is %g with gradient %g", class, j, w[class*d+j], gradient)
			}
		}
	}
}

func TestFewValidationImagesSelectByLoss(t *testing.T) {
	r := &Replica{Best: Best{Score: Score{Top1: 80}, Epoch: 2}, Epochs: []LedgerEntry{{ValLoss: 1}, {Epoch: 1, ValLoss: 1.08}, {Epoch: 2}}}
	r.Spec.Recipe, r.At.Validated = job.RecipeFinetune, 2
	for score, want := range map[Score]bool{
		{Images: 25, Top1: 60, Loss: 1.09}: true, {Images: 25, Top1: 100, Loss: 1.11}: false, {Images: 25, Top1: 100, Loss: math.NaN()}: false,
		{Images: 5000, Top1: 81, Loss: 2}: true, {Images: 5000, Top1: 79, Loss: 0.5}: false,
	} {
		if got := r.better(score, Tally{}); got != want {
			t.Errorf("%+v is better: %v, want %v", score, got, want)
		}
	}
}
