package metrics

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// simulatedRun feeds events to an GoodputTracker on a simulated clock.
type simulatedRun struct {
	GoodputTracker
	at     time.Time
	update int
}

func (l *simulatedRun) emit(e Event) {
	e.Time = l.at
	l.Add(e)
}

// steps runs n updates of the given duration and logs every second one.
func (l *simulatedRun) steps(n int, each time.Duration) {
	for i := range n {
		l.at, l.update = l.at.Add(each), l.update+1
		if i%2 == 1 {
			l.emit(Event{Kind: KindStep, Step: &Step{Update: l.update}})
		}
	}
}

func membersOf(n int) []ViewMember { return make([]ViewMember, n) }

func TestGoodputTrackerWithFaultAndResize(t *testing.T) {
	l := simulatedRun{at: time.Unix(1000, 0)}
	l.emit(Event{Kind: KindView, View: &View{Number: 1, Members: membersOf(2), Reason: "the first"}})
	l.steps(42, time.Second) // measurement starts at the first logged step, so 40 count
	l.emit(Event{Kind: KindView, View: &View{Number: 2, Members: membersOf(2), Warning: true, DetectSeconds: 0.1}})
	l.at = l.at.Add(4 * time.Second)
	l.steps(20, time.Second)
	l.emit(Event{Kind: KindView, View: &View{Number: 2, RecoverSeconds: 3.9, Warning: true}})
	l.at = l.at.Add(30 * time.Second)
	l.emit(Event{Kind: KindValidation, Validation: &Validation{Seconds: 30}})
	l.emit(Event{Kind: KindMessage, Message: &Message{Topic: "size"}})
	l.steps(40, 3*time.Second)
	got := l.Report()
	hasSteps := got.CommittedSteps == 100 && got.WallSeconds == 40+4+20+120 && got.StepSeconds == 3
	hasFault := got.Faults == 1 && got.RecoverMedian == 3.9 && got.DetectMedian == 0.1
	if !hasSteps || !hasFault {
		t.Errorf("got %+v, want 100 steps in 184 s, the last of 3 s each, and a fault", got)
	}
	if want := 180.0 / 184; math.Abs(got.Fraction-want) > 1e-9 {
		t.Errorf("got goodput %g, want %g: 4 s are lost, and larger images cost no goodput", got.Fraction, want)
	}
	if text := goodputSummary(got); text != "goodput      97.8%, 1 fault survived, next step after 3.9s" {
		t.Errorf("got summary %q", text)
	}
}

// Downtime reduces goodput only if a fault caused it.
func TestGoodputTrackerAfterResume(t *testing.T) {
	for _, c := range []struct {
		fault bool
		wall  float64
	}{{false, 60}, {true, 60 + 3600}} {
		l := simulatedRun{at: time.Unix(1000, 0)}
		l.steps(32, time.Second)
		if c.fault {
			l.emit(Event{Kind: KindView, View: &View{Number: 2, Members: []ViewMember{}, Warning: true}})
		}
		l.at = l.at.Add(time.Hour)
		l.emit(Event{Kind: KindStart, Start: &Start{}})
		l.steps(30, time.Second)
		if got := l.Report(); got.WallSeconds != c.wall || got.CommittedSteps != 60 {
			t.Errorf("after a fault %v: got %+v, want 60 steps in %g s", c.fault, got, c.wall)
		}
	}
}

// A run that is too short to measure reports no goodput.
func TestGoodputTrackerShortRun(t *testing.T) {
	l := simulatedRun{at: time.Unix(1000, 0)}
	l.steps(2, time.Second) // one report: nothing to measure between
	l.emit(Event{Kind: KindView, View: &View{Number: 2, Members: membersOf(1), Warning: true}})
	if text := goodputSummary(l.Report()); text != "faults       1 fault survived" {
		t.Errorf("got summary %q", text)
	}
	if text := goodputSummary(GoodputReport{}); text != "faults       none" {
		t.Errorf("empty report: got summary %q", text)
	}
	l.steps(40, time.Second)
	before := l.Report().Fraction
	l.emit(Event{Kind: KindMessage, Message: &Message{Topic: "size"}})
	l.steps(2, 10*time.Second) // too few to measure the new step time
	if after := l.Report().Fraction; after != before {
		t.Errorf("an unmeasured phase changed the goodput from %g to %g", before, after)
	}
}

