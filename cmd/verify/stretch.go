package verify

import (
	"fmt"
	"slices"
)

// stretch is a part of a segment that is replayed by one process.
type stretch struct {
	*segment
	from, to position
	source   string   // the checkpoint directory that it starts from; empty: as the segment began, or where after ended
	after    *stretch // replayed before it
	result   string   // the checkpoint directory at to, once it is replayed
}

func (s *stretch) updates() int { return s.to.update - s.from.update }

func (s *stretch) has(p position) bool { return s.from.before(p) && !s.to.before(p) }

// near is how many updates away the end of an epoch may be for a sample to reach its validation.
const near = 1000

// entries returns the points from which a segment can be replayed on its own, in order.
func (r *run) entries(s *segment) []*stretch {
	if s.opaque != "" {
		return nil
	}
	var out []*stretch
	if s.parent == nil && s.unlinked == "" {
		out = append(out, &stretch{segment: s, from: s.begin})
	}
	for _, c := range r.checkpoints {
		switch {
		case c.broken != nil || c.OptimizerSHA256 == "":
		case c.segment == s:
			out = append(out, &stretch{segment: s, from: at(c.State), source: c.path})
		case c.starts(s) && (s.unlinked == "" || s.parent == nil):
			out = append(out, &stretch{segment: s, from: s.begin, source: c.path})
		}
	}
	slices.SortStableFunc(out, func(a, b *stretch) int { return a.from.compare(b.from) })
	return out
}

// samples returns a stretch from each entry to the end of its epoch or, in a long epoch, to the next recorded state.
func (r *run) samples() []*stretch {
	var out []*stretch
	for _, s := range r.segments {
		reached := s.begin
		for _, x := range r.entries(s) {
			if x.from.before(reached) || !x.from.before(s.end) {
				continue
			}
			x.to = position{update: (x.from.epoch + 1) * s.steps, epoch: x.from.epoch + 1}
			if s.end.before(x.to) {
				x.to = s.end
			}
			if x.updates() > near {
				for _, c := range s.claims {
					if p := at(c.State); x.has(p) {
						x.to = p
					}
				}
			}
			out, reached = append(out, x), x.to
		}
	}
	return out
}

// whole returns stretches that cover all that can be replayed. Each segment starts from the replay of its parent, not from the run's files.
func (r *run) whole() []*stretch {
	var out []*stretch
	for _, s := range r.segments {
		next := &stretch{segment: s, from: s.begin}
		i := slices.IndexFunc(out, func(x *stretch) bool { return x.segment == s.parent && x.to == s.from })
		if entries := r.entries(s); i >= 0 && s.unlinked == "" && s.opaque == "" {
			next.after = out[i]
		} else if len(entries) > 0 {
			next = entries[0]
		} else {
			continue
		}
		stops := []position{s.end}
		for _, child := range r.segments {
			if child.parent == s && child.opaque == "" && child.unlinked == "" {
				stops = append(stops, child.from)
			}
		}
		slices.SortFunc(stops, position.compare)
		for _, stop := range stops {
			if next.from.before(stop) {
				next.to = stop
				out = append(out, next)
				next = &stretch{segment: s, from: stop, after: next}
			}
		}
	}
	return out
}

// unreachable describes the updates at the beginning of segments that no replay can reach.
func (r *run) unreachable() (notes []string) {
	whole := r.whole()
	for _, s := range r.segments {
		to := s.end
		if i := slices.IndexFunc(whole, func(x *stretch) bool { return x.segment == s }); i >= 0 {
			to = whole[i].from
		}
		why := "their starting checkpoint is missing and cannot be recomputed"
		if s.opaque != "" {
			why = s.opaque
		} else if s.unlinked != "" {
			why = s.unlinked
		}
		if to.update > s.begin.update {
			notes = append(notes, fmt.Sprintf("%s: %s", r.name(&stretch{segment: s, from: s.begin, to: to}), why))
		}
	}
	return notes
}

// name is how the verdict calls a stretch.
func (r *run) name(x *stretch) string {
	name := fmt.Sprintf("updates %d to %d", x.from.update+1, x.to.update)
	if x.updates() == 0 {
		name = fmt.Sprintf("the end of update %d", x.to.update)
	}
	if len(r.segments) > 1 {
		name += fmt.Sprintf(" (segment %d)", slices.Index(r.segments, x.segment)+1)
	}
	return name
}
