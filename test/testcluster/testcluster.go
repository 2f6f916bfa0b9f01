// Package testcluster is a whole cluster in one process: coordinators with real raft, workers that train on synthetic
// images, and faults on demand. It is for tests only and defines no rules; the tests state what must hold.
//
// A worker that is killed ends at once, with its connections, as after kill -9. Faults that need a real process (SIGSTOP, a
// crash in native code) are tested by `mp drill`. Start reading at Config, then at the tests.
package testcluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"mp/coordinator"
	"mp/coordinator/membership"
	"mp/data/pack"
	"mp/job"
	"mp/metrics"
	"mp/ops"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/test/testutil"
	"mp/worker"
)

// Config says what cluster to start.
type Config struct {
	Coordinators int    // 0: one
	MinWorkers   int    // 0: one
	Version      string // of the program; empty: test
	Secure       bool   // everybody speaks TLS, with certificates of the cluster's own
}

// failAfter is how long somebody may be silent: on a machine with much else to do silence is no fault. Whoever is killed in a
// test is missed at once, because its connections end.
const failAfter = time.Minute

// times lets the cluster wait as little as it can where nothing but time is waited for.
func times() *membership.Times {
	t, short := membership.Timeouts(failAfter), membership.Timeouts(time.Second)
	t.Heartbeat, t.Progress, t.FaultWait = short.Heartbeat, short.Progress, short.FaultWait
	t.Settle, t.JoinEvery, t.StateWait = short.FaultWait, short.FaultWait, short.FaultWait
	t.Election = short.FailAfter
	return &t
}

// patience bounds every wait: a cluster on a busy machine of two cores is slow, a cluster that hangs is wrong.
const patience = 3 * time.Minute

// Cluster is a running Config. Its methods are for the test's goroutine; they fail the test when the cluster does not do
// what is waited for. Everything ends with the test.
type Cluster struct {
	t      testing.TB
	config Config
	dir    string
	train  *pack.Pack
	val    *pack.Pack
	nodes  []*node
	client *client.Client

	authority *trust.Authority // nil: plain TCP

	mu      sync.Mutex // guards what follows
	workers map[string]*Worker
	hooks   []hook
	slow    *slowness // nil: the jobs go as fast as they can
}

// node is a coordinator through all its lives.
type node struct {
	id, address string
	cancel      context.CancelCauseFunc
	done        chan struct{}
}

// New starts the coordinators.
func New(t testing.TB, c Config) *Cluster {
	t.Helper()
	if c.Coordinators == 0 {
		c.Coordinators = 1
	}
	if c.MinWorkers == 0 {
		c.MinWorkers = 1
	}
	if c.Version == "" {
		c.Version = "test"
	}
	k := &Cluster{t: t, config: c, dir: t.TempDir(), workers: map[string]*Worker{}}
	if c.Secure {
		var err error
		if k.authority, err = trust.NewAuthority("the secret of a cluster of tests", time.Now); err != nil {
			t.Fatal(err)
		}
	}
	k.paint()
	var addresses []string
	for i := range c.Coordinators {
		n := &node{id: fmt.Sprintf("coordinator-%d", i+1), address: testutil.FreeAddress(t)}
		k.nodes = append(k.nodes, n)
		addresses = append(addresses, n.address)
	}
	t.Cleanup(k.stop)
	for i := range k.nodes {
		k.StartCoordinator(i)
	}
	var err error
	if k.client, err = k.newClient(addresses...); err != nil {
		t.Fatal(err)
	}
	return k
}

// identity is who somebody is; nil without TLS.
func (k *Cluster) identity(role trust.Role, name string) *trust.Identity {
	k.t.Helper()
	if k.authority == nil {
		return nil
	}
	i, err := k.authority.Identity(trust.Party{Role: role, Name: name})
	if err != nil {
		k.t.Fatal(err)
	}
	return i
}

func (k *Cluster) newClient(addresses ...string) (*client.Client, error) {
	c := client.ClientConfig{Addresses: addresses, FailAfter: time.Second}
	if who := k.identity(trust.Client, "test"); who != nil {
		c.Dial = who.Over(trust.DialTCP, trust.Coordinator)
	}
	return client.NewClient(c)
}