func TestGoodputTracker(t *testing.T) {
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	var a GoodputTracker
	if r := a.Report(); r != (GoodputReport{}) {
		t.Errorf("before anything: got %+v", r)
	}
	add := func(after float64, e Event) {
		at = at.Add(time.Duration(after * float64(time.Second)))
		e.Time = at
		a.Add(e)
	}
	step := func(after float64, update int) { add(after, Event{Kind: KindStep, Step: &Step{Update: update}}) }
	view := func(after float64, v View) { add(after, Event{Kind: KindView, View: &v}) }
	view(0, View{Number: 1, Members: make([]ViewMember, 2)})
	add(0, Event{Kind: KindStart, Start: &Start{}})
	for update := 10; update <= 100; update += 10 {
		step(1, update) // a tenth of a second each
	}
	add(7, Event{Kind: KindValidation, Validation: &Validation{Seconds: 7}})
	if r := a.Report(); r.CommittedSteps != 90 || math.Abs(r.WallSeconds-9) > 1e-6 || r.Fraction < .999 {
		t.Errorf("undisturbed: got %+v, want goodput 1 over 9 s", r)
	}
	view(2, View{Number: 2, Members: make([]ViewMember, 1), Warning: true, DetectSeconds: 1})
	view(1, View{Number: 2, Update: 100, RecoverSeconds: 1})
	step(0, 110)
	r := a.Report()
	if r.Faults != 1 || r.DetectMedian != 1 || r.RecoverMedian != 1 || math.Abs(r.Fraction-10./12) > .01 {
		t.Errorf("after a fault: got %+v, want 1 fault and goodput 10/12", r)
	}
	add(3600, Event{Kind: KindStart, Start: &Start{Update: 110}})
	step(1, 120)
	if again := a.Report(); math.Abs(again.WallSeconds-r.WallSeconds-1) > 1e-6 {
		t.Errorf("after planned downtime: got %g s, want 1 s more than %g s", again.WallSeconds, r.WallSeconds)
	}
}

func TestGoodputIsFullWhenOptionsChangeStepTime(t *testing.T) {
	for name, c := range map[string]struct {
		job, resumedJob string
		firstSteps      int // in epoch 1; later steps take three times as long
	}{
		"attack starts":             {`{"adv-start":1}`, "", 60},
		"AWP starts":                {`{"adv-awp-start":1}`, "", 60},
		"first phase is unmeasured": {`{"adv-start":1}`, "", 2},
		"resumed with an attack":    {`{"adversarial":"none"}`, `{"adversarial":"pgd"}`, 60},
		"resumed with more steps":   {`{"adv-steps":1}`, `{"adv-steps":7}`, 60},
		"resumed at a larger size":  {`{"image-size":"64"}`, `{"image-size":"96"}`, 60},
	} {
		t.Run(name, func(t *testing.T) {
			l := simulatedRun{at: time.Unix(1000, 0)}
			l.emit(Event{Kind: KindStart, Start: &Start{Job: []byte(c.job)}})
			l.emit(Event{Kind: KindStep, Step: &Step{}})
			l.emit(Event{Kind: KindView, View: &View{Number: 1, Members: membersOf(2)}})
			l.steps(c.firstSteps, time.Second)
			l.emit(Event{Kind: KindEpoch, Epoch: &Epoch{Epoch: 1, Update: l.update}})
			if c.resumedJob != "" {
				l.emit(Event{Kind: KindStart, Start: &Start{Update: l.update, Job: []byte(c.resumedJob)}})
			}
			l.steps(40, 3*time.Second)
			if got := l.Report(); got.UsefulSeconds != got.WallSeconds || got.StepSeconds != 3 {
				t.Errorf("got %+v, want no lost time and steps of 3 s", got)
			}
		})
	}
}

// A coordinator requests a report after every event.
func TestGoodputReportDoesNotCopyTheStepTimes(t *testing.T) {
	l := simulatedRun{at: time.Unix(1000, 0)}
	l.steps(4*windowSize, time.Second)

	if got := testing.AllocsPerRun(10, func() { l.Report() }); got != 0 {
		t.Errorf("got %v allocations, want 0", got)
	}
}

func TestWindowHasQuantilesOfItsLastValues(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var w window
	var all []float64
	for i := range 3 * windowSize {
		v := float64(random.IntN(100) + i/50) // with ties, and a trend that exposes stale values
		w.add(v)
		all = append(all, v)
		if i%499 != 0 {
			continue
		}

		last := slices.Sorted(slices.Values(all[max(0, len(all)-windowSize):]))
		if got, want := w.quantile(0.5), last[(len(last)-1)/2]; got != want {
			t.Fatalf("after %d values: got the median %v, want %v", i+1, got, want)
		}
	}
}
