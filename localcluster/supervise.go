package localcluster

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"syscall"
	"time"

	"mp/internal/limits"
)

// Pauses between a crash and the next start: the first is short, since most crashes are of the moment, and each further
// one twice as long, since a worker that cannot live must not keep the others from theirs. A child that has lived for
// SteadyAfter starts the count anew; one that never did is given up after giveUpAfter crashes.
const (
	FirstPause  = 200 * time.Millisecond
	LongPause   = 30 * time.Second
	SteadyAfter = 10 * time.Second
	giveUpAfter = 6
)

// Of a child that is killed because memory ran out: after so many times it is given up, and one that lived so long starts the count anew,
// since something else may have taken the memory.
const (
	memoryAtMost = 3
	memoryLasts  = 10 * time.Minute
)

// StopGrace is how long a child may take to end after SIGTERM: a worker hands its shards back within 10 s.
const StopGrace = 12 * time.Second

// Decision is what to do with a child that has ended.
type Decision struct {
	Again bool
	Pause time.Duration // before it starts again
	Lost  bool          // it will not start again although it did not end well
	Spare bool          // likewise, and others go on without it
}

// Crashes counts what decides whether a child starts again.
type Crashes struct {
	Row   int  // crashes without a steady life between them
	Lived bool // it once had a steady life: it can run here
	short int  // times in a row that memory ran out
}

// OutOfMemory decides by how long a child had lived that was killed because memory ran out. With others it would run out again, and they
// can do without it.
func (c *Crashes) OutOfMemory(lived time.Duration, others bool) Decision {
	if lived >= memoryLasts {
		c.short = 0
	}
	c.short++
	if others || c.short >= memoryAtMost {
		return Decision{Lost: true, Spare: others}
	}
	return Decision{Again: true, Pause: FirstPause << c.short}
}

// Ended decides by how the child ended and how long it had lived.
func (c *Crashes) Ended(code int, lived time.Duration) Decision {
	switch code {
	case ExitDone, ExitDrained:
		return Decision{}
	case ExitBadInput:
		return Decision{Lost: true}
	}
	if lived >= SteadyAfter {
		c.Row, c.Lived = 0, true
	}
	c.Row++
	if c.Row >= giveUpAfter && !c.Lived {
		return Decision{Lost: true}
	}
	return Decision{Again: true, Pause: min(FirstPause<<min(c.Row-1, 16), LongPause)}
}

// Supervisor keeps one child running. Run it in a goroutine of its own; current and stop are for others.
type Supervisor struct {
	Config ProcessConfig
	Say    func(text string, lines []string) // told of every unwanted end, with the child's last words; may be nil
	// Spare says whether others go on without this child, which is not started again then. It is asked when memory ran out; nil: none do.
	Spare func() bool
	// Kills counts the processes that the kernel ended because memory ran out; nil: this machine's.
	Kills func() int
	// Grace is the time between SIGTERM and SIGKILL; 0: StopGrace.
	Grace time.Duration
	// Joined reports whether the child that has just exited had joined a cluster. Such a child is always restarted at once: the coordinator
	// quarantines a bad device and fails a bad job. An error before the first join is final. nil: only lifetimes count.
	Joined func() bool

	mu      sync.Mutex
	child   *Process
	started int
}

// Current is the running child, nil between two lives.
func (s *Supervisor) Current() *Process {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.child
}

// Starts counts how often the child was started.
func (s *Supervisor) Starts() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.started
}

// Run starts the child again whenever it crashes, until it ends for good or ctx ends, which stops it. It returns how the
// child ended last, or nil if ctx ended before a restart; lost says that it ended badly and is not started again.
func (s *Supervisor) Run(ctx context.Context) (last *Process, lost bool, err error) {
	var count Crashes
	joined := false
	kills := s.Kills
	if kills == nil {
		kills = limits.Here.Kills
	}
	for {
		before := kills()
		p, err := StartProcess(s.Config)
		if err != nil {
			return nil, true, err
		}
		s.set(p, 1)
		select {
		case <-p.Done:
		case <-ctx.Done():
			p.stop(cmp.Or(s.Grace, StopGrace))
		}
		s.set(nil, 0)
		if ctx.Err() != nil {
			return p, false, nil
		}
		var f Decision
		p.OutOfMemory = p.KilledBy == syscall.SIGKILL && kills() > before
		switch {
		case s.Joined != nil && s.Joined():
			joined, count = true, Crashes{}
			f = count.Ended(p.Code, 0)
		case s.Joined != nil && !joined && (p.Code == ExitFailed || p.Code == ExitBadInput):
			return p, true, nil
		case p.OutOfMemory:
			f = count.OutOfMemory(p.lived, s.Spare != nil && s.Spare())
		default:
			f = count.Ended(p.Code, p.lived)
		}
		if p.Code != ExitDone && p.Code != ExitDrained {
			s.tell(p, f)
		}
		if !f.Again {
			return p, f.Lost, nil
		}
		timer := time.NewTimer(f.Pause)
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return nil, false, nil
		}
	}
}

func (s *Supervisor) set(p *Process, starts int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.child = p
	s.started += starts
}

// lastWords is the number of a child's last lines shown with its end.
const lastWords = 6

func (s *Supervisor) tell(p *Process, f Decision) {
	if s.Say == nil {
		return
	}
	next := fmt.Sprintf("restarting in %s", f.Pause)
	switch {
	case f.Spare:
		next = "not restarting it, to leave memory for the other workers"
	case f.Lost:
		next = "not restarting it"
	}
	var lines []string
	if f.Lost && !p.OutOfMemory || p.lived < SteadyAfter && p.Code >= 0 || p.Code == exitCrashed {
		lines = LastLines(p.Log, lastWords)
	}
	s.Say(fmt.Sprintf("%s (pid %d) exited after %.1f s: %s; %s", p.Name, p.Pid, p.lived.Seconds(), p.why(), next), lines)
}
