package membership

import (
	"cmp"
	"fmt"
	"net/netip"
	"strings"
	"time"
)

// Arrival is the answer to a Hello.
type Arrival struct {
	Resume   uint64    // not 0: it is this worker, which is in already (the leader changed): call Connected
	Commands []Command // else propose them in order; the last is the Join, whose Result has the identity: then call Connected
	Refusal  *Refusal  // or end the session with it
}

// Arrive decides how to answer a worker's Hello.
func (l *Leader) Arrive(now time.Duration, s *State, h Hello) Arrival {
	l.look(now)
	if l.c.Protocol != 0 && h.Protocol != l.c.Protocol {
		return l.refuse(h, &Refusal{Kind: Configuration, Text: fmt.Sprintf("protocol mismatch: %s on host %s uses protocol %d, the coordinator uses %d", h.Device, h.Host, h.Protocol, l.c.Protocol),
			Advice: "run the same version of mp on all machines"})
	}
	if a, final := l.arriveInUpgrade(s, h); final {
		return a
	}
	for _, jc := range l.controllers {
		if w := jc.recurs.last; w != nil && h.Previous == w.ID && w.sameProcess(h) { // only its connection had failed
			jc.recurs.attempts = 0
		}
	}
	join := Command{Join: &Join{Hello: h}}
	w := s.claimant(h)
	if w == nil {
		if r := cmp.Or(s.unfit(h), s.unreachable(h)); r != nil {
			return l.refuse(h, r)
		}
		return Arrival{Commands: []Command{join}}
	}
	p := l.peer(now, w.ID)
	switch {
	case h.Previous == w.ID && w.sameProcess(h):
		return Arrival{Resume: w.ID}
	case !p.connected:
		if r := cmp.Or(s.unfit(h), s.unreachable(h)); r != nil {
			return l.refuse(h, r)
		}
		leave := &Leave{Worker: w.ID, Cause: Absent, Text: fmt.Sprintf("replaced by process %d on the same device", h.PID)}
		if p.gone != "" {
			leave.Cause, leave.Text = p.end(s, w.ID)
			leave.DetectSeconds = (now - p.goneAt).Seconds()
		}
		l.failed(now, w, leave.Cause)
		return Arrival{Commands: []Command{{Leave: leave}, join}}
	case w.sameProcess(h): // transient, so it is not logged
		return Arrival{Refusal: taken(w, h)}
	case now-p.heard > 3*l.beat:
		return Arrival{Refusal: &Refusal{Kind: Fenced, Advice: "retry shortly",
			Text: fmt.Sprintf("%s still owns %s; its last heartbeat was %s ago", w.short(), h.Device, seconds((now - p.heard).Seconds()))}}
	}
	return l.refuse(h, taken(w, h))
}

// unreachable refuses a worker if it would form a ring between two machines, one of which listens on loopback only. It is not part of unfit,
// because the logs of earlier versions contain such joins.
func (s *State) unreachable(h Hello) *Refusal {
	for _, w := range s.Workers {
		if local := w.Hello; local.Machine != h.Machine && local.loopback() != h.loopback() {
			who, remote := w.name(), h
			if h.loopback() {
				who, local, remote = h.Device+" on host "+h.Host, h, local
			}
			return &Refusal{Kind: Configuration, Text: fmt.Sprintf("%s listens on %s, which workers on host %s cannot reach", who, local.Address, remote.Host),
				Advice: "restart the workers on host " + local.Host + " with --listen ADDRESS:PORT, using an address that other machines reach"}
		}
	}
	return nil
}

func (h *Hello) loopback() bool {
	a, err := netip.ParseAddrPort(h.Address)
	return err == nil && a.Addr().IsLoopback() || strings.HasPrefix(h.Address, "localhost:")
}

// refuse rejects a worker and logs the reason.
func (l *Leader) refuse(h Hello, r *Refusal) Arrival {
	what := "rejected: "
	if r.Kind == Later {
		if l.later[h.device()] { // it asks every second
			return Arrival{Refusal: r}
		}
		what, l.later[h.device()] = "not admitted yet: ", true
	}
	if len(l.notes) < 100 {
		l.notes = append(l.notes, Command{Note: &Note{Topic: TopicJoin, Text: what + r.Text, Advice: r.Advice, Warning: true}})
	}
	return Arrival{Refusal: r}
}
