package membership

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"mp/internal/quantity"
)

// testCluster is a cluster of simulated workers. A step takes one tick, or more while a worker is
// slow.
type testCluster struct {
	t               *testing.T
	config          LeaderConfig
	state           *State
	twin            *State // gets the same commands, as JSON
	leader          *Leader
	index           uint64
	now             time.Duration
	workers         []*testWorker
	remainingTicks  map[string]float64 // by job: remaining ticks of the current step
	earlyStopEpochs uint32             // epochs after which the workers stop a job early; 0: they do not
	coreWait        float64            // seconds per step that the first worker with the most shards waits for a core
	out             bytes.Buffer
}

const baseShardSeconds = 0.01 // seconds

// testWorker is a simulated worker.
type testWorker struct {
	attackError string
	attackStuck bool

	name           string
	id             uint64
	session        uint64
	hello          Hello
	status         Status
	alive, stopped bool
	copying        int // ticks left
	shardSeconds   float64
	pid            uint32
	refused        string
	saved          bool
	skew, inbound  float64
	link           float64 // seconds that the gradient takes over its machine's link
	stuck          bool
	options        map[string]string
	switchTo       string
	accuses        string // name of a worker that it blames for a fault in every view
}

// isActive reports whether the worker is running and its session has not been closed.
func (a *testWorker) isActive() bool { return a.alive && !a.stopped && a.refused == "" }

// resolveTestOptions chooses bf16 for any workers.
func resolveTestOptions(o UnresolvedJob) (map[string]json.RawMessage, string) {
	return map[string]json.RawMessage{"precision": json.RawMessage(`"bf16"`), "epochs": json.RawMessage(`1`)}, fmt.Sprintf("bf16 for %d", len(o.Workers))
}

const tick = 100 * time.Millisecond

func newTestCluster(t *testing.T) *testCluster {
	return &testCluster{
		t:      t,
		config: LeaderConfig{Timeouts: Timeouts(time.Second), MinWorkers: 1, ResolveOptions: resolveTestOptions},
		state:  &State{Level: Level}, twin: &State{Level: Level}, remainingTicks: map[string]float64{},
	}
}

func (s *testCluster) electLeader(node string) {
	s.config.Node = node
	s.leader = NewLeader(s.config, s.state, s.now)
}

func (s *testCluster) worker(name string) *testWorker {
	for _, a := range s.workers {
		if a.name == name {
			return a
		}
	}
	s.t.Fatalf("no worker %q", name)
	return nil
}

func (s *testCluster) startWorker(name string, o map[string]string) {
	i := slices.IndexFunc(s.workers, func(a *testWorker) bool { return a.name == name })
	if i < 0 {
		i = len(s.workers)
		s.workers = append(s.workers, &testWorker{name: name})
	}
	a := s.workers[i]
	pid, id, hello := a.pid, a.id, a.hello
	*a = testWorker{name: name, options: maps.Clone(o), alive: true, pid: pid + 100, shardSeconds: max(atof(o["speed"]), baseShardSeconds), link: atof(o["link"])}
	or := func(key, fallback string) string {
		if v := o[key]; v != "" {
			return v
		}
		return fallback
	}
	a.hello = Hello{
		Version: or("version", "1.0"), Host: or("host", hello.Host),
		Device: or("device", hello.Device), Address: or("address", "host:"+name), PID: a.pid, Name: "worker " + name,
		Previous: id, Arithmetic: o["arith"],
		Data: Dataset{
			TrainSHA256: or("train", "aaaa"), ValSHA256: "bbbb", Directory: "/data",
			TrainImages: uint32(atoi(o["images"], 100)), ValImages: 50, Classes: uint32(atoi(o["classes"], 100)),
		},
	}
	if a.hello.Host == "" {
		a.hello.Host = "a"
	}
	if a.hello.Device == "" {
		a.hello.Device = "cpu:" + name
	}
	a.hello.Machine = a.hello.Host
	s.sendHello(a)
}

