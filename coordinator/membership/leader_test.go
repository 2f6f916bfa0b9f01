package membership

import (
	"testing"
	"time"
)

// leaderTest is a State and a Leader without simulated workers: the test sends every Status itself.
type leaderTest struct {
	t      *testing.T
	state  *State
	leader *Leader
	now    time.Duration
	index  uint64
}

// newLeaderTest starts from newRunningState. Workers 10 and 11 are connected and have the state of
// update 0.
func newLeaderTest(t *testing.T) (c *leaderTest, sessions [2]uint64) {
	s, _ := newRunningState(t)
	c = &leaderTest{t: t, state: s, now: time.Second, index: s.Index}
	c.leader = NewLeader(LeaderConfig{Timeouts: Timeouts(time.Second), MinWorkers: 1}, s, c.now)
	for i, id := range []uint64{10, 11} {
		sessions[i] = c.leader.Connected(c.now, id)
		c.sendStatus(id, Status{CaughtUp: true, Phase: Computing})
	}
	c.converge()
	return c, sessions
}

func (c *leaderTest) sendStatus(id uint64, st Status) bool {
	st.Job, st.View = "job-1", c.state.View.Number
	return c.leader.HandleHeartbeat(c.now, id, st)
}

func (c *leaderTest) apply(cmd Command) Result {
	c.t.Helper()
	c.index++
	r := c.state.Apply(c.index, cmd)
	if r.Err != nil {
		c.t.Fatalf("%+v: %v", cmd, r.Err)
	}
	return r
}

// converge applies the leader's commands until it proposes no more, and returns them.
func (c *leaderTest) converge() (all []Command) {
	c.t.Helper()
	for range 20 {
		commands := c.leader.Decide(c.now, c.state)
		if len(commands) == 0 {
			return all
		}
		for _, cmd := range commands {
			c.apply(cmd)
		}
		all = append(all, commands...)
	}
	c.t.Fatal("the leader does not converge")
	return nil
}

func TestDisconnectOfReplacedSessionIsIgnored(t *testing.T) {
	c, sessions := newLeaderTest(t)
	c.leader.Connected(c.now, 10)
	c.leader.Disconnected(c.now, 10, sessions[0], "connection reset")
	if got := c.converge(); len(got) != 0 {
		t.Errorf("after a replaced session ended: got %+v, want no commands", got)
	}
	c.leader.Disconnected(c.now, 11, sessions[1], "connection reset")
	if got := c.converge(); len(got) != 2 || got[0].Leave == nil || got[0].Leave.Worker != 11 || got[1].SetView == nil {
		t.Errorf("after the current session ended: got %+v, want a Leave and a SetView", got)
	}
}

func TestWorkerKeepsIDAfterLeaderChange(t *testing.T) {
	c, _ := newLeaderTest(t)
	c.leader = NewLeader(c.leader.config, c.state, c.now)
	h := testHello("a", "cpu:0")
	h.Previous = 10
	if a := c.leader.Admit(c.now, c.state, h); a.Resume != 10 {
		t.Errorf("worker 10 reconnects: got %+v, want it to resume", a)
	}
	h.PID++
	if a := c.leader.Admit(c.now, c.state, h); a.Resume != 0 || len(a.Commands) != 2 || a.Commands[0].Leave == nil || a.Commands[1].Join == nil {
		t.Errorf("another process has its device: got %+v, want a Leave and a Join", a)
	}
}

// A worker whose connection broke before the Welcome may send another Hello before the leader
// notices. That refusal must not be fatal.
func TestWorkerRetriesAfterMissedWelcome(t *testing.T) {
	c, sessions := newLeaderTest(t)
	same, other := testHello("a", "cpu:0"), testHello("a", "cpu:0")
	other.PID++
	for h, want := range map[Hello]RefusalKind{same: RefuseFenced, other: RefuseConfiguration} {
		c.index++
		for _, r := range []*Refusal{c.leader.Admit(c.now, c.state, h).Refusal, c.state.Apply(c.index, Command{Join: &Join{h}}).Refusal} {
			if r == nil || r.Kind != want {
				t.Errorf("process %d: got %+v, want %s", h.PID, r, want)
			}
		}
	}
	c.leader.Disconnected(c.now, 10, sessions[0], "connection reset")
	if a := c.leader.Admit(c.now, c.state, same); len(a.Commands) != 2 || a.Commands[1].Join == nil {
		t.Errorf("once its first session has ended: got %+v, want a Leave and a Join", a)
	}
}

func TestSuspendedLeaderRemovesNoWorkers(t *testing.T) {
	c, _ := newLeaderTest(t)
	c.now += time.Minute // SIGSTOP, SIGCONT
	if got := c.converge(); len(got) != 0 {
		t.Errorf("after a minute of suspension: got %+v, want no commands", got)
	}
	for range 12 { // now the workers really are silent
		c.now += 100 * time.Millisecond
		c.leader.Decide(c.now, c.state)
	}
	if got := c.converge(); len(got) == 0 || got[0].Leave == nil || got[0].Leave.Cause != Silent {
		t.Errorf("after 1.2 s of silence: got %+v, want a Leave with cause Silent", got)
	}
}

