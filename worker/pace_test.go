package worker

import (
	"errors"
	"maps"
	"sync"
	"testing"

	"mp/metrics"
	"mp/test/testjob"
)

// trainingScores collects the reported loss and accuracies, by kind of event and update.
type trainingScores struct {
	mu  sync.Mutex
	all map[[2]any][3]float64
}

func (s *trainingScores) Emit(e metrics.Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if x := e.Step; x != nil {
		s.all[[2]any{e.Kind, x.Update}] = [3]float64{float64(x.Loss), x.Top1, x.Top5}
	}
	if x := e.Epoch; x != nil {
		s.all[[2]any{e.Kind, x.Update}] = [3]float64{float64(x.Loss), x.Top1, x.Top5}
	}
}

// The means of a report and of an epoch cover all their steps, also those from before this worker had the state.
func TestScoresDoNotDependOnTheReporter(t *testing.T) {
	t.Parallel()
	packs, spec := testjob.Images(t), testjob.Cheap(t)
	spec.Epochs, spec.PrintFreq = 1, 4
	scores := func(run func(*testCluster)) map[[2]any][3]float64 {
		c, sink := newTestCluster(t, spec, packs), &trainingScores{all: map[[2]any][3]float64{}}
		c.sink = sink
		run(c)
		c.join()
		c.outcome()
		return sink.all
	}
	want := scores(func(c *testCluster) { c.add(nil) })
	if len(want) != 3 {
		t.Fatalf("an undisturbed run reported %v, want two steps and an epoch", want)
	}
	dir, stopped := t.TempDir(), spec
	stopped.PrintFreq = 2
	if _, err := runJob(t, stopped, dir, packs, 2); !errors.Is(err, ErrStopped) {
		t.Fatal(err)
	}
	spec.Resume = dir
	if got := scores(func(c *testCluster) { c.add(nil) }); !maps.Equal(got, want) {
		t.Errorf("a resumed run reported %v, want %v", got, want)
	}
}
