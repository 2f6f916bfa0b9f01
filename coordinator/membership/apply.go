package membership

import (
	"fmt"
	"math"
	"strings"

	"mp/internal/sharding"
)

// Limits that bound the size of State.
const (
	maxEvents         = 10_000
	maxWorkers        = 10_000
	maxUnfinishedJobs = 5_000
	maxEndedJobs      = 100
	maxFiles          = 2_000 // per job
	maxInputs         = 16    // per job
	maxAutoOptions    = 16    // per job

	maxFormerVersions = 10    // earlier worker versions, per job
	maxFormerMembers  = 1_000 // former members that may still upload files, per job
	maxEndedUploaders = 4     // ended jobs that keep the list of workers that may upload their files
	maxNodes          = 16    // coordinators with a copy, per file
	maxQuarantines    = 1_000
	maxRemovals       = 1_000
	maxRevoked        = 1_000
	maxText           = 1_000 // bytes of an event's text
	maxName           = 256   // bytes of a name, address or hash
	maxShards         = sharding.Max
	maxSpec           = 64 << 10
)

// Apply executes one entry of the raft log. It is deterministic and accepts any input: an invalid
// command returns Result.Err and changes only Index, the index of the last applied entry. Entries
// at or below Index are ignored. The State may retain pointers into c, so the caller must not
// modify c afterwards.
func (s *State) Apply(index uint64, c Command) Result {
	if index <= s.Index {
		return failf("entry %d is not after entry %d: %w", index, s.Index, ErrStale)
	}
	s.Index = index
	if n := c.countSet(); n != 1 {
		return failf("entry %d has %d commands, expected one: %w", index, n, ErrCommand)
	}

	a := &applier{State: s, time: c.Time}
	c.downgrade(s.Level)

	switch {
	case c.Progress != nil:
		return a.applyProgress(c.Progress)
	case c.Join != nil:
		return a.applyJoin(c.Join)
	case c.Leave != nil:
		return a.applyLeave(c.Leave)
	case c.SetView != nil:
		return a.applySetView(c.SetView)
	case c.Submit != nil:
		return a.applySubmit(c.Submit)
	case c.ControlJob != nil:
		return a.applyControlJob(c.ControlJob)
	case c.Start != nil:
		return a.applyStart(c.Start)
	case c.End != nil:
		return a.applyEnd(c.End)
	case c.RollBack != nil:
		return a.applyRollBack(c.RollBack)
	case c.File != nil:
		return a.applyFile(c.File)
	case c.Checkpoint != nil:
		return a.applyCheckpoint(c.Checkpoint)
	case c.Quarantine != nil:
		return a.applyQuarantine(c.Quarantine)
	case c.Release != nil:
		return a.applyRelease(c.Release)
	case c.Revoke != nil:
		return a.applyRevoke(c.Revoke)
	case c.SetCredentialKey != nil:
		return a.applySetCredentialKey(c.SetCredentialKey)
	case c.SetAttack != nil:
		return a.applySetAttack(c.SetAttack)
	case c.Adopt != nil:
		return a.applyAdopt(c.Adopt)
	case c.Reconcile != nil:
		return a.applyReconcile(c.Reconcile)
	case c.SetTarget != nil:
		return a.applySetTarget(c.SetTarget)
	case c.Deliver != nil:
		return a.applyDeliver(c.Deliver)
	case c.SetLevel != nil:
		a.raiseLevel(c.SetLevel.Level)
		return Result{}
	default:
		return a.applyNote(c.Note)
	}
}

// countSet returns how many of the command's pointers are set.
func (c *Command) countSet() int {
	n := 0
	for _, set := range []bool{
		c.Join != nil, c.Leave != nil, c.SetView != nil, c.Progress != nil, c.Submit != nil, c.ControlJob != nil, c.Start != nil,
		c.End != nil, c.RollBack != nil, c.File != nil, c.Checkpoint != nil, c.Quarantine != nil, c.Release != nil,
		c.Note != nil, c.Revoke != nil, c.SetCredentialKey != nil, c.SetLevel != nil, c.SetAttack != nil, c.Adopt != nil,
		c.SetTarget != nil, c.Deliver != nil, c.Reconcile != nil,
	} {
		if set {
			n++
		}
	}
	return n
}

// applier executes one log entry and collects the events that it emits.
type applier struct {
	*State
	time   int64 // of the entry, in Unix nanoseconds
	events []Event
}

func failf(format string, args ...any) Result { return Result{Err: fmt.Errorf(format, args...)} }

// emit appends an event to the event log, evicting the oldest one if the log is full.
func (a *applier) emit(e Event) {
	a.Sequence++
	e.Sequence = a.Sequence
	e.Time = a.time
	e.Text = truncate(e.Text, maxText)
	e.Advice = truncate(e.Advice, maxText)
	if a.Level < typedLevel {
		e.JobState = ""
		e.Waiting = ""
		e.OutageSeconds = 0
	}
	if len(a.Events) >= maxEvents {
		a.Events = a.Events[len(a.Events)-maxEvents+1:]
	}
	a.Events = append(a.Events, e)
	a.events = append(a.events, e)
}

// truncate shortens s to at most n bytes of valid UTF-8.
func truncate(s string, n int) string {
	if len(s) > n {
		s = s[:n]
	}
	return strings.ToValidUTF8(s, "")
}

// finiteOrZero returns x, or 0 if x is NaN or infinite, which JSON cannot encode.
func finiteOrZero(x float64) float64 {
	if math.IsNaN(x) || math.IsInf(x, 0) {
		return 0
	}
	return x
}

// applyNote logs a note as an event. With n.Waits it also records why the queued job is waiting.
func (a *applier) applyNote(n *Note) Result {
	if n.Topic == "" || n.Text == "" {
		return failf("note without topic or text: %w", ErrCommand)
	}
	e := Event{
		Topic: truncate(n.Topic, maxName), Text: n.Text, Advice: n.Advice, Warning: n.Warning, Worker: n.Worker,
		View:          a.LatestView(n.Job).Number,
		OutageSeconds: finiteOrZero(n.OutageSeconds),
	}
	if archived := a.findArchived(n.Job); archived != nil && n.Copied && a.Level >= deliveryLevel {
		archived.Uncopied = "" // the event has no job, because its logs are final
	} else if archived != nil && n.Topic == TopicResult && a.Level >= resultsLevel {
		e.Job = n.Job
	} else if n.Job != "" {
		j := a.Job(n.Job)
		if j == nil {
			return failf("note about job %q: %w", truncate(n.Job, maxName), ErrUnknown)
		}
		if n.Waits {
			if j.State != JobQueued {
				return failf("record why %s is waiting: it is %s: %w", j.ID, j.State, ErrState)
			}
			a.setReason(j, WaitReason(truncate(string(n.Wait), maxName)), truncate(n.Text, maxText))
			e.Waiting = j.Wait
		}
		if n.Copied {
			j.Uncopied = ""
		}
		e.Job = j.ID
		e.Update = j.Update
	}
	a.emit(e)
	return Result{Events: a.events}
}