func (s *testCluster) sendHello(a *testWorker) {
	if a.id != 0 {
		a.hello.Previous = a.id
	}
	r := s.leader.Admit(s.now, s.state, a.hello)
	switch {
	case r.Refusal != nil:
		s.printf("%6.1f worker %s is refused (%s): %s; %s", s.now.Seconds(), a.name, r.Refusal.Kind, r.Refusal.Text, r.Refusal.Advice)
		a.alive, a.id = false, 0
		return
	case r.Resume != 0:
		a.id = r.Resume
	}
	for i, c := range r.Commands {
		if res := s.apply(c); i == len(r.Commands)-1 {
			a.id = res.Worker
		}
	}
	a.session = s.leader.Connected(s.now, a.id)
	if offers := a.options["offers"]; offers != "" {
		s.leader.SetCapabilities(a.id, Capabilities{
			Prepares: true, Arithmetics: strings.Split(offers, ","), TestVector: a.options["vector"], Libtorch: a.options["libtorch"],
			JobKey: a.options["key"], ThenShare: a.options["share"] != "", ExpectedWorkers: atoi(a.options["expect"], 0),
		})
	}
	a.status.View = 0
	if a.status.Phase == Loading {
		a.status.Phase = Ready
	}
	s.leader.HandleHeartbeat(s.now, a.id, a.status)
}

// apply applies a command to the state and, through JSON, to the twin. It prints the resulting
// events.
func (s *testCluster) apply(c Command) Result {
	s.index++
	c.Time = int64(1e18) + int64(s.now)
	text, err := json.Marshal(c)
	if err != nil {
		s.t.Fatalf("encode %+v: %v", c, err)
	}
	var d Command
	if err := json.Unmarshal(text, &d); err != nil {
		s.t.Fatal(err)
	}
	r := s.state.Apply(s.index, c)
	s.twin.Apply(s.index, d)
	if r.Err != nil {
		s.printf("%6.1f refused: %v", s.now.Seconds(), r.Err)
	}
	for _, e := range r.Events {
		mark := " "
		if e.Warning {
			mark = "!"
		}
		extra := ""
		if e.DetectSeconds > 0 {
			extra += fmt.Sprintf(" [noticed after %s]", quantity.FormatSeconds(e.DetectSeconds))
		}
		if e.Advice != "" {
			extra += " (" + e.Advice + ")"
		}
		s.printf("%6.1f%s%-10s %s%s", s.now.Seconds(), mark, e.Topic, e.Text, extra)
	}
	if r.View {
		s.printView()
	}
	if c.Leave != nil && r.Refusal != nil {
		for _, a := range s.workers {
			if a.id == c.Leave.Worker {
				a.refused = string(r.Refusal.Kind)
			}
		}
	}
	return r
}

func (s *testCluster) printView() {
	v := s.state.View
	text := fmt.Sprintf("       view %d:", v.Number)
	for _, m := range v.Members {
		text += fmt.Sprintf(" %s%v", strings.TrimPrefix(s.state.Worker(m.Worker).shortName(), "worker "), m.Shards)
	}
	if len(v.Members) == 0 {
		text += " nobody, waiting for " + string(v.Waiting)
	}
	if v.Save {
		text += " saves"
	}
	s.printf("%s", text)
}

// converge applies the leader's commands until it proposes no more.
func (s *testCluster) converge() {
	for range 20 {
		commands := s.leader.Decide(s.now, s.state)
		if len(commands) == 0 {
			return
		}
		for _, c := range commands {
			s.apply(c)
		}
	}
	s.t.Errorf("at %v the leader does not converge", s.now)
}

// checkReplicas fails the test if the replicas differ. A difference persists, so checking after
// each script command is enough.
func (s *testCluster) checkReplicas() {
	a, err := json.Marshal(s.state)
	if err != nil {
		s.t.Fatal(err)
	}
	if b, _ := json.Marshal(s.twin); !bytes.Equal(a, b) {
		s.t.Fatalf("two replicas differ:\n%s\n%s", a, b)
	}
}

// step advances the cluster by one tick.
func (s *testCluster) step() {
	s.now += tick
	for _, a := range s.workers {
		if !a.alive || a.stopped {
			continue
		}
		switch a.refused { // a worker notices a closed session only while it runs
		case "fenced":
			a.refused = ""
			s.sendHello(a)
		case "drained", "finished":
			s.printf("%6.1f worker %s exits: %s", s.now.Seconds(), a.name, a.refused)
			a.alive = false
			if a.switchTo != "" {
				a.options["arith"] = a.switchTo
				s.startWorker(a.name, a.options)
			}
		}
	}
	var views []View
	for v := range s.state.Views() {
		views = append(views, *v)
	}
	for i := range views {
		s.train(&views[i])
	}
	for _, a := range s.workers {
		if !a.isActive() || a.id == 0 {
			continue
		}
		if s.state.ViewWith(a.id) == nil {
			a.status.Phase, a.status.View = Ready, s.state.LatestView(a.status.Job).Number
			if s.state.ViewOf(a.status.Job) == nil {
				a.status = Status{Phase: Ready, View: a.status.View, Leaving: a.status.Leaving, Progress: a.status.Progress, Prepared: a.status.Prepared}
			}
		}
		s.handleAssignments(a)
		a.status.DiskFault = a.options["disk"]
		if a.stuck && a.status.DiskFault != "" { // it retries a checkpoint
			a.status.Phase = Saving
		}
		s.leader.HandleHeartbeat(s.now, a.id, a.status)
	}
	s.converge()
}

