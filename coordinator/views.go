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

// This file sends the leader's decisions to the workers' sessions.

// publishViews sends every worker its current view, unless it was already sent. It also closes the
// streams of workers that have left the cluster.
func (loop *leaderLoop) publishViews() {
	var removed []uint64
	loop.c.fsm.read(func(s *membership.State) {
		viewOf := map[uint64]*membership.View{}
		for v := range s.Views() {
			for _, m := range v.Members {
				viewOf[m.Worker] = v
			}
		}
		for worker, session := range loop.sessions {
			if s.Worker(worker) == nil {
				// While proposals are in flight, one may be the Leave command that removed this
				// worker. Its result closes the session, with the reason.
				if !loop.proposing {
					removed = append(removed, worker)
				}
				continue
			}
			v := cmp.Or(viewOf[worker], s.LatestView(session.job)) // a worker in no view gets one that supersedes its last
			if session.view == v.Number {
				continue
			}
			p := loop.latestViews[v.Job]
			if p == nil {
				p = &preparedView{}
			}
			if p.view.GetNumber() != v.Number {
				p = prepareView(fromView(s, v, loop.c.timeouts), p.view)
				loop.latestViews[v.Job] = p
			}
			session.view = v.Number
			session.job = v.Job
			session.sendView(p)
		}
		maps.DeleteFunc(loop.latestViews, func(job string, _ *preparedView) bool { return job != "" && s.ViewOf(job) == nil })
	})
	for _, worker := range removed {
		loop.closeSession(worker, nil)
	}
}

// sendInstructions sends each worker its needs and the arithmetic to switch to, if they have
// changed.
func (loop *leaderLoop) sendInstructions(state *membership.State) {
	packings := map[string][]byte{} // options for building packs, by job, so that each spec is parsed once for all workers
	packing := func(job string) []byte {
		if j := state.Job(job); j != nil && packings[job] == nil {
			packings[job] = mppb.PackOptions(j.Spec)
		}
		return packings[job]
	}
	for worker, s := range loop.sessions {
		if !s.capabilities.Prepares { // the worker does not support needs
			continue
		}
		needs, switchTo := loop.decider.Assignments(worker)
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

// preparedView is a view encoded once for many streams, both in full and as a diff from the
// previous view.
type preparedView struct {
	view       *mppb.View
	full, diff lazyMessage
	base       uint64 // number of the view that diff is based on; 0 if there is no diff
}

// lazyMessage is a message that is encoded on first use.
type lazyMessage struct {
	message *mppb.ToWorker
	once    sync.Once
	encoded grpc.PreparedMsg
	err     error
}

// prepareView wraps v for sending, with a diff from the view before, which may be nil.
func prepareView(v, before *mppb.View) *preparedView {
	p := &preparedView{view: v, base: before.GetNumber()}
	p.full.message = &mppb.ToWorker{Message: &mppb.ToWorker_View{View: v}}
	if p.base != 0 {
		p.diff.message = &mppb.ToWorker{Message: &mppb.ToWorker_View{View: v.DeltaFrom(before)}}
	}
	return p
}

// sendTo sends the view to a stream, as a diff if lastSent is the number of its base view.
func (p *preparedView) sendTo(stream mppb.Control_SessionServer, lastSent uint64) error {
	e := &p.full
	if p.base != 0 && lastSent == p.base {
		e = &p.diff
	}
	e.once.Do(func() { e.err = e.encoded.Encode(stream, e.message) })
	if e.err != nil {
		return e.err
	}
	return stream.SendMsg(&e.encoded)
}
