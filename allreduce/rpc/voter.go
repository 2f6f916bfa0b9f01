package rpc

import (
	"context"
	"errors"
	"fmt"
	"time"

	"mp/allreduce"
)

// voter is an allreduce.Voter with a subring of two members for each partner.
type voter struct {
	group    *group
	partners []int          // see allreduce.VotePartners
	pairs    map[int]*group // by partner
}

// maxRingVoters is the largest group in which partners would save at most one hop.
const maxRingVoters = 6

// FormVoter implements allreduce.Splitter. A small group votes over its ring.
func (g *group) FormVoter(ctx context.Context) (allreduce.Voter, error) {
	if g.Size() <= maxRingVoters {
		return g, nil
	}
	v := &voter{group: g, partners: allreduce.VotePartners(g.Rank(), g.Size()), pairs: map[int]*group{}}
	for _, partner := range v.partners {
		if v.pairs[partner] != nil {
			continue
		}
		ranks := []int{min(g.Rank(), partner), max(g.Rank(), partner)}
		pair, err := g.formSubring(ctx, fmt.Sprint("vote ", ranks), ranks)
		if err != nil {
			return nil, err
		}
		v.pairs[partner] = pair
	}
	return v, nil
}

// Max implements allreduce.Voter. Of Group.Skew it updates only this member's entry.
func (v *voter) Max(ctx context.Context, data []byte) error {
	g := v.group
	// This is not an operation of g, which would keep the news that a member has left from passing here.
	defer context.AfterFunc(ctx, func() { g.fail(ctx.Err()) })()
	start := time.Now()
	firstArrival := start
	for _, partner := range v.partners {
		if err := v.pairs[partner].exchangeMax(data, &firstArrival); err != nil {
			return v.fail(partner, err)
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.skew[g.Rank()] += start.Sub(firstArrival)
	return nil
}

// fail breaks the group after an exchange has failed, and returns its error. The partner may only have
// reacted to another member's failure, so the cause first gets time to travel around the ring.
func (v *voter) fail(partner int, err error) error {
	g := v.group
	select {
	case <-g.done:
	case <-time.After(g.FailAfter):
		if cause, ok := errors.AsType[*allreduce.PeerError](err); ok { // Its rank is one of the pair's.
			err = &allreduce.PeerError{Rank: partner, Kind: cause.Kind, Err: cause.Err}
		}
		g.fail(err)
	}
	return g.waitErr()
}

// exchangeMax is Max for a subring of two. It also lowers firstArrival, the earliest known time at which
// a member entered the vote, to the partner's. That travels as an age, so clocks may differ.
func (g *group) exchangeMax(data []byte, firstArrival *time.Time) error {
	end, err := g.beginOp(context.Background()) // The parent closes g when the vote is canceled.
	if err != nil {
		return err
	}
	defer end()
	o := g.max.newOperation(opMax, len(data))
	if err := o.sendCopy(header{lead: int64(time.Since(*firstArrival))}, data); err != nil {
		return o.finish(err)
	}
	f, err := o.recv(header{length: uint32(len(data))})
	if err != nil {
		return o.finish(err)
	}
	defer f.free()
	if f.shared || !f.hasValidChecksum() {
		return o.finish(g.max.checksumError())
	}
	for i, x := range f.copyBody() {
		data[i] = max(data[i], x)
	}
	received := o.start.Add(-o.lead[g.Rank()])
	if theirs := received.Add(-time.Duration(f.lead)); theirs.Before(*firstArrival) {
		*firstArrival = theirs
	}
	return o.finish(nil)
}
