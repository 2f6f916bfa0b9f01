// Package testcluster runs a complete cluster in one process: coordinators with real raft, workers
// that train on synthetic images, and injected faults. It is for tests only.
//
// A killed worker stops at once and drops its connections, as after SIGKILL. Faults that need a
// real process (SIGSTOP, a crash in native code) are tested by `mp drill`. Start reading at Config,
// then the tests.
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

	"mp/cmd/cli"
	"mp/coordinator"
	"mp/coordinator/membership"
	"mp/data/pack"
	"mp/ops"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/run/job"
	"mp/run/metrics"
	"mp/test/testutil"
	"mp/worker"
)

// Config describes the cluster to start.
type Config struct {
	Coordinators int  // 0: one
	MinWorkers   int  // 0: one
	Secure       bool // use TLS, with certificates from the cluster's own authority
}

// failAfter is the heartbeat timeout. It is long, so that a busy machine causes no false failures.
// A killed process is still detected at once, because its connections close.
const failAfter = time.Minute

// testTimeouts keeps the long heartbeat timeout, but shortens the delays that would only slow tests
// down.
func testTimeouts() *membership.TimeoutConfig {
	t, short := membership.Timeouts(failAfter), membership.Timeouts(time.Second)
	t.Heartbeat, t.Progress, t.FaultWait = short.Heartbeat, short.Progress, short.FaultWait
	t.Settle, t.JoinEvery, t.StateWait = short.FaultWait, short.FaultWait, short.FaultWait
	t.Election = short.FailAfter
	return &t
}

// waitTimeout bounds every wait. It is long enough for a busy two-core machine, so reaching it
// means a hang.
const waitTimeout = 6 * time.Minute

// Cluster is a running cluster. Call its methods from the test's goroutine; they fail the test on
// errors and timeouts. It shuts down when the test finishes.
type Cluster struct {
	t      testing.TB
	config Config
	dir    string
	train  *pack.Pack
	val    *pack.Pack
	nodes  []*node
	client *client.Client

	authority *trust.Authority // nil: plain TCP

	mu       sync.Mutex // guards what follows
	workers  map[string]*Worker
	hooks    []hook
	throttle *throttle // nil: jobs run at full speed
}

// node is a coordinator. It keeps its ID and address across restarts.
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
	k := &Cluster{t: t, config: c, dir: t.TempDir(), workers: map[string]*Worker{}}
	if c.Secure {
		var err error
		if k.authority, err = trust.NewAuthority("the secret of a cluster of tests", time.Now); err != nil {
			t.Fatal(err)
		}
	}
	k.openDataset()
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

// identity issues a TLS identity. It returns nil if the cluster does not use TLS.
func (k *Cluster) identity(role trust.Role, name string) *trust.Identity {
	k.t.Helper()
	if k.authority == nil {
		return nil
	}
	i, err := k.authority.Identity(trust.Principal{Role: role, Name: name})
	if err != nil {
		k.t.Fatal(err)
	}
	return i
}

func (k *Cluster) newClient(addresses ...string) (*client.Client, error) {
	c := client.ClientConfig{Addresses: addresses, Version: cli.Version(), FailAfter: time.Second}
	if who := k.identity(trust.Client, "test"); who != nil {
		c.Dial = who.WrapDialer(trust.DialTCP, trust.Coordinator)
	}
	return client.NewClient(c)
}

// Spec returns a short job with the features most likely to break reproducibility: four shards,
// progressive resizing, EMA and a partial last batch. See trainImages for its number of updates.
func Spec(t testing.TB, model string, epochs int) job.Spec {
	t.Helper()
	s, err := job.Default(job.Spec{Model: model, Epochs: epochs})
	if err != nil {
		t.Fatal(err)
	}
	s.Data, s.BatchSize, s.ValBatch, s.Shards, s.Threads = "d", 12, 6, 4, 1
	s.Seed, s.EMA, s.Warmup, s.PrintFreq = 7, 0.9, 0.5, 1
	if job.FindModel(model).ImageSize == 0 {
		s.ImageSize = fmt.Sprintf("32:0-%d,48:%d-", epochs-2, epochs-1)
	}
	if err := s.Validate(); err != nil {
		t.Fatal(err)
	}
	return s
}

