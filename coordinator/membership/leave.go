package membership

import (
	"fmt"
	"slices"
)

// description returns the phrase that follows a worker's name in the event about its departure, or
// "" for an unknown cause.
func (c Cause) description() string {
	switch c {
	case Vanished:
		return "vanished"
	case Failed:
		return "failed"
	case Silent:
		return "timed out"
	case Stuck:
		return "is stuck"
	case Accused:
		return "repeatedly broke the ring"
	case Absent:
		return "did not reconnect"
	case Drained:
		return "was drained"
	case Expelled:
		return "was removed"
	case Finished:
		return "finished"
	}
	return ""
}

// advice returns what the user can do about a fault of w, or "".
func (c Cause) advice(w *Worker) string {
	switch c {
	case Vanished:
		return "check its last output and the kernel log on host " + w.Hello.Host + " (out of memory? killed?)"
	case Failed:
		return "check its output on host " + w.Hello.Host
	case Silent:
		return "check whether host " + w.Hello.Host + " is down, overloaded or unreachable, or the process is stopped"
	case Stuck:
		return "dump the stacks of process " + fmt.Sprint(w.Hello.PID) + " on host " + w.Hello.Host + " with kill -QUIT, which also ends it"
	case Accused:
		return "check the network and memory of host " + w.Hello.Host
	case Absent:
		return "check whether host " + w.Hello.Host + " can reach the coordinators"
	}
	return ""
}

// applyLeave removes a worker from the cluster, and records a fault as the failure of its view,
// which becomes the reason of the next one. The result has the refusal, the message that ends its
// session.
func (a *applier) applyLeave(l *Leave) Result {
	i, ok := a.findWorker(l.Worker)
	if !ok {
		return failf("remove worker %d: %w", l.Worker, ErrUnknown)
	}
	if l.Cause.description() == "" {
		return failf("remove worker %d for cause %q: %w", l.Worker, l.Cause, ErrCommand)
	}

	w := a.Workers[i]
	current := a.findView(func(v *View) bool { return v.findMember(w.ID) != nil })
	j := a.activeJob(l.Job)
	view := a.LatestView(l.Job)
	if current != nil {
		j = a.activeJob(current.View.Job)
		view = &current.View
	}
	// Below concurrentLevel only one job runs at a time.
	if a.Level < concurrentLevel {
		j = a.Running()
	}

	e := Event{
		Topic: TopicLeave, Worker: w.ID, Text: w.displayName() + " " + l.Cause.description(), View: view.Number,
		DetectSeconds: finiteOrZero(l.DetectSeconds), Warning: l.Cause.IsFault() || l.Unsaved,
	}
	affectsJob := current != nil || l.Unsaved
	if j != nil && affectsJob {
		e.Job = j.ID
		e.Update = j.Update
		if l.Cause != Failed { // a failed worker's own message has the position
			e.Text += " " + j.describePosition()
		}
	}
	if l.Text != "" {
		e.Text += ": " + l.Text
	}
	e.Text = truncate(e.Text, maxText/2)
	if l.Cause.IsFault() {
		e.Advice = l.Cause.advice(w)
	}

	if current != nil {
		switch failure := current.Failure; {
		case failure != nil:
			failure.Count++
			if len(failure.Later) < 3 {
				failure.Later = append(failure.Later, w.shortName()+" "+l.Cause.description())
			}
		case l.Cause.IsFault() || l.Cause == Expelled:
			current.Failure = &ViewFailure{Worker: w.ID, Text: e.Text, Advice: e.Advice, DetectSeconds: e.DetectSeconds, Count: 1}
		}
	}

	a.Workers = slices.Delete(a.Workers, i, i+1)
	a.workersVersion++
	a.emit(e)
	return Result{Worker: w.ID, Refusal: l.refusal(e), Events: a.events}
}

// refusal returns the last message for the removed worker, which may still be connected. It tells a
// drained or finished worker to exit, and any other to join again.
func (l *Leave) refusal(e Event) *Refusal {
	switch l.Cause {
	case Drained:
		if l.Unsaved {
			return &Refusal{Kind: RefuseDrained, Text: l.Text, Unsaved: true}
		}
		return &Refusal{Kind: RefuseDrained, Text: "its shards were reassigned"}
	case Finished:
		return &Refusal{Kind: RefuseFinished, Text: "no work is left"}
	}
	return &Refusal{Kind: RefuseFenced, Text: e.Text, Advice: "rejoin as a new worker"}
}
