package verify

import (
	"cmp"
	"slices"

	"mp/internal/arithmetic"
	"mp/run/job"
	"mp/run/metrics"
)

// position is a point in a segment. An epoch's validation follows its last update, and the replays of a batch follow that.
type position struct{ update, epoch, replay int }

// statePosition returns the position of s, which holds the digests of a training state.
func statePosition(s metrics.State) position { return position{s.Update, s.Epoch, s.Replay} }

func (p position) compare(o position) int {
	return cmp.Or(p.update-o.update, p.epoch-o.epoch, p.replay-o.replay)
}

func (p position) before(o position) bool { return p.compare(o) < 0 }

func (p position) String() string {
	return metrics.State{Update: p.update, Epoch: p.epoch, Replay: p.replay}.Position()
}

// eventPosition returns the training position of a metric or state event.
func eventPosition(e metrics.Event) (position, bool) {
	switch {
	case e.Step != nil:
		return position{e.Step.Update, e.Step.Epoch - 1, 0}, true
	case e.Epoch != nil:
		return position{e.Epoch.Update, e.Epoch.Epoch - 1, 0}, true
	case e.Validation != nil:
		return position{e.Validation.Update, e.Validation.Epoch, 0}, true
	case e.State != nil:
		return statePosition(*e.State), true
	}
	return position{}, false
}

// recordedState holds the digests of a training state, from the run's log or from a checkpoint. An
// empty OptimizerSHA256 is not compared.
type recordedState struct {
	metrics.State
	checkpoint string // its name; empty: the log
}

// segment is the training that a run did with the same options, however often it was interrupted. A
// resume with changed options starts a new one. Segments form a tree: one that was resumed from an
// older checkpoint branches off before the end of its parent.
type segment struct {
	job        job.Spec
	startEvent metrics.Start // the first, with the Version of the last; its From is nil for a fresh start and in the logs of older versions
	steps      int           // steps per epoch

	parent     *segment // nil: it starts from initial weights or from a checkpoint of another run
	from       position // of the checkpoint that it was resumed from
	begin, end position // begin differs from from if the batches changed

	events   []metrics.Event            // steps, epochs and validations
	states   []recordedState            // from the log, then from checkpoints
	logged   map[position]recordedState // the log's first state at each position
	handoffs []int                      // updates after which another worker or process took over

	viewChanges     int  // views with members, other than a cluster's first
	roundingChanged bool // a worker logged metrics.TopicRounding

	originProblem string // why its starting state cannot be reproduced, so that it can be rerun only from its own checkpoints
	rerunProblem  string // why it cannot be rerun at all
}

// resumed reports whether s started from a checkpoint. The start event's From is that checkpoint's
// state; older versions logged only its update.
func (s *segment) resumed() bool { return s.startEvent.From != nil || s.startEvent.Update > 0 }

func (s *segment) finished() bool { return s.end.epoch >= s.job.Epochs }

// hasJob reports whether s has the options and the arithmetic revision of a logged or saved job.
func (s *segment) hasJob(spec job.Spec) bool {
	return len(s.job.Changes(spec)) == 0 && s.job.ArithmeticRevision == spec.ArithmeticRevision
}

// hasOtherRevision reports whether this version may compute other bits than the one that trained s.
func (s *segment) hasOtherRevision() bool { return s.job.ArithmeticRevision != arithmetic.Revision }

// applyStart returns all, updated for a start event. The latest segment continues if the event
// resumes it with the same job, datasets, arithmetic and versions; otherwise a new one is appended.
func applyStart(all []*segment, start metrics.Start, spec job.Spec) []*segment {
	s := &segment{job: spec, startEvent: start, steps: start.Updates / spec.Epochs, logged: map[position]recordedState{}}
	s.from = position{update: start.Update, epoch: start.Update / s.steps}
	if start.From != nil {
		s.from = statePosition(*start.From)
	}
	s.begin = position{update: start.Update, epoch: s.from.epoch}
	s.end = s.begin

	if s.resumed() {
		s.parent = s.findParent(all)
	}
	if s.parent != nil && start.From != nil {
		s.parent.addState(recordedState{State: *start.From})
	}

	if len(all) > 0 {
		newest := all[len(all)-1]
		previous := newest.startEvent
		sameEnvironment := previous.Arithmetic == start.Arithmetic && previous.Matches(start.Versions)
		same := newest.hasJob(spec) && sameEnvironment && sameDatasets(previous, start)
		if same && (s.parent == newest || s.sameOrigin(newest)) {
			newest.startEvent.Version = start.Version
			newest.handoffs = append(newest.handoffs, start.Update)
			newest.setShardChanges(spec.RecordedShardChanges(), start.Update)
			return all
		}
	}
	return append(all, s)
}

// findParent returns the segment that wrote the checkpoint that s was resumed from.
func (s *segment) findParent(earlier []*segment) *segment {
	for _, p := range slices.Backward(earlier) {
		if c, ok := p.logged[s.from]; ok && s.startEvent.From != nil && c.SHA256 == s.startEvent.From.SHA256 {
			return p
		}
	}
	// A kill can lose the log entry for a checkpoint's state.
	for _, p := range slices.Backward(earlier) {
		if s.sameOrigin(p) {
			return p.parent
		}
		if p.begin.update <= s.from.update {
			return p
		}
	}
	return nil
}

// sameOrigin reports whether s and o started from the same state.
func (s *segment) sameOrigin(o *segment) bool {
	a := s.startEvent.From
	b := o.startEvent.From
	if a != nil && b != nil {
		return *a == *b
	}
	return s.resumed() == o.resumed() && s.from.update == o.from.update
}

// add applies the next event of the logs to s. A view event is a handoff.
func (s *segment) add(e metrics.Event) {
	p, _ := eventPosition(e)
	switch {
	case e.Start != nil: // see applyStart
	case e.ChangesRounding():
		s.roundingChanged = true
	case hasShardChanges(e):
		s.addShardChanges(*e.Message)
	case e.View != nil:
		s.handoffs = append(s.handoffs, e.View.Update)
		isNewView := e.View.Number > 1 && e.View.RecoverSeconds == 0
		if isNewView && e.View.Waiting == "" {
			s.viewChanges++
		}
	case e.State != nil:
		s.addState(recordedState{State: *e.State})
	default:
		s.events = append(s.events, e)
		if s.end.before(p) {
			s.end = p
		}
	}
}

// addState records a state, and extends the segment to its position.
func (s *segment) addState(c recordedState) {
	p := statePosition(c.State)
	s.states = append(s.states, c)
	if _, ok := s.logged[p]; !ok && c.checkpoint == "" {
		s.logged[p] = c
	}
	if s.end.before(p) {
		s.end = p
	}
}

// contradicts reports whether the log has another state at c's position.
func (s *segment) contradicts(c recordedState) bool {
	logged, ok := s.logged[statePosition(c.State)]
	return ok && stateDifference(c.State, logged.State) != ""
}

// stateDifference names what differs between two states, or returns "".
func stateDifference(a, b metrics.State) string {
	switch {
	case a.SHA256 != b.SHA256:
		return "weights"
	case a.OptimizerSHA256 != "" && b.OptimizerSHA256 != "" && a.OptimizerSHA256 != b.OptimizerSHA256:
		return "optimizer state"
	}
	return ""
}
