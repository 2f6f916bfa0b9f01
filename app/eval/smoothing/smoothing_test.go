package smoothing_test

import (
	"math"
	"testing"

	torch "github.com/wangkuiyi/gotorch"

	"mp/app/eval/smoothing"
	"mp/ops"
)

// The bounds are scipy.stats.beta.ppf(alpha, successes, trials - successes + 1).
func TestLowerConfidenceBoundMatchesSciPy(t *testing.T) {
	for _, c := range []struct {
		successes, trials int
		alpha, want       float64
	}{
		{1, 10, 0.001, 0.000100045028520679},
		{7, 10, 0.05, 0.393375783894588},
		{51, 100, 0.001, 0.354150198657804},
		{99, 100, 0.001, 0.911373111296042},
		{100, 100, 0.001, 0.933254300796991},
		{900, 1000, 0.001, 0.867464018025748},
		{999, 1000, 0.05, 0.9952650064245},
		{1000, 1000, 0.001, 0.993116048420934},
		{60000, 100000, 0.001, 0.595201047294585},
		{99990, 100000, 0.001, 0.999758677343591},
		{100000, 100000, 0.001, 0.999930924833009},
	} {
		if got := smoothing.LowerConfidenceBound(c.successes, c.trials, c.alpha); math.Abs(got-c.want) > 1e-9 {
			t.Errorf("%d of %d, alpha %g: got %.12f, want %.12f", c.successes, c.trials, c.alpha, got, c.want)
		}
	}
}

// thresholdNetwork predicts class 1 if the mean of the first channel exceeds limit, so the distance
// to its decision boundary is known.
type thresholdNetwork struct{ limit float64 }

func (n thresholdNetwork) Logits(s *ops.Scope, x torch.Tensor) torch.Tensor {
	mean := s.Reshape(s.Mean(s.Narrow(x, 1, 0, 1), 1, 2, 3), x.Shape()[0], 1)
	limit := s.Scale(mean, 0)
	return s.Concat(1, s.Add(limit, ops.From(s, []float32{float32(n.limit)}, 1, 1)), mean)
}

// For a linear network, the true radius is the distance to the decision boundary. The certified
// radius must approach it from below.
func TestRadiusOfALinearNetwork(t *testing.T) {
	d, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	const size, value = 8, .5
	c := smoothing.DefaultConfig()
	c.Sigma, c.EstimationSamples = .5, 4000
	for _, distance := range []float64{.6, .3, -.6, 0} { // l2 distance to the boundary
		err := d.Do(t.Context(), func(s *ops.Scope) error {
			pixels := make([]float32, 3*size*size)
			for i := range pixels {
				pixels[i] = value
			}
			image := ops.From(s, pixels, 1, 3, size, size)
			// An l2 distance d changes the mean of size x size values by d / size.
			got, err := c.Certify(s, thresholdNetwork{value - distance/size}, image, 5)
			if err != nil {
				return err
			}
			again, err := c.Certify(s, thresholdNetwork{value - distance/size}, image, 5)
			if err != nil {
				return err
			}
			want := 1
			switch {
			case distance == 0:
				want = smoothing.Abstain
			case distance < 0:
				want = 0
			}
			badRadius := got.Radius > math.Abs(distance) || got.Radius < math.Abs(distance)-.1
			if got != again || got.Class != want || badRadius {
				t.Errorf("distance %.1f: got %+v, then %+v; want class %d and a radius just below the distance", distance, got, again, want)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestValidateRejectsInvalidSettings(t *testing.T) {
	good := smoothing.DefaultConfig()
	good.Sigma = .25
	if err := good.Validate(); err != nil {
		t.Error(err)
	}
	if got := good.MaxRadius(); math.Abs(got-0.6158157) > 1e-6 {
		t.Errorf("MaxRadius = %.6f, want 0.6158157", got)
	}
	for _, change := range []func(*smoothing.Config){
		func(c *smoothing.Config) { c.Sigma = 0 },
		func(c *smoothing.Config) { c.Sigma = math.NaN() },
		func(c *smoothing.Config) { c.SelectionSamples = 0 },
		func(c *smoothing.Config) { c.EstimationSamples = 0 },
		func(c *smoothing.Config) { c.Alpha = 1 },
		func(c *smoothing.Config) { c.Batch = 0 },
	} {
		bad := good
		change(&bad)
		if bad.Validate() == nil {
			t.Errorf("Validate accepted %+v", bad)
		}
	}
}
