package membership

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"mp/internal/quantity"
)

// This file quarantines devices that fail repeatedly: they stay out of views for a while, unless
// they are needed. The leader counts failures within the fault window, Timeouts.Window, and times
// quarantines; State keeps the history.

// forgetAfterWindows is the number of fault windows without a failure after which a device's
// QuarantineRecord is deleted.
const forgetAfterWindows = 10

// recordDeviceFailure counts a worker's removal against its device if the cause is a fault, other
// than not reconnecting after a leader change (Absent).
func (l *liveness) recordDeviceFailure(now time.Duration, w *Worker, c Cause) {
	if c == Absent || !c.IsFault() {
		return
	}
	d := w.Hello.deviceKey()
	l.deviceFailures[d] = append(l.withinWindow(now, l.deviceFailures[d]), now)
	if c == Accused { // other workers blamed it repeatedly: quarantine it immediately, or it would rejoin and break the ring again
		l.deviceFailures[d] = append(l.deviceFailures[d], slices.Repeat([]time.Duration{now}, faultThreshold-1)...)
	}
	if timer := l.quarantineTimers[d]; timer != nil {
		timer.forgetAt = now + forgetAfterWindows*l.config.Timeouts.Window
	}
}

// quarantineDuration returns the length of a device's nth quarantine: 5, 10, 20, ... times the failure
// timeout FailAfter, and at most 300 times.
func (c LeaderConfig) quarantineDuration(n uint32) time.Duration {
	factor := min(time.Duration(5)<<min(max(n, 1)-1, 6), 300)
	return factor * c.Timeouts.FailAfter
}

// startQuarantineTimer times a quarantine that starts now.
func (l *liveness) startQuarantineTimer(now time.Duration, d deviceKey, duration time.Duration) {
	releaseAt := now + duration
	l.quarantineTimers[d] = &quarantineTimer{releaseAt: releaseAt, forgetAt: releaseAt + forgetAfterWindows*l.config.Timeouts.Window}
}

// updateQuarantines returns the commands that quarantine devices with faultThreshold failures in
// the window, release those whose time has expired, and delete old histories.
func (l *liveness) updateQuarantines(now time.Duration, s *State) []Command {
	if len(l.deviceFailures) == 0 && len(s.Quarantines) == 0 {
		return nil
	}

	var out []Command
	for d, times := range l.deviceFailures {
		times = l.withinWindow(now, times)
		if len(times) == 0 {
			delete(l.deviceFailures, d)
			continue
		}
		l.deviceFailures[d] = times
		if len(times) < faultThreshold {
			continue
		}
		delete(l.deviceFailures, d)
		count := uint32(1)
		if r := s.quarantineRecord(d.machine, d.device); r != nil {
			count = r.Count + 1
		}
		duration := l.config.quarantineDuration(count)
		l.startQuarantineTimer(now, d, duration)
		window := quantity.FormatDuration(l.config.Timeouts.Window)
		out = append(out, Command{Quarantine: &Quarantine{
			Machine: d.machine, Device: d.device, Seconds: duration.Seconds(),
			Reason: fmt.Sprintf("%s on machine %s failed %d times within %s", d.device, d.machine, len(times), window),
		}})
	}
	slices.SortFunc(out, func(x, y Command) int {
		return cmp.Or(cmp.Compare(x.Quarantine.Machine, y.Quarantine.Machine), cmp.Compare(x.Quarantine.Device, y.Quarantine.Device))
	})

	for _, r := range s.Quarantines {
		d := deviceKey{r.Machine, r.Device}
		switch timer := l.quarantineTimers[d]; {
		case timer == nil: // proposed by an earlier leader, and applied after this one was created
			l.startQuarantineTimer(now, d, l.config.quarantineDuration(r.Count))
		case now >= timer.forgetAt:
			delete(l.quarantineTimers, d)
			out = append(out, Command{Release: &Release{Machine: r.Machine, Device: r.Device, Forget: true}})
		case r.Active && now >= timer.releaseAt:
			out = append(out, Command{Release: &Release{Machine: r.Machine, Device: r.Device}})
		case r.Active:
			l.scheduleWakeup(timer.releaseAt)
		}
	}
	return out
}

