package metrics

import "time"

// GoodputTracker computes a run's goodput from its events, which must be added in order. It excludes
// validation, and the downtime before a Start event unless a fault caused it.
type GoodputTracker struct {
	goodput Goodput
	workers int          // in the current view
	last    time.Time    // time of the latest step, epoch, validation or resume
	faulted bool         // a fault has occurred since last
	updates UpdateOffset // keeps counting updates when a new batch size renumbers them
}

// Add records the progress, fault or recovery that e reports.
func (a *GoodputTracker) Add(e Event) {
	switch {
	case e.Step != nil:
		a.recordProgress(e.Step.Update, e.Time)
	case e.Epoch != nil:
		a.recordProgress(e.Epoch.Update, e.Time)
	case e.Validation != nil:
		a.goodput.ExcludeTime(time.Duration(e.Validation.Seconds * float64(time.Second)))
		a.last = e.Time
	case e.View != nil:
		a.recordView(*e.View)
	case e.Message != nil && e.Message.Topic == "size": // the image size has changed
		a.goodput.StartPhase(e.Time) // measure the step time again
	case e.Start != nil:
		a.Resume(e.Time)
		before := a.updates.Total(0)
		if a.updates.Add(e); a.updates.Total(0) != before { // a new batch size changes the step time
			a.goodput.StartPhase(e.Time)
		}
	}
}

// Resume records that the run resumed at the given time. The downtime is excluded unless a fault
// caused it.
func (a *GoodputTracker) Resume(at time.Time) {
	if a.faulted || a.last.IsZero() || !at.After(a.last) {
		return
	}
	a.goodput.ExcludeTime(at.Sub(a.last))
	a.goodput.Disturb() // the next steps do not count towards the undisturbed step time
	a.last = at
}

func (a *GoodputTracker) recordProgress(update int, at time.Time) {
	a.goodput.Step(a.updates.Total(update), max(a.workers, 1), at)
	a.last, a.faulted = at, false
}

// recordView updates the worker count, and records the view as a recovery, a fault or a planned
// change.
func (a *GoodputTracker) recordView(v View) {
	if len(v.Members) > 0 {
		a.workers = len(v.Members)
	}
	switch {
	case v.RecoverSeconds > 0: // the view has committed its first update after a fault
		a.goodput.Recovered(time.Duration(v.RecoverSeconds * float64(time.Second)))
	case v.Warning: // a fault caused the view change
		a.goodput.Fault(time.Duration(v.DetectSeconds * float64(time.Second)))
		a.faulted = true
	default:
		a.goodput.Disturb()
	}
}

// Report returns the goodput up to the latest event. StepSeconds is 0 if there were too few
// undisturbed steps to measure.
func (a *GoodputTracker) Report() GoodputReport { return a.goodput.Report(a.last) }