// Spec is a short job in which everything is that could tell one run from another: a batch in four shards, images that
// grow, averages, a last batch that is not full. See trainImages for how many updates it has.
func Spec(t testing.TB, model string, epochs int) job.Spec {
	t.Helper()
	s, err := job.Default(job.Spec{Model: model, Epochs: epochs})
	if err != nil {
		t.Fatal(err)
	}
	s.Data, s.BatchSize, s.Shards, s.Threads, s.Seed, s.EMA, s.Warmup, s.PrintFreq, s.ValBatch = "d", 12, 4, 1, 7, 0.9, 0.5, 1, 6
	if job.FindModel(model).ImageSize == 0 {
		s.ImageSize = fmt.Sprintf("32:0-%d,48:%d-", epochs-2, epochs-1)
	}
	if err := s.Validate(); err != nil {
		t.Fatal(err)
	}
	return s
}

// StartCoordinator starts a coordinator, counted from 0, for the first time or again.
func (k *Cluster) StartCoordinator(i int) {
	k.t.Helper()
	n := k.nodes[i]
	c := coordinator.DefaultConfig()
	c.ID, c.Listen, c.FailAfter, c.Times, c.MinWorkers, c.Version = n.id, n.address, failAfter, times(), k.config.MinWorkers, k.config.Version
	c.DataDir, c.RunsDir = filepath.Join(k.dir, n.id, "raft"), filepath.Join(k.dir, n.id, "runs")
	c.Logger = k.logger(n.id)
	if c.Trust = k.identity(trust.Coordinator, n.id); c.Trust != nil {
		c.Signer = trust.NewSigner(k.authority, &c.Trust.Revoked)
	}
	if len(k.nodes) > 1 {
		for _, p := range k.nodes {
			c.Peers = append(c.Peers, coordinator.Peer{ID: p.id, Address: p.address})
		}
	}
	running, err := coordinator.New(c)
	if err != nil {
		k.t.Fatalf("start %s: %v", n.id, err)
	}
	ctx, cancel := context.WithCancelCause(context.Background())
	n.cancel, n.done = cancel, make(chan struct{})
	go func() {
		defer close(n.done)
		if err := running.Run(ctx); err != nil {
			k.t.Errorf("%s: %v", n.id, err)
		}
	}()
}

// KillCoordinator ends a coordinator as a crash does.
func (k *Cluster) KillCoordinator(i int) {
	k.t.Helper()
	k.nodes[i].cancel(coordinator.ErrCrash)
	<-k.nodes[i].done
}

// Folder is where a coordinator keeps its raft log (raft) and runs (runs).
func (k *Cluster) Folder(i int) string { return filepath.Join(k.dir, k.nodes[i].id) }

// LoseCoordinator ends a coordinator as a crash does, and its disk with it.
func (k *Cluster) LoseCoordinator(i int) {
	k.t.Helper()
	k.KillCoordinator(i)
	err := os.RemoveAll(k.Folder(i))
	for end := time.Now().Add(patience); err != nil && time.Now().Before(end); err = os.RemoveAll(k.Folder(i)) {
		time.Sleep(time.Millisecond) // a call that was being answered may still lay a file down: the crash is within this process
	}
	if err != nil {
		k.t.Fatal(err)
	}
}

// Leader waits for a leader and returns its number, counted from 0.
func (k *Cluster) Leader() int {
	k.t.Helper()
	var s *mppb.ClusterStatus
	k.ask(func(ctx context.Context, c mppb.ClusterClient) error {
		var err error
		s, err = c.Status(ctx, &mppb.StatusRequest{})
		return err
	})
	for i, n := range k.nodes {
		if n.id == s.Leader {
			return i
		}
	}
	k.t.Fatalf("nobody leads: %v", s)
	return 0
}

// ask calls the leader, whoever it is.
func (k *Cluster) ask(f func(ctx context.Context, c mppb.ClusterClient) error) {
	k.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	err := k.client.Do(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		return f(ctx, mppb.NewClusterClient(conn))
	})
	if err != nil {
		k.t.Fatalf("ask the cluster: %v", err)
	}
}

// Addresses are where the coordinators are, as --coordinator takes them.
func (k *Cluster) Addresses() string {
	var all []string
	for _, n := range k.nodes {
		all = append(all, n.address)
	}
	return strings.Join(all, ",")
}

// Client reaches the leader.
func (k *Cluster) Client() *client.Client { return k.client }

// Images is the folder of what the workers train on.
func (k *Cluster) Images() string { return filepath.Dir(k.train.Path()) }

// Val are the images that the workers validate on.
func (k *Cluster) Val() *pack.Pack { return k.val }

// Workers waits until n workers belong to the cluster.
func (k *Cluster) Workers(n int) {
	k.t.Helper()
	k.Eventually(fmt.Sprintf("%d workers", n), func() bool {
		var r *mppb.WorkersReply
		k.ask(func(ctx context.Context, c mppb.ClusterClient) error {
			var err error
			r, err = c.Workers(ctx, &mppb.WorkersRequest{})
			return err
		})
		return len(r.Workers) == n
	})
}