// StartCoordinator starts or restarts the coordinator with index i.
func (k *Cluster) StartCoordinator(i int) {
	k.t.Helper()
	n := k.nodes[i]
	c := coordinator.DefaultConfig()
	c.ID, c.Listen, c.FailAfter, c.Timeouts = n.id, n.address, failAfter, testTimeouts()
	c.MinWorkers, c.Version = k.config.MinWorkers, cli.Version()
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

// KillCoordinator simulates a crash of a coordinator.
func (k *Cluster) KillCoordinator(i int) {
	k.t.Helper()
	k.nodes[i].cancel(coordinator.ErrCrash)
	<-k.nodes[i].done
}

// CoordinatorDir returns a coordinator's directory, which contains raft/ and runs/.
func (k *Cluster) CoordinatorDir(i int) string { return filepath.Join(k.dir, k.nodes[i].id) }

// WipeCoordinator simulates a crash of a coordinator and deletes its directory.
func (k *Cluster) WipeCoordinator(i int) {
	k.t.Helper()
	k.KillCoordinator(i)
	err := os.RemoveAll(k.CoordinatorDir(i))
	for end := time.Now().Add(waitTimeout); err != nil && time.Now().Before(end); err = os.RemoveAll(k.CoordinatorDir(i)) {
		time.Sleep(time.Millisecond) // the crash is simulated, so an RPC in flight may still create a file
	}
	if err != nil {
		k.t.Fatal(err)
	}
}

// Leader waits for a leader and returns its index.
func (k *Cluster) Leader() int {
	k.t.Helper()
	var s *mppb.ClusterStatus
	k.callLeader(func(ctx context.Context, c mppb.ClusterClient) error {
		var err error
		s, err = c.Status(ctx, &mppb.StatusRequest{})
		return err
	})
	for i, n := range k.nodes {
		if n.id == s.Leader {
			return i
		}
	}
	k.t.Fatalf("no leader: %v", s)
	return 0
}

// callLeader calls f with a client of the current leader, and fails the test on error.
func (k *Cluster) callLeader(f func(ctx context.Context, c mppb.ClusterClient) error) {
	k.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	err := k.client.Do(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		return f(ctx, mppb.NewClusterClient(conn))
	})
	if err != nil {
		k.t.Fatalf("call the leader: %v", err)
	}
}

// Addresses returns the coordinators' addresses in the format of --coordinator.
func (k *Cluster) Addresses() string {
	var all []string
	for _, n := range k.nodes {
		all = append(all, n.address)
	}
	return strings.Join(all, ",")
}

// Client returns a client of the cluster.
func (k *Cluster) Client() *client.Client { return k.client }

// DataDir returns the directory of the workers' dataset.
func (k *Cluster) DataDir() string { return filepath.Dir(k.train.Path()) }

// Val returns the workers' validation pack.
func (k *Cluster) Val() *pack.Pack { return k.val }

// WaitForWorkers waits until the cluster has exactly n workers.
func (k *Cluster) WaitForWorkers(n int) {
	k.t.Helper()
	k.Eventually(fmt.Sprintf("there are %d workers", n), func() bool {
		var r *mppb.WorkersReply
		k.callLeader(func(ctx context.Context, c mppb.ClusterClient) error {
			var err error
			r, err = c.Workers(ctx, &mppb.WorkersRequest{})
			return err
		})
		return len(r.Workers) == n
	})
}

// Submit submits a job and returns its ID.
func (k *Cluster) Submit(s job.Spec) string {
	k.t.Helper()
	text, err := json.Marshal(s)
	if err != nil {
		k.t.Fatal(err)
	}
	var j *mppb.Job
	k.callLeader(func(ctx context.Context, c mppb.ClusterClient) error {
		var err error
		j, err = c.Submit(ctx, &mppb.SubmitRequest{Spec: text})
		return err
	})
	return j.Id
}

// ControlJob pauses, resumes, drains, cancels or removes a job.
func (k *Cluster) ControlJob(id string, verb mppb.SteerRequest_Verb) {
	k.t.Helper()
	k.callLeader(func(ctx context.Context, c mppb.ClusterClient) error {
		_, err := c.Steer(ctx, &mppb.SteerRequest{Id: id, Verb: verb})
		return err
	})
}

// Show returns a job's details.
func (k *Cluster) Show(id string) *mppb.JobDetail {
	k.t.Helper()
	var d *mppb.JobDetail
	k.callLeader(func(ctx context.Context, c mppb.ClusterClient) error {
		var err error
		d, err = c.Show(ctx, &mppb.JobName{Id: id})
		return err
	})
	return d
}

