package worker

import (
	"slices"
	"strings"
	"sync"
	"testing"

	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
	"mp/test/testenv"
	"mp/test/testjob"
)

// warningSink collects the warnings in validation events, and the log messages that announce them.
type warningSink struct {
	mu                 sync.Mutex
	warnings, messages []string
}

func (w *warningSink) Emit(e metrics.Event) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if e.Validation != nil {
		w.warnings = append(w.warnings, e.Validation.Warnings...)
	}
	if e.Message != nil && e.Message.Topic == metrics.TopicDiagnostics {
		w.messages = append(w.messages, e.Message.Text)
	}
}

// A model whose convolutions are zero has no input gradient and predicts one class. One worker and
// two report the same warnings.
func TestDiagnosticsAreSummedOverWorkers(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	p := testjob.Images(t)
	for strategy, attacked := range map[string]string{job.AdversarialPGD: "39 of 39", job.AdversarialFree: "117 of 117"} {
		s := testjob.Adversarial(t, testjob.Cheap(t), strategy)
		s.Epochs, s.AdvWatchImages = 2, 6
		dead, err := newStandaloneWorker(t, s, t.TempDir(), p, discardSink{}).engine.replica.Snapshot()
		if err != nil {
			t.Fatal(err)
		}
		for _, x := range dead.State.Model {
			if len(x.Shape) == 4 {
				clear(x.Data)
			}
		}
		if s.Init, err = checkpoint.Write(t.TempDir(), "dead", &checkpoint.State{Model: dead.State.Model, Meta: dead.State.Meta}); err != nil {
			t.Fatal(err)
		}
		var alone, together warningSink
		got, err := newStandaloneWorker(t, s, t.TempDir(), p, &alone).Run(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		want := []string{
			"training attack: zero gradients: the input gradient of " + attacked,
			"held-out images: zero gradients",
			"constant predictions: the network predicts one class",
		}
		if strategy == job.AdversarialPGD {
			want = append(want, "eps out of reach: steps times step size is only 75 %")
		}
		for _, text := range want {
			if n, m := strings.Count(strings.Join(alone.warnings, "\n"), text), strings.Count(strings.Join(alone.messages, "\n"), text); n != 2 || m != 1 {
				t.Errorf("%s: %q is in %d validations and %d messages, want 2 and 1: %q", strategy, text, n, m, alone.warnings)
			}
		}
		c := newTestCluster(t, s, p)
		c.sink = &together
		c.add(nil)
		c.add(nil)
		c.join()
		c.checkResult(got)
		if !slices.Equal(together.warnings, alone.warnings) {
			t.Errorf("%s: two workers warn %q, one %q", strategy, together.warnings, alone.warnings)
		}
	}
}

func TestHealthyTrainingAttacksHaveNoWarnings(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for _, strategy := range testjob.Strategies() {
		s := testjob.Adversarial(t, testjob.Cheap(t), strategy)
		if s.Epochs = 1; s.AdvSteps == 3 && strategy != job.AdversarialFree {
			s.AdvSteps = 4
		}
		var sink warningSink
		if _, err := newStandaloneWorker(t, s, t.TempDir(), testjob.Images(t), &sink).Run(t.Context()); err != nil {
			t.Fatal(err)
		}
		for _, w := range sink.warnings {
			if !strings.Contains(w, "constant predictions") { // plausible after only six updates
				t.Errorf("%s warns %q", strategy, w)
			}
		}
	}
}