// Submit hands in a job and returns its identity.
func (k *Cluster) Submit(s job.Spec) string {
	k.t.Helper()
	text, err := json.Marshal(s)
	if err != nil {
		k.t.Fatal(err)
	}
	var j *mppb.Job
	k.ask(func(ctx context.Context, c mppb.ClusterClient) error {
		var err error
		j, err = c.Submit(ctx, &mppb.SubmitRequest{Spec: text})
		return err
	})
	return j.Id
}

// Steer asks something of a job.
func (k *Cluster) Steer(id string, verb mppb.SteerRequest_Verb) {
	k.t.Helper()
	k.ask(func(ctx context.Context, c mppb.ClusterClient) error {
		_, err := c.Steer(ctx, &mppb.SteerRequest{Id: id, Verb: verb})
		return err
	})
}

// Show is what the cluster knows of a job.
func (k *Cluster) Show(id string) *mppb.JobDetail {
	k.t.Helper()
	var d *mppb.JobDetail
	k.ask(func(ctx context.Context, c mppb.ClusterClient) error {
		var err error
		d, err = c.Show(ctx, &mppb.JobName{Id: id})
		return err
	})
	return d
}

// Until waits for something to become true of a job.
func (k *Cluster) Until(id, what string, ok func(*mppb.JobDetail) bool) *mppb.JobDetail {
	k.t.Helper()
	deadline := time.Now().Add(patience)
	for {
		d := k.Show(id)
		if ok(d) {
			return d
		}
		if d.Job.State == mppb.Job_DONE || time.Now().After(deadline) {
			k.t.Fatalf("waited in vain for %s; %s is %s at update %d: %s\n%s", what, id, d.Job.State, d.Job.Update, d.Job.Reason, story(d))
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// Eventually waits for something to become true.
func (k *Cluster) Eventually(what string, ok func() bool) {
	k.t.Helper()
	for deadline := time.Now().Add(patience); !ok(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			k.t.Fatalf("waited in vain for %s", what)
		}
	}
}

// Fetch asks one coordinator, counted from 0, for the files of a job's run as it knows them now, and returns the folder with
// them. A node that is behind may name a file that is no more: that is an error.
func (k *Cluster) Fetch(i int, id string) (dir string, err error) {
	k.t.Helper()
	client, err := k.newClient(k.nodes[i].address)
	if err != nil {
		return "", err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var list *mppb.FileList
	err = client.Do(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		var err error
		list, err = mppb.NewClusterClient(conn).ListFiles(ctx, &mppb.JobName{Id: id})
		return err
	})
	if err != nil {
		return "", err
	}
	dir = k.t.TempDir()
	for _, f := range list.Files {
		to := filepath.Join(dir, f.Path)
		if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
			return "", err
		}
		if _, err := client.Download(ctx, &mppb.FileName{Job: id, Path: f.Path}, to); err != nil {
			return "", err
		}
	}
	return dir, nil
}

// Finish waits for a job's end and checks that its ledger proves every epoch.
func (k *Cluster) Finish(id string) *mppb.Outcome {
	k.t.Helper()
	d := k.Until(id, "the job's end", func(d *mppb.JobDetail) bool {
		switch d.Job.State {
		case mppb.Job_FAILED, mppb.Job_CANCELLED:
			k.t.Fatalf("%s is %s: %s\n%s", id, d.Job.State, d.Job.Reason, story(d))
		}
		return d.Job.State == mppb.Job_DONE
	})
	if len(d.Ledger) == 0 {
		k.t.Errorf("%s has no ledger", id)
	}
	for _, l := range d.Ledger {
		if !l.Whole || l.Missing != 0 || l.Repeated != 0 || l.Images != l.ExpectedImages || l.Hash != l.ExpectedHash {
			k.t.Errorf("%s, epoch %d: not every image once: %v", id, l.Epoch+1, l)
		}
	}
	if d.Job.Outcome.GetSha256() == "" || d.Job.Outcome.GetOptimizerSha256() == "" {
		k.t.Errorf("%s has no outcome: %v", id, d.Job.Outcome)
	}
	if t := k.t; t.Failed() {
		t.Log(story(d))
	}
	return d.Job.Outcome
}

// Story is the cluster's story of a job so far, a line an event.
func (k *Cluster) Story(id string) string {
	k.t.Helper()
	return story(k.Show(id))
}

func story(d *mppb.JobDetail) string {
	var b strings.Builder
	for _, e := range d.Events {
		mark := " "
		if e.Warning {
			mark = "!"
		}
		fmt.Fprintf(&b, "%s%s%-10s %s", time.Unix(0, e.Time).Format("15:04:05.000"), mark, e.Topic, e.Text)
		if e.Advice != "" {
			fmt.Fprintf(&b, " (%s)", e.Advice)
		}
		b.WriteByte('\n')
	}
	return b.String()
}

// SameBits fails the test unless two runs ended alike to the last bit: weights, optimizer, and which epoch was best.
func SameBits(t testing.TB, what string, got, want *mppb.Outcome) {
	t.Helper()
	if got.GetSha256() != want.GetSha256() || got.GetOptimizerSha256() != want.GetOptimizerSha256() || got.GetBestEpoch() != want.GetBestEpoch() ||
		got.GetBestTop1() != want.GetBestTop1() || got.GetBestTop5() != want.GetBestTop5() || got.GetCheckpoint() != want.GetCheckpoint() {
		t.Errorf("%s:\n got %v\nwant %v", what, got, want)
	}
}

// logger writes to the test's log when the test is verbose and fails.
func (k *Cluster) logger(name string) *slog.Logger {
	return slog.New(slog.NewTextHandler(testLog{k.t}, &slog.HandlerOptions{Level: slog.LevelInfo})).With("who", name)
}

type testLog struct{ t testing.TB }

func (l testLog) Write(p []byte) (int, error) {
	l.t.Log(strings.TrimSpace(string(p)))
	return len(p), nil
}

// stop ends everything that still runs.
func (k *Cluster) stop() {
	k.mu.Lock()
	var all []*Worker
	for _, w := range k.workers {
		all = append(all, w)
	}
	k.mu.Unlock()
	for _, w := range all {
		w.Kill()
	}
	if k.client != nil {
		k.client.Close()
	}
	for _, n := range k.nodes {
		if n.cancel != nil {
			n.cancel(nil)
			<-n.done
		}
	}
}

// Worker is a worker of the cluster, in this process.
type Worker struct {
	Name   string
	node   *worker.Worker
	cancel context.CancelFunc
	done   chan struct{}
	err    error // of its run, once done is closed
}

// Start starts a worker under a name, for the first time or again. Each has a device of its own and is a machine of its
// own, so that the ring goes through the network's stack.
func (k *Cluster) Start(name string, change ...func(*worker.Config)) *Worker {
	k.t.Helper()
	device, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		k.t.Fatal(err)
	}
	c := worker.DefaultConfig()
	for _, n := range k.nodes {
		c.Coordinators = append(c.Coordinators, n.address)
	}
	c.Listen, c.Host, c.Machine, c.DeviceName, c.Name, c.Version = testutil.FreeAddress(k.t), "host-"+name, "machine-"+name, "cpu:0", "worker "+name, k.config.Version
	c.Device, c.Train, c.Val, c.Scratch, c.Logger = device, k.train, k.val, filepath.Join(k.dir, "scratch-"+name), k.logger(name)
	c.Trust = k.identity(trust.Worker, name)
	ctx, cancel := context.WithCancel(context.Background())
	c.Sinks = func(string, string, uint64) (metrics.Sink, error) { return seen{k, ctx}, nil }
	for _, f := range change {
		f(&c)
	}
	node, err := worker.New(ctx, c)
	if err != nil {
		k.t.Fatal(err)
	}
	w := &Worker{Name: name, node: node, cancel: cancel, done: make(chan struct{})}
	k.mu.Lock()
	k.workers[name] = w
	k.mu.Unlock()
	go func() {
		defer close(w.done)
		_, w.err = node.Run(ctx)
		node.Close()
		device.Close()
	}()
	return w
}

// Crash makes the worker end as kill -9 does; it does not wait.
func (w *Worker) Crash() { w.cancel() }

// Kill makes the worker end as kill -9 does, and waits.
func (w *Worker) Kill() {
	w.cancel()
	<-w.done
}

// Drain asks the worker to leave, as SIGTERM does; it does not wait.
func (w *Worker) Drain() { w.node.Drain() }

// Ended waits for the worker's end and returns what its run did.
func (k *Cluster) Ended(w *Worker) error {
	k.t.Helper()
	select {
	case <-w.done:
		return w.err
	case <-time.After(patience):
		k.t.Fatalf("%s has not ended within %s", w.Name, patience)
		return errors.New("unreachable")
	}
}