// WaitForJob polls a job until ok returns true. It fails the test on timeout, or if the job is done
// first.
func (k *Cluster) WaitForJob(id, what string, ok func(*mppb.JobDetail) bool) *mppb.JobDetail {
	k.t.Helper()
	deadline := time.Now().Add(waitTimeout)
	for {
		d := k.Show(id)
		if ok(d) {
			return d
		}
		if d.Job.State == mppb.Job_DONE || time.Now().After(deadline) {
			k.t.Fatalf("gave up waiting for %s; %s is %s at update %d: %s\n%s", what, id, d.Job.State, d.Job.Update, d.Job.Reason, formatEvents(d))
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// Eventually polls ok until it returns true, and fails the test on timeout.
func (k *Cluster) Eventually(what string, ok func() bool) {
	k.t.Helper()
	testutil.WaitWithin(k.t, waitTimeout, what, ok)
}

// Fetch downloads a job's run from coordinator i into a temporary directory. It returns an error if
// the node lags and lists a file that has been deleted.
func (k *Cluster) Fetch(i int, id string) (dir string, err error) {
	k.t.Helper()
	client, err := k.newClient(k.nodes[i].address)
	if err != nil {
		return "", err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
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

// Finish waits for a job to succeed, and checks that its ledger shows every image once per epoch.
// It returns the job's outcome.
func (k *Cluster) Finish(id string) *mppb.Outcome {
	k.t.Helper()
	d := k.WaitForJob(id, "the job to finish", func(d *mppb.JobDetail) bool {
		switch d.Job.State {
		case mppb.Job_FAILED, mppb.Job_CANCELLED:
			k.t.Fatalf("%s is %s: %s\n%s", id, d.Job.State, d.Job.Reason, formatEvents(d))
		}
		return d.Job.State == mppb.Job_DONE
	})
	if len(d.Ledger) == 0 {
		k.t.Errorf("%s has no ledger", id)
	}
	for _, l := range d.Ledger {
		matchesExpected := l.Images == l.ExpectedImages && l.Hash == l.ExpectedHash
		exactlyOnce := l.Missing == 0 && l.Repeated == 0
		if !l.Whole || !exactlyOnce || !matchesExpected { // Whole: the epoch is complete
			k.t.Errorf("%s, epoch %d: got ledger %v, want every image once", id, l.Epoch+1, l)
		}
	}
	if d.Job.Outcome.GetSha256() == "" || d.Job.Outcome.GetOptimizerSha256() == "" {
		k.t.Errorf("%s has no outcome: %v", id, d.Job.Outcome)
	}
	if t := k.t; t.Failed() {
		t.Log(formatEvents(d))
	}
	return d.Job.Outcome
}

// EventLog returns a job's event log so far, one event per line.
func (k *Cluster) EventLog(id string) string {
	k.t.Helper()
	return formatEvents(k.Show(id))
}

func formatEvents(d *mppb.JobDetail) string {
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

// CheckBitIdentical fails the test unless two runs have bit-identical weights and optimizer state, and the
// same best epoch.
func CheckBitIdentical(t testing.TB, what string, got, want *mppb.Outcome) {
	t.Helper()
	sameState := got.GetSha256() == want.GetSha256() && got.GetOptimizerSha256() == want.GetOptimizerSha256()
	sameBest := got.GetBestEpoch() == want.GetBestEpoch() && got.GetCheckpoint() == want.GetCheckpoint()
	sameAccuracy := got.GetBestTop1() == want.GetBestTop1() && got.GetBestTop5() == want.GetBestTop5()
	if !sameState || !sameBest || !sameAccuracy {
		t.Errorf("%s:\n got %v\nwant %v", what, got, want)
	}
}

// logger returns a logger that writes to the test's log.
func (k *Cluster) logger(name string) *slog.Logger {
	return slog.New(slog.NewTextHandler(testLog{k.t}, &slog.HandlerOptions{Level: slog.LevelInfo})).With("who", name)
}

type testLog struct{ t testing.TB }

func (l testLog) Write(p []byte) (int, error) {
	l.t.Log(strings.TrimSpace(string(p)))
	return len(p), nil
}

// stop shuts down all workers and coordinators.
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

// Worker is an in-process worker.
type Worker struct {
	Name   string
	node   *worker.Worker
	cancel context.CancelFunc
	done   chan struct{}
	err    error // result of Run; valid once done is closed
}

// StartWorker starts or restarts the named worker. Each worker has its own device and machine ID, so that
// the ring uses TCP.
func (k *Cluster) StartWorker(name string, options ...func(*worker.Config)) *Worker {
	k.t.Helper()
	device, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		k.t.Fatal(err)
	}
	c := worker.DefaultConfig()
	for _, n := range k.nodes {
		c.Coordinators = append(c.Coordinators, n.address)
	}
	c.Listen, c.Host, c.Machine = testutil.FreeAddress(k.t), "host-"+name, "machine-"+name
	c.DeviceName, c.Name, c.Version = "cpu:0", "worker "+name, cli.Version()
	c.Device, c.Data.Train, c.Data.Val, c.Scratch, c.Logger = device, k.train, k.val, filepath.Join(k.dir, "scratch-"+name), k.logger(name)
	c.Trust = k.identity(trust.Worker, name)
	ctx, cancel := context.WithCancel(context.Background())
	c.Sinks = func(string, string, uint64) (metrics.Sink, error) { return hookSink{k, ctx}, nil }
	for _, f := range options {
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

// Crash stops the worker as SIGKILL would. It does not wait.
func (w *Worker) Crash() { w.cancel() }

// Kill stops the worker as SIGKILL would, and waits for it.
func (w *Worker) Kill() {
	w.cancel()
	<-w.done
}

// Drain starts a graceful shutdown, as SIGTERM would. It does not wait.
func (w *Worker) Drain() { w.node.Drain() }

// WaitForExit waits for a worker to exit and returns its error.
func (k *Cluster) WaitForExit(w *Worker) error {
	k.t.Helper()
	select {
	case <-w.done:
		return w.err
	case <-time.After(waitTimeout):
		k.t.Fatalf("%s has not exited within %s", w.Name, waitTimeout)
		return errors.New("unreachable")
	}
}
