package sim

import (
	"encoding/json"
	"fmt"
	"time"

	"mp/coordinator/membership"
)

// Cluster benchmarks the control plane: it drives the replicated State and the Leader's decisions
// with many workers that only report their status. Every command is encoded and decoded as in the
// raft log, but there is no network or disk. It is not safe for concurrent use.
type Cluster struct {
	State *membership.State

	leader  *membership.Leader
	index   uint64 // of the last raft entry
	now     time.Duration
	update  uint64
	members []member
	steps   uint64 // per epoch
	batch   uint64
	ledger  membership.LedgerEntry // of the current epoch
}

// member is a worker of the cluster.
type member struct {
	id, session uint64
	device      int // index of its device in the cluster
}

// NewCluster returns a cluster in which the given number of workers, eight per machine, train a job
// with one shard each.
func NewCluster(workers int) (*Cluster, error) {
	c := &Cluster{State: membership.New(), steps: 100, batch: uint64(workers)}
	c.State.Level = membership.Level
	config := membership.LeaderConfig{Timeouts: membership.Timeouts(time.Second), MinWorkers: 1, Node: "coordinator-1"}
	c.leader = membership.NewLeader(config, c.State, 0)
	spec := fmt.Appendf(nil, `{"shards":%d,"batch-size":%d,"epochs":1000000}`, workers, workers)
	if r := c.apply(membership.Command{Submit: &membership.Submit{Spec: spec}}); r.Err != nil {
		return nil, r.Err
	}
	for i := range workers {
		if err := c.join(i); err != nil {
			return nil, err
		}
	}
	for range 50 {
		if err := c.Step(); err != nil {
			return nil, err
		}
	}
	if n := len(c.State.View.Members); n != workers || c.update == 0 {
		return nil, fmt.Errorf("%d of %d workers joined a view, and %d updates completed", n, workers, c.update)
	}
	return c, nil
}

// join admits and connects a worker on the device with the given index.
func (c *Cluster) join(device int) error {
	host := fmt.Sprintf("host-%03d", device/8)
	h := membership.Hello{
		Version: "1.0", Host: host, Machine: fmt.Sprintf("%032x", device/8), Device: fmt.Sprintf("cuda:%d", device%8),
		Address: fmt.Sprintf("10.0.%d.%d:7071", device/8, device%8),
		PID:     uint32(1000 + device), Name: fmt.Sprintf("worker %d", device),
		Data: membership.Dataset{TrainSHA256: "t", ValSHA256: "v", TrainImages: uint32(c.batch * c.steps), ValImages: 1000, Classes: 100},
	}
	a := c.leader.Admit(c.now, c.State, h)
	if a.Refusal != nil || len(a.Commands) == 0 {
		return fmt.Errorf("worker %d was not admitted: %+v", device, a)
	}
	var r membership.Result
	for _, command := range a.Commands {
		r = c.apply(command)
	}
	if r.Err != nil {
		return r.Err
	}
	c.members = append(c.members, member{r.Worker, c.leader.Connected(c.now, r.Worker), device})
	return nil
}

// apply encodes, decodes and applies a command.
func (c *Cluster) apply(command membership.Command) membership.Result {
	c.index++
	text, err := json.Marshal(command)
	if err != nil {
		return membership.Result{Err: err}
	}
	var decoded membership.Command
	if err := json.Unmarshal(text, &decoded); err != nil {
		return membership.Result{Err: err}
	}
	return c.State.Apply(c.index, decoded)
}

// decide applies the leader's commands until it proposes no more.
func (c *Cluster) decide() error {
	for range 100 {
		commands := c.leader.Decide(c.now, c.State)
		if len(commands) == 0 {
			return nil
		}
		for _, command := range commands {
			if r := c.apply(command); r.Err != nil {
				return r.Err
			}
		}
	}
	return fmt.Errorf("the leader does not converge")
}

// advanceUpdate simulates one update and adds its samples to the ledger.
func (c *Cluster) advanceUpdate() {
	if c.update%c.steps == 0 {
		c.ledger = membership.LedgerEntry{Epoch: uint32(c.update / c.steps), From: c.update, To: c.update}
	}
	c.update++
	for range c.batch {
		c.ledger.Hash += membership.Fingerprint(int32(c.ledger.Images))
		c.ledger.Images++
	}
	c.ledger.To = c.update
}

// Step advances the clock by 100 ms, in which every worker does an update and sends one status.
// CaughtUp, in the status, means that the worker has the training state.
func (c *Cluster) Step() error {
	v := &c.State.View
	training := len(v.Members) > 0
	if training {
		c.advanceUpdate()
	}
	ledger := []membership.LedgerEntry{c.ledger}
	for i := range c.members {
		c.now += 100 * time.Millisecond / time.Duration(len(c.members))
		st := membership.Status{Job: v.Job, View: v.Number, Phase: membership.Ready, Progress: c.update, CaughtUp: training}
		if training {
			st.Phase = membership.Computing
			st.Update = c.update
			st.Ledger = ledger
			st.ShardSeconds = 0.08 + 0.0001*float64(i%10)
			st.StepSeconds = 0.1
		}
		if c.leader.HandleHeartbeat(c.now, c.members[i].id, st) && i == len(c.members)-1 {
			break
		}
	}
	return c.decide()
}

// KillWorker kills worker i and commits the view without it. A replacement on the same device joins the
// cluster, and enters a later view.
func (c *Cluster) KillWorker(i int) error {
	before := c.State.View.Number
	m := c.members[i]
	c.leader.Disconnected(c.now, m.id, m.session, "connection reset")
	if err := c.decide(); err != nil {
		return err
	}
	if c.State.View.Number != before+1 || len(c.State.View.Members) >= len(c.members) {
		return fmt.Errorf("view %d with %d members follows view %d after a worker failure",
			c.State.View.Number, len(c.State.View.Members), before)
	}
	c.members = append(c.members[:i], c.members[i+1:]...)
	return c.join(m.device)
}
