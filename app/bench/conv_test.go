package bench

import (
	"context"
	"testing"

	"mp/ops"
	"mp/run/job"
)

func TestPairRowUsesMedians(t *testing.T) {
	got := pairRow("name", "ms", 1e3, []float64{2, 30, 4}, "PyTorch", []float64{1, 10, 4})
	want := Row{Name: "name", Value: 4000, Unit: "ms", Ratio: 2, Baseline: "PyTorch 4000"}
	if got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestBenchConvMeasuresPairs(t *testing.T) {
	o := ConvOptions{Batch: 1, Repetitions: 2, Threads: 1, Layout: LayoutChannelsLast, Precision: job.FP32}
	for _, l := range simpleNetConvolutions()[:2] {
		rounds, err := measureLayer(context.Background(), o, l)
		if err != nil {
			t.Fatal(err)
		}
		if len(rounds) != o.Repetitions {
			t.Errorf("%v: got %d rounds, want %d", l, len(rounds), o.Repetitions)
		}
		// Lower bound: the input, the output and their gradients. The image has no gradient.
		least := 4 * (l.in*l.size*l.size + 2*l.out*l.outputSize()*l.outputSize())
		if !l.first {
			least += 4 * l.in * l.size * l.size
		}
		for _, round := range rounds {
			for side, m := range round {
				if m.seconds <= 0 || m.bytes < least {
					t.Errorf("%v, side %d: got %+v, want a positive time and at least %d bytes", l, side, m, least)
				}
			}
		}
	}
}

func TestBenchConvChildMeasuresSteps(t *testing.T) {
	got := measureInProcess(t, withImages(t, stepSpec{Model: job.ModelSimpleNet, Mode: ModeChannelsLast, Batch: 1, Size: 128, Threads: 1, CUDA: ops.CPU, OwnConv: true}))
	rssGrew := got.IdleRSS > 0 && got.PeakRSS > got.IdleRSS
	if len(got.Seconds) == 0 || got.Tensors <= 0 || !rssGrew {
		t.Errorf("got %+v, want step timings and a peak RSS above the initial one", got)
	}
}
