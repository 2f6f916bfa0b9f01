package membership

import (
	"fmt"
	"slices"
	"time"
)

// candidate is a worker that could be in the next view.
type candidate struct {
	w       *Worker
	p       *peer
	member  bool // of the view in force, which is of the same job
	holder  bool // has the whole state of the newest update known to be done, or a newer one
	leaving bool
	update  uint64 // of a holder
}

func (c *candidate) shards() []uint32 {
	if c.member {
		return c.p.has.Shards
	}
	return nil
}

// arrange decides which view follows the one in force.
func (jc *controller) arrange(now time.Duration, s *State, going []going) []Command {
	j, v := s.Running(), &s.View
	if j == nil {
		if v.Job == "" {
			return nil
		}
		reason := v.Job + " has ended"
		if old := s.Job(v.Job); old != nil {
			reason = fmt.Sprintf("%s has ended (%s): %s", old.ID, old.State, old.Reason)
		}
		return set(&SetView{Base: v.Number, Waiting: "idle", Reason: reason})
	}
	jc.collect(s, j, going)
	h := jc.holders()
	if h.any {
		jc.noState = 0
	}
	saved := j.saved()
	switch {
	case j.State == JobDraining:
		return jc.drain(now, s, j, h)
	case jc.isOther(j.Version):
		return jc.handOver(now, s, j, h, theUpgrade, fmt.Sprintf("saving %s for an upgrade: its workers run version %s, the coordinators run %s", j.ID, j.Version, jc.c.Version))
	case h.unsaved(j) && !jc.late(now):
		return jc.saveFirst(now, s, j)
	case j.State == JobPaused:
		return jc.rest(now, s, j, "paused", j.ID+" is paused", "mp jobs resume "+j.ID)
	case !h.staying && j.Update > saved:
		return jc.goBack(now, s, j)
	}
	return jc.compute(now, s, j, !h.staying)
}

// holding is what is known of those who have the whole state.
type holding struct {
	any     bool
	staying bool   // somebody who does not leave has it
	newest  uint64 // update
	known   bool   // what every one of them has is known, now that the view in force does no steps or as far as it has got
}

func (jc *controller) holders() holding {
	h := holding{known: true}
	for i := range jc.candidates {
		if c := &jc.candidates[i]; c.holder {
			h.any = true
			h.staying = h.staying || !c.leaving
			h.newest = max(h.newest, c.update)
			h.known = h.known && c.p.connected && (!c.member || c.p.st.View == jc.view)
		}
	}
	return h
}

// unsaved reports whether all workers with the state are leaving, and no checkpoint has it.
func (h holding) unsaved(j *Job) bool { return h.any && !h.staying && h.newest > j.saved() }

// members says whether the view in force is the job's and computes.
func (jc *controller) members(v *View, j *Job) bool { return v.Job == j.ID && len(v.Members) > 0 }

// collect lists who could be in the next view, members of the one in force first, then by age.
func (jc *controller) collect(s *State, j *Job, going []going) {
	jc.candidates = jc.candidates[:0]
	same := s.View.Job == j.ID
	add := func(w *Worker, p *peer) {
		if len(going) > 0 && isGoing(going, w.ID) {
			return
		}
		c := candidate{w: w, p: p, member: same && jc.member(p), leaving: p.st.Leaving}
		switch {
		case !p.connected: // it has time to come back
			if !c.member {
				return
			}
			c.holder, c.update = len(p.has.Shards) > 0, j.Update
		case !p.spoke:
			if !c.member {
				return
			}
			c.holder, c.update = len(p.has.Shards) > 0, j.Update
		case p.st.Phase == Loading && !c.member:
			return
		case !sameImages(&j.Data, &w.Hello.Data):
			return
		default:
			c.holder, c.update = p.st.Job == j.ID && p.st.CaughtUp && p.st.Update >= j.Update, p.st.Update
		}
		jc.candidates = append(jc.candidates, c)
	}
	if same {
		for _, p := range jc.ranks {
			if p != nil {
				add(p.w, p)
			}
		}
	}
	for _, p := range jc.roll {
		if !(same && jc.member(p)) {
			add(p.w, p)
		}
	}
}

// sameImages is Dataset.differs without words.
func sameImages(a, b *Dataset) bool {
	return (a.Classes == b.Classes || a.Classes == 0 || b.Classes == 0) && (a.TrainImages == b.TrainImages || a.TrainImages == 0 || b.TrainImages == 0) &&
		(a.ValImages == b.ValImages || a.ValImages == 0 || b.ValImages == 0) &&
		(a.TrainSHA256 == b.TrainSHA256 || a.TrainSHA256 == "" || b.TrainSHA256 == "") && (a.ValSHA256 == b.ValSHA256 || a.ValSHA256 == "" || b.ValSHA256 == "")
}

func set(v *SetView) []Command { return []Command{{SetView: v}} }

// rest makes a view in which nobody computes, unless that is so already for the same cause.
func (jc *controller) rest(now time.Duration, s *State, j *Job, waiting, reason, advice string) []Command {
	if s.View.Job == j.ID && len(s.View.Members) == 0 && s.View.Waiting == waiting && s.First == nil {
		return nil
	}
	jc.settling = 0
	return set(jc.stamp(&SetView{Base: s.View.Number, Job: j.ID, Waiting: waiting, Reason: reason, Advice: advice}))
}