func TestDrainSavesNewestState(t *testing.T) {
	c, _ := newLeaderTest(t)
	c.sendStatus(10, Status{CaughtUp: true, Update: 2, Phase: Computing})
	c.sendStatus(11, Status{CaughtUp: false, Phase: Copying})
	c.apply(Command{ControlJob: &ControlJob{Job: "job-1", Action: Drain}})
	c.converge()
	if v := c.state.View; !v.Save || len(v.Members) != 1 || v.Members[0].Worker != 10 {
		t.Fatalf("view %+v, want worker 10 to save", v)
	}
	c.sendStatus(11, Status{CaughtUp: true, Update: 3, Phase: Ready}) // it caught up before it received the view
	c.converge()
	if v := c.state.View; !v.Save || len(v.Members) != 2 {
		t.Fatalf("view %+v, want both, because worker 11 has a newer state", v)
	}
	for _, id := range []uint64{10, 11} {
		c.sendStatus(id, Status{CaughtUp: true, Update: 3, Phase: Paused})
	}
	c.apply(Command{File: &File{Job: "job-1", Node: "a", File: FileState{Path: "u", SHA256: "x"}}})
	c.apply(Command{Checkpoint: &Checkpoint{Job: "job-1", Name: "update-00000003", Update: 3, Files: []string{"u"}}})
	c.converge()
	if j := c.state.Job("job-1"); j.State != JobPaused || !j.Parked {
		t.Errorf("the job is %s, want it paused and parked", j.State)
	}
}

func TestProgressCommitsSlowestMembersUpdate(t *testing.T) {
	c, _ := newLeaderTest(t)
	c.sendStatus(10, Status{CaughtUp: true, Update: 3})
	c.sendStatus(11, Status{CaughtUp: true, Update: 2})
	c.now += 100 * time.Millisecond
	c.converge()
	if c.state.Jobs[0].Update != 2 {
		t.Errorf("members at updates 3 and 2: got committed update %d, want 2", c.state.Jobs[0].Update)
	}
	// A member that has not reconnected to the new leader may be behind the others.
	c.leader = NewLeader(c.leader.config, c.state, c.now)
	c.leader.Connected(c.now, 10)
	c.sendStatus(10, Status{CaughtUp: true, Update: 4})
	c.now += 100 * time.Millisecond
	c.converge()
	if c.state.Jobs[0].Update != 2 {
		t.Errorf("one member has not reported: got committed update %d, want 2", c.state.Jobs[0].Update)
	}
}

func TestRoutineHeartbeatIsNotUrgent(t *testing.T) {
	c, _ := newLeaderTest(t)
	c.sendStatus(10, Status{CaughtUp: true, Phase: Computing, Update: 1})
	for what, st := range map[string]Status{"an update": {Update: 2}, "a phase": {Phase: Reducing}, "progress": {Progress: 7}} {
		st.CaughtUp = true
		if c.sendStatus(10, st) {
			t.Errorf("%s is urgent", what)
		}
	}
	for what, st := range map[string]Status{
		"leaving": {Leaving: true}, "a failure": {Failure: "x"}, "the end": {Finished: true},
		"a fault": {Fault: &Fault{View: 1, Suspect: 11}},
	} {
		st.CaughtUp = true
		if !c.sendStatus(10, st) {
			t.Errorf("%s is not urgent", what)
		}
	}
}

func TestTimeoutsMeetDocumentedBounds(t *testing.T) {
	x := Timeouts(time.Second)
	if silence := x.FailAfter + x.Heartbeat; silence > 1500*time.Millisecond {
		t.Errorf("silence is detected after %v, want at most 1.5 s", silence)
	}
	fastElection := 2*x.Election <= 2*time.Second
	ordered := x.Election <= x.Grace && x.Grace <= x.PauseAfter
	fastRecovery := x.FaultWait+x.Heartbeat <= 200*time.Millisecond && x.Drain <= 10*time.Second
	if !fastElection || !ordered || !fastRecovery {
		t.Errorf("got %+v, want a new leader within 2 s, a new ring within 0.2 s and a drain within 10 s", x)
	}
}

// The last workers with the state stay while saving makes progress. If it stalls, they are released
// with Unsaved set.
func TestLeavingWorkersWaitUnlessSaveStalls(t *testing.T) {
	for _, stalls := range []bool{false, true} {
		c, _ := newLeaderTest(t)
		status := Status{CaughtUp: true, Update: 3, Phase: Saving, Leaving: true}
		var left []*Leave
		run := func(d time.Duration, progress uint64) {
			for end := c.now + d; c.now < end; c.now += 100 * time.Millisecond {
				c.sendStatus(11, Status{CaughtUp: true, Update: 3, Phase: Ready, Leaving: true}) // it waits for the writer
				status.Progress += progress
				c.sendStatus(10, status)
				for commands := c.leader.Decide(c.now, c.state); len(commands) > 0; commands = c.leader.Decide(c.now, c.state) {
					for _, command := range commands {
						if c.apply(command); command.Leave != nil {
							left = append(left, command.Leave)
						}
					}
				}
			}
		}
		if run(2*time.Minute, 1); len(left) > 0 || !c.state.View.Save {
			t.Fatalf("during a slow upload %d workers were released, and the view is %+v", len(left), c.state.View)
		}
		if !stalls {
			c.apply(Command{File: &File{Job: "job-1", Node: "a", File: FileState{Path: "u", SHA256: "x"}}})
			c.apply(Command{Checkpoint: &Checkpoint{Job: "job-1", Name: "update-00000003", Update: 3, Files: []string{"u"}}})
		}
		if run(8*time.Second, 0); len(left) != 2 {
			t.Fatalf("stalled %t: %d workers were released, want both", stalls, len(left))
		}
		for _, l := range left {
			if r := l.refusal(Event{}); r.Kind != RefuseDrained || r.Unsaved != stalls {
				t.Errorf("stalled %t: got %+v", stalls, r)
			}
		}
	}
}