// handleAssignments updates a worker's status with its replies to the leader's Needs.
func (s *testCluster) handleAssignments(a *testWorker) {
	var needs []Need
	if needs, a.switchTo = s.leader.Assignments(a.id); a.switchTo != "" {
		a.status.Leaving = true
	}
	before := a.status.Prepared
	a.status.Prepared = nil
	for _, n := range needs {
		p := Prepared{Job: n.Job, Data: a.hello.Data}
		if p.Data.TrainSHA256 = cmp.Or(n.Data.TrainSHA256, p.Data.TrainSHA256); p.Data.TrainSHA256 == a.options["lacks"] {
			p.Waiting = "downloading the dataset"
			p.Delay = DatasetPending
		}
		if n.Attack {
			p = Prepared{Job: n.Job, Part: uint64(max(n.Part, 0)), Waiting: a.attackError}
			if i := slices.IndexFunc(before, func(p Prepared) bool { return p.Job == n.Job }); i >= 0 && n.Part == KeepPart {
				p = before[i]
			}
			a.status.Progress += uint64(boolToInt(p.Part > 0 && !a.attackStuck))
		}
		a.status.Prepared = append(a.status.Prepared, p)
	}
}

// train simulates one tick of training in a view.
func (s *testCluster) train(v *View) {
	job := s.state.Job(v.Job)
	healthy := job != nil && len(v.Members) > 0
	var members []*testWorker
	target := uint64(0)
	found := false
	for _, m := range v.Members {
		i := slices.IndexFunc(s.workers, func(a *testWorker) bool { return a.id == m.Worker && a.isActive() })
		if i < 0 {
			healthy = false
			continue
		}
		a := s.workers[i]
		members = append(members, a)
		if a.status.Job == v.Job && a.status.CaughtUp && a.status.Update >= v.Committed {
			target, found = max(target, a.status.Update), true
		}
	}
	for _, a := range members {
		m := v.findMember(a.id)
		a.status.Fault = nil
		if a.status.View != v.Number {
			a.status.View, a.status.Phase, a.saved, a.status.StepTime = v.Number, Computing, false, StepTime{}
			if a.status.Job != v.Job {
				a.status.Finished, a.status.Failure = false, ""
			}
			upToDate := a.status.Job == v.Job && a.status.CaughtUp && a.status.Update == target
			if !found { // a fresh view
				a.status.Job, a.status.CaughtUp, a.status.Update = v.Job, true, v.CheckpointUpdate
			} else if !upToDate {
				a.status.Job, a.status.CaughtUp, a.status.Update, a.copying = v.Job, false, 0, 3
			}
		} else if !a.status.CaughtUp {
			if a.copying--; a.copying <= 0 {
				a.status.CaughtUp, a.status.Update = true, target
			}
		}
		if a.accuses != "" {
			suspect := s.worker(a.accuses).id
			a.status.Fault = &Fault{View: v.Number, Suspect: suspect, Kind: "checksum", Text: "a chunk does not have its checksum"}
			healthy = false
		}
		canCompute := a.status.CaughtUp || len(m.Shards) == 0
		healthy = healthy && canCompute && !a.stuck
	}
	if healthy && v.Save {
		if !members[0].saved && members[0].options["unsaving"]+members[0].options["disk"] == "" {
			members[0].saved = true
			s.saveCheckpoint(job)
		}
		healthy = false
	}
	if s.coreWait > 0 && len(members) > 0 {
		waiting := slices.MaxFunc(members, func(a, b *testWorker) int { return len(v.findMember(a.id).Shards) - len(v.findMember(b.id).Shards) })
		for _, a := range members {
			a.skew = 0
		}
		waiting.skew = s.coreWait
	}
	step, over := 0.0, 0.0
	for _, a := range members {
		if n := float64(len(v.findMember(a.id).Shards)); n > 0 {
			step = max(step, a.shardSeconds*n)
			over = max(over, (a.shardSeconds-baseShardSeconds)*n+a.skew)
		}
	}
	arrivals, firstArrival := map[*testWorker]float64{}, math.Inf(1) // at the all-reduce, in seconds from the start of a step
	for _, a := range members {
		compute := a.shardSeconds * float64(len(v.findMember(a.id).Shards))
		if compute == 0 && a.skew > 0 { // skew is how long the others wait for it
			compute = step
		}
		arrivals[a] = compute + a.skew
		firstArrival = min(firstArrival, arrivals[a])
	}
	epochs := s.earlyStopEpochs
	if job != nil && (epochs == 0 || epochs > job.Plan.Epochs) {
		epochs = job.Plan.Epochs
	}
	stepped := s.remainingTicks[v.Job] <= 0
	communication := s.communicationSeconds(members)
	if s.remainingTicks[v.Job]--; healthy && stepped {
		s.remainingTicks[v.Job] = over / (2 * baseShardSeconds)
		if s.config.StandbyAfter > 0 { // steps take as long as the workers report
			s.remainingTicks[v.Job] = math.Round((step+communication)/tick.Seconds()) - 1
		}
	}
	for _, a := range members {
		switch {
		case !healthy:
			if !a.stuck {
				a.status.Phase = Reducing
			}
		case a.status.CaughtUp && a.status.Update < job.updatesPerEpoch()*uint64(epochs):
			if stepped {
				a.status.Update++
			}
			a.status.Phase = Computing
		case a.status.CaughtUp:
			a.status.Finished = true
			a.status.Outcome = &Outcome{BestTop1: 44.02, BestTop5: 73.5, BestEpoch: 2, Epochs: epochs}
		}
		if !a.stuck && healthy {
			a.status.Progress++
		}
		if steps := job.updatesPerEpoch(); steps > 0 && a.status.CaughtUp {
			a.status.Replica = Replica{a.status.Update / steps * steps, a.options["replica"]}
			a.status.Validated = uint32(a.status.Update / steps)
			a.status.Ledger = ledgerOf(job, a.status.Update)
		}
		a.status.StepSeconds, a.status.ArrivalSkew, a.status.InboundDelay = step, arrivals[a]-firstArrival, a.inbound
		if len(v.findMember(a.id).Shards) > 0 {
			a.status.ShardSeconds = a.shardSeconds
		}
		if s.config.StandbyAfter > 0 && stepped && a.status.CaughtUp {
			compute := a.shardSeconds * float64(len(v.findMember(a.id).Shards))
			a.status.StepTime = StepTime{Compute: compute + 0.001, Communication: communication, Stragglers: step - compute}
		}
		if len(v.findMember(a.id).Shards) > 0 {
			a.status.StepTime.Data = atof(a.options["datawait"])
		}
	}
}

