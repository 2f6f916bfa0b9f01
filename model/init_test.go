package model

import (
	"encoding/json"
	"math"
	"os/exec"
	"strings"
	"testing"

	"mp/test/testenv"
)

// moments returns the mean, the standard deviation and the largest absolute value of v.
func moments(v []float32) (mean, std, bound float64) {
	for _, x := range v {
		mean += float64(x) / float64(len(v))
	}
	for _, x := range v {
		std += (float64(x) - mean) * (float64(x) - mean) / float64(len(v))
		bound = max(bound, math.Abs(float64(x)))
	}
	return mean, math.Sqrt(std), bound
}

func TestInitializersFollowPyTorchFormulas(t *testing.T) {
	const n = 200000
	for _, c := range []struct {
		name       string
		init       initializer
		std, bound float64 // bound of the absolute value; 0: unbounded
	}{
		{"kaiming uniform, fan in 147", kaimingUniform(147), 1 / math.Sqrt(3*147), 1 / math.Sqrt(147)},
		{"kaiming normal, fan out 576", kaimingNormal(576), math.Sqrt(2. / 576), 0},
		{"truncated normal 0.02", truncNormal(0.02), 0.02, 0},
		{"truncated normal 1", truncNormal(1), 0.87963, 2},    // std of a standard normal truncated at 2
		{"truncated normal 100", truncNormal(100), 1.1547, 2}, // nearly uniform
	} {
		v := make([]float32, n)
		c.init(newRandomStream(7, c.name), v)
		mean, std, bound := moments(v)
		if math.Abs(mean) > 4*c.std/math.Sqrt(n) {
			t.Errorf("%s: mean %g, want 0 within 4 standard errors", c.name, mean)
		}
		if math.Abs(std/c.std-1) > 0.01 {
			t.Errorf("%s: standard deviation %g, want %g", c.name, std, c.std)
		}
		if c.bound > 0 && (bound > c.bound*1.000001 || bound < c.bound*0.995) {
			t.Errorf("%s: largest value %g, want nearly %g", c.name, bound, c.bound)
		}
		if c.bound == 0 && (bound < 4*c.std || bound > 6.5*c.std) {
			t.Errorf("%s: largest of %d values is %g standard deviations, want 4 to 6.5", c.name, n, bound/c.std)
		}
		var fourth float64 // the kurtosis is 3 for a normal and 1.8 for a uniform distribution
		for _, x := range v {
			fourth += math.Pow(float64(x)/std, 4) / n
		}
		if want := map[bool]float64{true: 3, false: 1.8}[strings.Contains(c.name, "normal")]; c.bound == 0 || want < 2 {
			if math.Abs(fourth-want) > 0.1 {
				t.Errorf("%s: kurtosis %g, want %g", c.name, fourth, want)
			}
		}
	}
}

func TestInitialValuesDependOnlyOnSeedAndName(t *testing.T) {
	draw := func(seed uint64, name string) float64 { return newRandomStream(seed, name).uniform() }
	if draw(1, "fc.weight") != draw(1, "fc.weight") {
		t.Error("the same seed and name give different values")
	}
	seen := map[float64]bool{}
	for seed := range uint64(20) {
		for _, name := range []string{"fc.weight", "fc.bias", "features.0.weight", "features.0.bias"} {
			seen[draw(seed, name)] = true
		}
	}
	if len(seen) != 80 {
		t.Errorf("80 streams start with %d different values", len(seen))
	}
	// Every seeded run depends on these values, so changing them changes all results.
	if got, want := draw(0, "fc.weight"), -0.4515411106; math.Abs(got-want) > 1e-9 {
		t.Errorf("first number of (0, fc.weight) is %.10f, want %.10f", got, want)
	}
}

// torchDefaults prints the mean, standard deviation and largest value of PyTorch's initialisations.
const torchDefaults = `
import json, math, torch, torch.nn as nn
torch.manual_seed(0)
def figures(t): return [t.mean().item(), t.std().item(), t.abs().max().item()]
c, l = nn.Conv2d(64, 512, 3), nn.Linear(512, 1000)
k, p = torch.empty(128, 64, 3, 3), torch.empty(192, 1024)
nn.init.kaiming_normal_(k, mode="fan_out", nonlinearity="relu")
nn.init.trunc_normal_(p, std=.02)
print(json.dumps({"conv.weight": figures(c.weight), "conv.bias": figures(c.bias), "linear.weight": figures(l.weight),
  "linear.bias": figures(l.bias), "kaiming": figures(k), "positions": figures(p)}))`

func TestInitialValuesMatchPyTorchStatistics(t *testing.T) {
	python := testenv.Python(t)
	out, err := exec.Command(python, "-c", torchDefaults).Output()
	if err != nil {
		t.Fatal(err)
	}
	var theirs map[string][3]float64
	if err := json.Unmarshal(out, &theirs); err != nil {
		t.Fatalf("%v in %s", err, out)
	}
	b := &builder{summary: &summaryRecorder{}}
	b.conv("conv", conv2d{In: 64, Out: 512, Kernel: 3})
	b.linear("linear", 512, 1000)
	b.weight("kaiming", kaimingNormal(128*3*3), 128, 64, 3, 3)
	b.weight("positions", truncNormal(.02), 192, 1024)
	for _, p := range b.params {
		v := p.initialValues(3)
		mean, std, bound := moments(v)
		want := theirs[p.Name]
		stdErr := want[1] / math.Sqrt(float64(len(v))) // of the mean
		meanDiffers := math.Abs(mean-want[0]) > 6*stdErr
		stdDiffers := math.Abs(std/want[1]-1) > 4/math.Sqrt(float64(len(v)))
		if meanDiffers || stdDiffers || math.Abs(bound/want[2]-1) > 0.2 {
			t.Errorf("%s: got mean %.4g, std %.4g, largest value %.4g, want %.4g", p.Name, mean, std, bound, want)
		}
	}
}