// stamp says whether a view answers a fault.
func (jc *controller) stamp(v *SetView) *SetView {
	if jc.faultAt != 0 {
		v.Fault = true
	}
	return v
}

// goBack goes back to the newest state that there is, mostly a checkpoint, when nobody comes back with the newest. It waits a moment: whoever was only cut off
// for a short time saves everybody's work.
func (jc *controller) goBack(now time.Duration, s *State, j *Job) []Command {
	if jc.noState == 0 {
		jc.noState = now
	}
	present, target := false, j.saved()
	for i := range jc.candidates {
		c := &jc.candidates[i]
		present = present || !c.leaving
		if c.p.connected && c.p.st.Job == j.ID && c.p.st.CaughtUp && !c.leaving {
			target = max(target, c.p.st.Update) // it was away, and has more than the checkpoint
		}
	}
	if !present {
		return jc.rest(now, s, j, "workers", "no workers are left", "start a worker with `mp worker`")
	}
	if due := jc.noState + jc.c.Times.StateWait; now < due {
		jc.by(due)
		return jc.rest(now, s, j, "state", fmt.Sprintf("no worker has the training state of update %d; waiting %s for one to reconnect", j.Update, seconds(jc.c.Times.StateWait.Seconds())), "")
	}
	jc.noState, jc.known = 0, nil
	return []Command{{RollBack: &RollBack{Job: j.ID, View: s.View.Number, Update: target, Reason: "all workers with the latest training state were lost"}}}
}

// drain saves a job and gives its place to the next one.
func (jc *controller) drain(now time.Duration, s *State, j *Job, h holding) []Command {
	end := func(reason string) []Command {
		return []Command{{End: &End{Job: j.ID, State: JobPaused, Reason: reason}}}
	}
	saved := j.saved()
	switch {
	case !h.any && saved > 0:
		return end(fmt.Sprintf("no worker has its training state; it will resume from update %d", saved))
	case !h.any:
		return end("it has made no progress yet")
	case h.newest <= saved && h.known && (s.View.Save || !jc.members(&s.View, j)):
		return end(fmt.Sprintf("it will resume from update %d", saved))
	}
	return jc.save(now, s, j, j.ID+" is draining: saving a checkpoint")
}

// saveFirst saves the state before the last who have it leave.
func (jc *controller) saveFirst(now time.Duration, s *State, j *Job) []Command {
	return jc.save(now, s, j, "all workers with the training state are leaving: saving a checkpoint first")
}

// save makes a view that saves, of those who have the state, unless it is in force already.
func (jc *controller) save(now time.Duration, s *State, j *Job, reason string) []Command {
	if s.View.Save && jc.members(&s.View, j) && !jc.lost(&s.View) && !jc.broken(now, s) && !jc.outdone() {
		return nil
	}
	jc.candidates = slices.DeleteFunc(jc.candidates, func(c candidate) bool { return !c.holder })
	v := jc.build(s, j, jc.candidates, false)
	v.Save, v.Reason = true, reason
	return set(jc.stamp(v))
}

// outdone says whether somebody outside the view in force has a newer state than all its members: it had not said so yet when
// the view was made.
func (jc *controller) outdone() bool {
	inside, outside := uint64(0), uint64(0)
	for i := range jc.candidates {
		switch c := &jc.candidates[i]; {
		case c.holder && c.member:
			inside = max(inside, c.update)
		case c.holder:
			outside = max(outside, c.update)
		}
	}
	return outside > inside
}

// late reports whether none of the leaving workers with the state has made progress for so long that saving has stalled.
func (jc *controller) late(now time.Duration) bool {
	for i := range jc.candidates {
		c := &jc.candidates[i]
		if due := c.p.leaving + jc.c.Times.Drain - 2*jc.c.Times.FailAfter; c.leaving && c.holder && now < due {
			jc.by(due)
			return false
		}
	}
	return true
}

// lost says whether members of the view in force cannot be in the next one.
func (jc *controller) lost(v *View) bool {
	n := 0
	for i := range jc.candidates {
		if jc.candidates[i].member {
			n++
		}
	}
	return n != len(v.Members)
}

// handOver saves a job that cannot continue with these workers, and returns it to the queue.
func (jc *controller) handOver(now time.Duration, s *State, j *Job, h holding, purpose, reason string) []Command {
	saved := j.saved()
	if h.any && !(h.newest <= saved && h.known && (s.View.Save || !jc.members(&s.View, j))) {
		return jc.save(now, s, j, reason)
	}
	if !h.any && j.Update > saved { // whoever has the state may be on its way from the leader before
		if jc.noState == 0 {
			jc.noState = now
		}
		if due := jc.noState + jc.c.Times.StateWait; now < due {
			jc.by(due)
			return nil
		}
	}
	jc.noState = 0
	end := &End{Job: j.ID, State: JobPaused, Reason: fmt.Sprintf("it will resume from update %d", saved)}
	out := []Command{{Steer: &Steer{Job: j.ID, Verb: Drain, By: purpose}}, {End: end}}
	if j.State == JobRunning {
		end.Reason = savedFor + purpose + "; " + end.Reason
		out = append(out, Command{Steer: &Steer{Job: j.ID, Verb: Resume, By: purpose}})
	}
	return out
}