// communicationSeconds returns the time per step that a ring spends on its links, or waiting for a
// member without shards.
func (s *testCluster) communicationSeconds(ring []*testWorker) float64 {
	if s.config.StandbyAfter == 0 {
		return 0
	}
	machines, slowest, late := 0.0, 0.0, 0.0
	for i, a := range ring {
		a.inbound, late = 0, max(late, a.skew)
		if left := ring[(i+len(ring)-1)%len(ring)]; left.hello.Machine != a.hello.Machine {
			a.inbound = max(a.link, left.link)
			machines, slowest = machines+1, max(slowest, a.inbound)
		}
	}
	return late + slowest*2*(machines-1)/max(machines, 1)
}

// ledgerOf returns the entries that a worker reports at the given update: the current epoch and the
// previous one.
func ledgerOf(j *Job, update uint64) []LedgerEntry {
	steps := j.updatesPerEpoch()
	var out []LedgerEntry
	for e := uint64(0); e < uint64(j.Plan.Epochs); e++ {
		start := e * steps
		if update <= start || update > start+2*steps {
			continue
		}
		to := min(update, start+steps)
		x := LedgerEntry{Epoch: uint32(e), From: start, To: to, Images: j.countImages(start, start, to)}
		for id := range x.Images {
			x.Hash += Fingerprint(int32(id))
		}
		out = append(out, x)
	}
	return out
}

// saveCheckpoint records a checkpoint of the job's newest state.
func (s *testCluster) saveCheckpoint(j *Job) {
	update := uint64(0)
	for _, a := range s.workers {
		if a.alive && a.status.Job == j.ID && a.status.CaughtUp {
			update = max(update, a.status.Update)
		}
	}
	name := fmt.Sprintf("update-%08d", update)
	path := "checkpoints/" + name + "/manifest.json"
	s.apply(Command{File: &File{Job: j.ID, Node: "a", File: FileState{Path: path, Size: 10, SHA256: "cc"}}})
	r := s.apply(Command{Checkpoint: &Checkpoint{Job: j.ID, Name: name, Update: update, Files: []string{path}}})
	for _, f := range r.Dropped {
		s.printf("       not needed any more: %s", f)
	}
}
