package membership

import (
	"cmp"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"mp/internal/quantity"
)

// Admission is the leader's response to a Hello, the message with which a worker connects. Exactly
// one field is set.
type Admission struct {
	Resume   uint64    // ID of an existing worker that reconnects, as after a leader change: call Leader.Connected
	Commands []Command // propose these in order, then call Connected with the ID from the last one, a Join
	Refusal  *Refusal  // end the session with this
}

// Admit decides whether the worker that sent h resumes its session, joins as a new worker or is
// rejected. A new worker replaces a disconnected one on the same device.
func (l *Leader) Admit(now time.Duration, s *State, h Hello) Admission {
	l.advanceClock(now)
	if r := CheckVersion(l.config.Version, h.Device+" on host "+h.Host, h.Version); r != nil {
		if l.config.Embedded {
			r.Advice = "mp was replaced while this run was active; resume the run with --resume"
		}
		return l.reject(r)
	}

	for _, jc := range l.controllers {
		// If the lost worker's process is still alive, only its connection failed, so reset the count of
		// crashes at this step, which would eventually fail the job.
		if w := jc.lostAttempts.lastWorker; w != nil && h.Previous == w.ID && w.isSameProcess(h) {
			jc.lostAttempts.attempts = 0
		}
	}

	join := Command{Join: &Join{Hello: h}}
	w := s.deviceOwner(h)
	if w == nil {
		if r := cmp.Or(h.checkComplete(), s.checkReachable(h)); r != nil {
			return l.reject(r)
		}
		return Admission{Commands: []Command{join}}
	}

	p := l.ensurePeer(now, w.ID)
	switch {
	case h.Previous == w.ID && w.isSameProcess(h):
		return Admission{Resume: w.ID}
	case !p.connected:
		if r := cmp.Or(h.checkComplete(), s.checkReachable(h)); r != nil {
			return l.reject(r)
		}
		leave := &Leave{Worker: w.ID, Cause: Absent, Text: fmt.Sprintf("replaced by process %d on the same device", h.PID)}
		if p.disconnectReason != "" {
			leave.Cause, leave.Text = p.disconnectCause(w.ID)
			leave.DetectSeconds = (now - p.disconnectedAt).Seconds()
		}
		l.recordDeviceFailure(now, w, leave.Cause)
		return Admission{Commands: []Command{{Leave: leave}, join}}
	case w.isSameProcess(h): // transient, so it is not logged
		return Admission{Refusal: deviceInUse(w, h)}
	case now-p.lastHeartbeat > 3*l.heartbeatInterval:
		silence := quantity.FormatDuration(now - p.lastHeartbeat)
		text := fmt.Sprintf("%s still owns %s; its last heartbeat was %s ago", w.shortName(), h.Device, silence)
		return Admission{Refusal: &Refusal{Kind: RefuseFenced, Text: text, Advice: "retry shortly"}}
	}
	return l.reject(deviceInUse(w, h))
}

// checkReachable returns a refusal if the worker would form a ring between two machines of which
// one listens only on loopback. It is not among the checks that State.Apply repeats
// (applyJoin), because the logs of earlier versions contain such joins and must still apply.
func (s *State) checkReachable(h Hello) *Refusal {
	for _, w := range s.Workers {
		if w.Hello.Machine == h.Machine || w.Hello.isLoopback() == h.isLoopback() {
			continue
		}
		name := w.displayName()
		local, remote := w.Hello, h
		if h.isLoopback() {
			name = h.Device + " on host " + h.Host
			local, remote = remote, local
		}
		return &Refusal{
			Kind:   RefuseConfiguration,
			Text:   fmt.Sprintf("%s listens on %s, which workers on host %s cannot reach", name, local.Address, remote.Host),
			Advice: "restart the workers on host " + local.Host + " with --listen ADDRESS:PORT, using an address that other machines reach",
		}
	}
	return nil
}

func (h *Hello) isLoopback() bool {
	if strings.HasPrefix(h.Address, "localhost:") {
		return true
	}
	a, err := netip.ParseAddrPort(h.Address)
	return err == nil && a.Addr().IsLoopback()
}

// reject returns the admission that rejects a worker with r, and queues a warning for the event
// log.
func (l *Leader) reject(r *Refusal) Admission {
	if len(l.pendingNotes) < 100 {
		l.pendingNotes = append(l.pendingNotes, Command{Note: &Note{
			Topic: TopicJoin, Text: "rejected: " + r.Text, Advice: r.Advice, Warning: true,
		}})
	}
	return Admission{Refusal: r}
}
