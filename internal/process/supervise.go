package process

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"mp/internal/ctxtime"
	"mp/internal/exitcode"
	"mp/internal/fastpath"
	"mp/internal/host"
)

// Restart backoff. The first delay is short because most crashes are transient. It then doubles, so
// that a crash-looping worker does not keep interrupting the others. Running for StableAfter resets
// the count. A child that never ran that long is abandoned after maxCrashes crashes.
const (
	InitialBackoff = 200 * time.Millisecond
	MaxBackoff     = 30 * time.Second
	StableAfter    = 10 * time.Second
	maxCrashes     = 6
)

// A child is abandoned after maxOOMKills consecutive out-of-memory kills. Running for oomResetAfter
// resets the count, because another process may have used the memory.
const (
	maxOOMKills   = 3
	oomResetAfter = 10 * time.Minute
)

// A child is abandoned after maxHardwareFailures consecutive failures of its GPU. One restart is worthwhile, because
// a new process can use a GPU that has retired a bad page. Running for hardwareResetAfter resets the count.
const (
	maxHardwareFailures = 2
	hardwareResetAfter  = time.Hour
)

// StopGrace is how long a child may take to exit after SIGTERM. A worker releases its shards within
// 10 s.
const StopGrace = 12 * time.Second

// Decision is the response to a child's exit.
type Decision struct {
	Restart bool
	Backoff time.Duration // delay before the restart
	Failed  bool          // the child failed and is not restarted
	Dropped bool          // the child failed, and the other workers continue without it
}

// RestartPolicy decides from a child's exit history whether to restart it.
type RestartPolicy struct {
	Crashes   int  // crashes since the child last ran for StableAfter
	WasStable bool // the child has run for StableAfter at least once
	oomKills  int  // consecutive out-of-memory kills

	hardwareFailures int // consecutive failures of its GPU
}

// onHardwareFailure handles a failure of the child's GPU after the given uptime.
func (c *RestartPolicy) onHardwareFailure(uptime time.Duration) Decision {
	if uptime >= hardwareResetAfter {
		c.hardwareFailures = 0
	}
	c.hardwareFailures++
	if c.hardwareFailures >= maxHardwareFailures {
		return Decision{Failed: true}
	}
	return Decision{Restart: true, Backoff: InitialBackoff}
}

// OnOOMKill handles an out-of-memory kill after the given uptime. If other workers remain, the
// child is not restarted, because memory would run out again.
func (c *RestartPolicy) OnOOMKill(uptime time.Duration, hasPeers bool) Decision {
	if uptime >= oomResetAfter {
		c.oomKills = 0
	}
	c.oomKills++
	if hasPeers || c.oomKills >= maxOOMKills {
		return Decision{Failed: true, Dropped: hasPeers}
	}
	return Decision{Restart: true, Backoff: InitialBackoff << c.oomKills}
}

// OnExit counts an exit with the given code and uptime, and decides whether and when to restart the
// child.
func (c *RestartPolicy) OnExit(code int, uptime time.Duration) Decision {
	switch code {
	case exitcode.Done, exitcode.Drained:
		return Decision{}
	case exitcode.BadInput:
		return Decision{Failed: true}
	}

	if uptime >= StableAfter {
		c.Crashes = 0
		c.WasStable = true
	}
	c.Crashes++
	if c.Crashes >= maxCrashes && !c.WasStable {
		return Decision{Failed: true}
	}
	return Decision{Restart: true, Backoff: min(InitialBackoff<<min(c.Crashes-1, 16), MaxBackoff)}
}

// Supervisor keeps one child running. Current and Starts may be called concurrently with Run.
type Supervisor struct {
	Config    Config
	OnFailure func(text string, lines []string) // optional; reports each unexpected exit with the child's last output
	// TryDrop is called after an out-of-memory kill. It reports whether other workers can continue
	// without this child, which is then not restarted. Nil means that they cannot.
	TryDrop func() bool
	// OOMKills returns the kernel's count of out-of-memory kills. If nil, this machine's counter is
	// used.
	OOMKills func() int
	// Grace is the time between SIGTERM and SIGKILL; 0: StopGrace.
	Grace time.Duration
	// Joined reports whether the child that has just exited had joined a cluster. After a failure
	// other than exitcode.BadInput, such a child is restarted with the initial backoff, because the
	// coordinator quarantines a bad device and fails a bad job. A child that exits with an error
	// before its first join is not restarted, unless it gave up a fast path or its GPU failed. If
	// Joined is nil, only exit codes and uptimes count.
	Joined func() bool

	mu      sync.Mutex
	child   *Process
	started int
}

// Current returns the running child, or nil between restarts.
func (s *Supervisor) Current() *Process {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.child
}

// Starts returns how many times the child was started.
func (s *Supervisor) Starts() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.started
}