func (s *State) findQuarantine(machine, device string) (int, bool) {
	return slices.BinarySearchFunc(s.Quarantines, 0, func(r *QuarantineRecord, _ int) int {
		return cmp.Or(cmp.Compare(r.Machine, machine), cmp.Compare(r.Device, device))
	})
}

// quarantineRecord returns a device's quarantine history, or nil.
func (s *State) quarantineRecord(machine, device string) *QuarantineRecord {
	if i, ok := s.findQuarantine(machine, device); ok {
		return s.Quarantines[i]
	}
	return nil
}

// quarantineCount returns how often a worker's device has been quarantined if it is in quarantine
// now, and 0 otherwise.
func (s *State) quarantineCount(w *Worker) uint32 {
	if r := s.quarantineRecord(w.Hello.Machine, w.Hello.deviceKey().device); r != nil && r.Active {
		return r.Count
	}
	return 0
}

// applyQuarantine starts a device's quarantine and counts it in its history. If the list of
// histories is full, an inactive one is dropped.
func (a *applier) applyQuarantine(q *Quarantine) Result {
	validDuration := q.Seconds > 0 && q.Seconds <= 1e9 // false for NaN
	if q.Machine == "" || q.Device == "" || !validDuration {
		return failf("quarantine device %q of machine %q for %v s: %w",
			truncate(q.Device, maxName), truncate(q.Machine, maxName), q.Seconds, ErrCommand)
	}

	machine := truncate(q.Machine, maxName)
	device := truncate(q.Device, maxName)
	i, ok := a.findQuarantine(machine, device)
	if !ok {
		if len(a.Quarantines) >= maxQuarantines {
			inactive := slices.IndexFunc(a.Quarantines, func(r *QuarantineRecord) bool { return !r.Active })
			if inactive < 0 {
				return failf("%d devices are already quarantined: %w", len(a.Quarantines), ErrState)
			}
			a.Quarantines = slices.Delete(a.Quarantines, inactive, inactive+1)
			i, _ = a.findQuarantine(machine, device)
		}
		a.Quarantines = slices.Insert(a.Quarantines, i, &QuarantineRecord{Machine: machine, Device: device})
	}

	r := a.Quarantines[i]
	r.Count++
	r.Active = true
	r.Until = a.time + int64(q.Seconds*1e9)
	r.Reason = truncate(q.Reason, maxText)
	a.emit(Event{Topic: TopicQuarantine, Warning: true, View: a.View.Number,
		Text:   fmt.Sprintf("%s: quarantined for %s, unless it is needed", r.Reason, quantity.FormatSeconds(q.Seconds)),
		Advice: "investigate the failures; other workers take over its shards meanwhile"})
	return Result{Events: a.events}
}

// applyRelease ends a device's quarantine. With c.Forget it also deletes its history.
func (a *applier) applyRelease(c *Release) Result {
	i, ok := a.findQuarantine(c.Machine, c.Device)
	wasActive := ok && a.Quarantines[i].Active
	canForget := ok && c.Forget
	if !wasActive && !canForget {
		return failf("release device %q of machine %q: %w", truncate(c.Device, maxName), truncate(c.Machine, maxName), ErrUnknown)
	}
	r := a.Quarantines[i]
	r.Active = false
	r.Until = 0
	if c.Forget {
		a.Quarantines = slices.Delete(a.Quarantines, i, i+1)
	}
	if wasActive {
		a.emit(Event{
			Topic: TopicQuarantine, View: a.View.Number,
			Text: fmt.Sprintf("%s on machine %s was released from quarantine", r.Device, r.Machine),
		})
	}
	return Result{Events: a.events}
}
