package coordinator

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"google.golang.org/grpc"

	"mp/coordinator/membership"
	"mp/protocol/mppb"
)

// publish sends every worker its current view, unless it has it.
func (r *leaderLoop) publish() {
	var outside []uint64
	r.c.fsm.read(func(s *membership.State) {
		in := map[uint64]*membership.View{}
		for v := range s.Views() {
			for _, m := range v.Members {
				in[m.Worker] = v
			}
		}
		for worker, session := range r.sessions {
			if s.Worker(worker) == nil {
				if !r.busy { // else its Leave is on its way back from the log, with what to tell it
					outside = append(outside, worker)
				}
				continue
			}
			v := cmp.Or(in[worker], s.Latest(session.job))
			if session.view == v.Number {
				continue
			}
			p := r.latest[v.Job]
			if p == nil {
				p = &prepared{}
			}
			if p.view.GetNumber() != v.Number {
				p = prepare(fromView(s, v, r.c.times), p.view)
				r.latest[v.Job] = p
			}
			session.view, session.job = v.Number, v.Job
			session.sendView(p)
		}
		maps.DeleteFunc(r.latest, func(job string, _ *prepared) bool { return job != "" && s.ViewOf(job) == nil })
	})
	for _, worker := range outside {
		r.dismiss(worker, nil)
	}
}

// instruct sends the workers what the last decision asks of them, if that has changed.
func (r *leaderLoop) instruct() {
	packings := map[string][]byte{} // so that each spec is parsed once for all workers
	packing := func(job string) []byte {
		if packings[job] == nil {
			r.c.fsm.read(func(s *membership.State) {
				if j := s.Job(job); j != nil {
					packings[job] = mppb.Packing(j.Spec)
				}
			})
		}
		return packings[job]
	}
	for worker, s := range r.sessions {
		if !s.offer.Prepares {
			continue
		}
		needs, switchTo := r.decider.Orders(worker)
		if s.needs == nil || !slices.Equal(needs, s.needs) {
			s.needs = append([]membership.Need{}, needs...)
			s.send(&mppb.ToWorker{Message: &mppb.ToWorker_Needs{Needs: fromNeeds(needs, packing)}})
		}
		if switchTo != "" && switchTo != s.switchTo {
			s.send(&mppb.ToWorker{Message: &mppb.ToWorker_SwitchTo{SwitchTo: switchTo}})
		}
		s.switchTo = switchTo
	}
}

// prepared is a view for many streams, encoded once: as a whole, and as what has changed for those who have the one before.
type prepared struct {
	view         *mppb.View
	whole, since encoded
	before       uint64 // number of the view that since goes out from; 0: none
}

// encoded is a message that is encoded when somebody needs it.
type encoded struct {
	message *mppb.ToWorker
	once    sync.Once
	text    grpc.PreparedMsg
	err     error
}

func prepare(v, before *mppb.View) *prepared {
	p := &prepared{view: v, before: before.GetNumber()}
	p.whole.message = &mppb.ToWorker{Message: &mppb.ToWorker_View{View: v}}
	if p.before != 0 {
		p.since.message = &mppb.ToWorker{Message: &mppb.ToWorker_View{View: v.Since(before)}}
	}
	return p
}

// sendTo sends the view to a stream on which the view had was the last.
func (p *prepared) sendTo(stream mppb.Control_SessionServer, had uint64) error {
	e := &p.whole
	if p.before != 0 && had == p.before {
		e = &p.since
	}
	e.once.Do(func() { e.err = e.text.Encode(stream, e.message) })
	if e.err != nil {
		return e.err
	}
	return stream.SendMsg(&e.text)
}