// Run starts the child and restarts it after crashes, until it exits permanently or ctx is
// cancelled, which stops it. It returns the last process, or nil if ctx was cancelled during a
// backoff. lost reports that the child failed and is not restarted.
func (s *Supervisor) Run(ctx context.Context) (last *Process, lost bool, err error) {
	// Each process of this worker finds the fast paths that its predecessors gave up or crashed in.
	journal, err := fastpath.NewFile()
	if err != nil {
		return nil, true, err
	}
	defer journal.Close()

	var policy RestartPolicy
	var previous *Process
	joined := false
	kills := s.OOMKills
	if kills == nil {
		kills = host.Local.OOMKills
	}

	for {
		before := kills()
		p, err := Start(s.Config.withJournal(journal))
		if err != nil {
			return nil, true, err
		}

		s.setChild(p, 1)
		select {
		case <-p.Done:
		case <-ctx.Done():
			p.stop(cmp.Or(s.Grace, StopGrace))
		}
		s.setChild(nil, 0)
		if ctx.Err() != nil {
			return p, false, nil
		}

		var decision Decision
		p.OutOfMemory = p.KilledBy == syscall.SIGKILL && kills() > before
		p.stuckCall = fastpath.TakeStuckCall(journal)
		p.readDeviceFailure(journal, previous)
		previous = p

		hasJoined := s.Joined != nil && s.Joined()
		joined = joined || hasJoined
		neverJoined := s.Joined != nil && !joined
		switch {
		case p.HardwareFailed:
			decision = policy.onHardwareFailure(p.uptime)
		case hasJoined:
			policy = RestartPolicy{hardwareFailures: policy.hardwareFailures}
			decision = policy.OnExit(p.Code, 0)
		case p.stuckCall != "": // cannot recur, because the next process does without that fast path
			decision = Decision{Restart: true, Backoff: InitialBackoff}
		case p.DeviceFailure != "": // like a crash, it may make the next process give up a fast path
			decision = policy.OnExit(p.Code, p.uptime)
		case neverJoined && (p.Code == exitcode.Failed || p.Code == exitcode.BadInput):
			return p, true, nil
		case p.OutOfMemory:
			decision = policy.OnOOMKill(p.uptime, s.TryDrop != nil && s.TryDrop())
		default:
			decision = policy.OnExit(p.Code, p.uptime)
		}

		if p.Code != exitcode.Done && p.Code != exitcode.Drained {
			s.reportFailure(p, decision)
		}
		if !decision.Restart {
			return p, decision.Failed, nil
		}

		if ctxtime.Sleep(ctx, decision.Backoff) != nil {
			return nil, false, nil
		}
	}
}

// readDeviceFailure sets DeviceFailure and HardwareFailed of p, which has exited. previous may be nil.
func (p *Process) readDeviceFailure(journal *os.File, previous *Process) {
	p.DeviceFailure, p.HardwareFailed = fastpath.TakeDeviceFailure(journal)

	// A GPU that has fallen off the bus is missing for the next process, which takes that for a wrong --gpu.
	refusedAtStart := p.Code == exitcode.BadInput && p.uptime < StableAfter
	if refusedAtStart && previous != nil && previous.HardwareFailed {
		p.DeviceFailure = previous.DeviceFailure
		p.HardwareFailed = true
	}
}

// withJournal returns a copy of c whose process inherits the journal of fast paths.
func (c Config) withJournal(journal *os.File) Config {
	c.ExtraEnv = append(slices.Clip(c.ExtraEnv), fmt.Sprintf("%s=%d", fastpath.Variable, 3+len(c.Files)))
	c.Files = append(slices.Clip(c.Files), journal)
	return c
}

// setChild sets the current child and adds starts to the number of starts.
func (s *Supervisor) setChild(p *Process, starts int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.child = p
	s.started += starts
}

// failureLogLines is the number of output lines reported with a failure.
const failureLogLines = 6

// reportFailure calls OnFailure with the reason for p's exit and the decision. After a crash, an
// early exit or a final failure, it adds p's last output.
func (s *Supervisor) reportFailure(p *Process, decision Decision) {
	if s.OnFailure == nil {
		return
	}

	next := fmt.Sprintf("restarting in %s", decision.Backoff)
	switch {
	case decision.Dropped:
		next = "not restarting it, to leave memory for the other workers"
	case decision.Failed:
		next = "not restarting it"
	}

	var lines []string
	abandoned := decision.Failed && !p.OutOfMemory
	exitedEarly := p.uptime < StableAfter && p.Code >= 0
	needsOutput := abandoned || exitedEarly || p.Code == exitCrashed
	if needsOutput && p.DeviceFailure == "" {
		lines = LastLines(p.Log, failureLogLines)
	}
	s.OnFailure(fmt.Sprintf("%s (pid %d) exited after %.1f s: %s; %s", p.Name, p.Pid, p.uptime.Seconds(), p.ExitReason(), next), lines)
}
