package verify

import (
	"fmt"
	"slices"
)

// span is a range of updates in a segment. To check it, one `mp train` process reruns it. The
// --stretches flag counts spans.
type span struct {
	*segment
	from, to         position
	startCheckpoint  string // empty: start from the result of prev, or from the segment's initial weights
	prev             *span  // the span whose rerun this one continues, or nil
	resultCheckpoint string // the checkpoint that the rerun saved at to; empty until then
}

func (s *span) updates() int { return s.to.update - s.from.update }

// contains reports whether p is in (from, to].
func (s *span) contains(p position) bool { return s.from.before(p) && !s.to.before(p) }

// maxDefaultSpanUpdates is the length above which defaultSpans tries to end a span before the end
// of its epoch.
const maxDefaultSpanUpdates = 1000

// entryPoints returns a span, without its end, for each point from which segment s can be rerun on
// its own: its initial state and its resumable checkpoints, in order.
func (r *recording) entryPoints(s *segment) []*span {
	if s.rerunProblem != "" {
		return nil
	}
	var out []*span
	if s.parent == nil && s.originProblem == "" {
		out = append(out, &span{segment: s, from: s.begin})
	}

	for _, c := range r.checkpoints {
		if c.readErr != nil || c.OptimizerSHA256 == "" {
			continue // cannot be resumed from
		}
		switch {
		case c.segment == s:
			out = append(out, &span{segment: s, from: statePosition(c.State), startCheckpoint: c.path})
		case c.isStartOf(s) && (s.originProblem == "" || s.parent == nil): // s was resumed from c
			out = append(out, &span{segment: s, from: s.begin, startCheckpoint: c.path})
		}
	}
	slices.SortStableFunc(out, func(a, b *span) int { return a.from.compare(b.from) })
	return out
}

// defaultSpans returns the spans to rerun without --all: from each entry point to the end of its
// epoch or, in a long epoch, to the next position for which the run has a digest of its weights.
func (r *recording) defaultSpans() []*span {
	var out []*span
	for _, s := range r.segments {
		reached := s.begin
		for _, x := range r.entryPoints(s) {
			if x.from.before(reached) || !x.from.before(s.end) {
				continue
			}
			x.to = position{update: (x.from.epoch + 1) * s.steps, epoch: x.from.epoch + 1} // steps is per epoch
			if s.end.before(x.to) {
				x.to = s.end
			}
			if x.updates() > maxDefaultSpanUpdates {
				for _, c := range s.states {
					if p := statePosition(c.State); x.contains(p) {
						x.to = p
					}
				}
			}
			out = append(out, x)
			reached = x.to
		}
	}
	return out
}

// allSpans returns spans that cover everything that can be rerun. Where possible, a resumed segment
// starts from the rerun of its parent, not from the run's files.
func (r *recording) allSpans() []*span {
	var out []*span
	for _, s := range r.segments {
		next := &span{segment: s, from: s.begin}
		i := slices.IndexFunc(out, func(x *span) bool { return x.segment == s.parent && x.to == s.from })
		if i >= 0 && !s.startEvent.Matches(s.parent.startEvent.Versions) {
			i = -1 // no machine can rerun both
		}

		entries := r.entryPoints(s)
		if i >= 0 && s.originProblem == "" && s.rerunProblem == "" {
			next.prev = out[i]
		} else if len(entries) > 0 {
			next = entries[0]
		} else {
			continue
		}

		stops := append(s.listSplits(), s.end)
		for _, child := range r.segments {
			if child.parent == s && child.rerunProblem == "" && child.originProblem == "" {
				stops = append(stops, child.from)
			}
		}

		slices.SortFunc(stops, position.compare)
		for _, stop := range stops {
			if next.from.before(stop) {
				next.to = stop
				out = append(out, next)
				next = &span{segment: s, from: stop, prev: next}
			}
		}
	}
	return out
}

// statesPerSpan is the number of irregular states after which a span is split, because a rerun's job lists
// them and its size is limited. A span has at most twice as many.
const statesPerSpan = 400

// listSplits returns the positions at which a long segment is split. It prefers the start of an epoch,
// because a rerun that starts later does not check that epoch's means.
func (s *segment) listSplits() (splits []position) {
	states := s.listIrregularStates()
	for i := statesPerSpan; i < len(states); i += statesPerSpan {
		split := states[i]
		if states[i-statesPerSpan].epoch < split.epoch {
			split = position{update: split.epoch * s.steps, epoch: split.epoch}
		}
		splits = append(splits, split)
	}
	return splits
}

// describeUnverifiable returns a message for each segment whose first updates cannot be rerun, with
// their range and the reason.
func (r *recording) describeUnverifiable() (notes []string) {
	spans := r.allSpans()
	for _, s := range r.segments {
		to := s.end
		if i := slices.IndexFunc(spans, func(x *span) bool { return x.segment == s }); i >= 0 {
			to = spans[i].from
		}

		why := "their starting checkpoint is missing and cannot be recomputed"
		if s.rerunProblem != "" {
			why = s.rerunProblem
		} else if s.originProblem != "" {
			why = s.originProblem
		}
		if to.update > s.begin.update {
			notes = append(notes, fmt.Sprintf("%s: %s", r.spanName(&span{segment: s, from: s.begin, to: to}), why))
		}
	}
	return notes
}

// spanName returns the span's label in the report, such as "updates 1 to 500 (segment 2)".
func (r *recording) spanName(x *span) string {
	name := fmt.Sprintf("updates %d to %d", x.from.update+1, x.to.update)
	if x.updates() == 0 {
		// The span has only what follows that update: a validation or replays.
		name = fmt.Sprintf("the end of update %d", x.to.update)
	}
	if len(r.segments) > 1 {
		name += fmt.Sprintf(" (segment %d)", slices.Index(r.segments, x.segment)+1)
	}
	return name
}
