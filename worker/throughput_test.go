package worker

import (
	"errors"
	"maps"
	"math"
	"sync"
	"testing"
	"time"

	"mp/run/job"
	"mp/run/metrics"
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

// The logged means cover all their steps, including those from before this worker had the state.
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

func TestEpochTimeCoversStepsBeforeAResume(t *testing.T) {
	t.Parallel()
	packs, spec, dir := testjob.Images(t), testjob.Cheap(t), t.TempDir()
	spec.Epochs, spec.PrintFreq = 2, 2
	if _, err := runJob(t, spec, dir, packs, 2); !errors.Is(err, ErrStopped) {
		t.Fatal(err)
	}
	spec.Resume = dir
	_, sink := runRecorded(t, spec, packs)
	epochs := historyOf(sink).Epochs()
	if len(epochs) != 2 {
		t.Fatalf("got %d epochs, want 2", len(epochs))
	}
	for _, e := range epochs {
		if got, want := math.Round(e.Seconds*e.ImagesPerSecond), float64(packs[0].Len()); got != want {
			t.Errorf("the time of epoch %d covers %v images, want %v", e.Epoch, got, want)
		}
	}
}

func TestETACountsLargerImagesAndLaterAttacks(t *testing.T) {
	for _, c := range []struct {
		sizes      string
		spec       job.Spec
		done, want int // updates before the five timed ones, which take a second each; ETA in seconds
	}{
		{"64", job.Spec{Epochs: 3}, 0, 25},
		{"64:0-1,96:2-", job.Spec{Epochs: 4}, 0, 15 + 45},
		{"32:0-0,64:1-", job.Spec{Epochs: 3}, 10, 15},
		{"64", job.Spec{Epochs: 2, Adversarial: job.AdversarialPGD, AdvSteps: 3, AdvStart: 1}, 0, 5 + 30},
		{"64", job.Spec{Epochs: 2, Adversarial: job.AdversarialPGD, AdvSteps: 3}, 0, 15},
		{"64", job.Spec{Epochs: 1}, 5, 0},
	} {
		sizes, err := job.ParseSizes(c.sizes)
		if err != nil {
			t.Fatal(err)
		}
		start := time.Unix(0, 0)
		end := start.Add(5 * time.Second)
		m := metrics.NewMeter(c.done, remainingWork(c.spec, sizes, 10), start)
		for range 5 {
			m.Update(1, end)
		}
		if got := m.ETA(end).Round(time.Millisecond); got != time.Duration(c.want)*time.Second {
			t.Errorf("%s, attacks from epoch %d, after %d updates: ETA %v, want %d s", c.sizes, c.spec.AdvStart, c.done+5, got, c.want)
		}
	}
}
