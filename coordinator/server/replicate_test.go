package server_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"image"
	"image/png"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"mp/coordinator"
	"mp/coordinator/server"
	"mp/coordinator/server/servertest"
	"mp/internal/rundir"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
	"mp/test/testutil"
)

// node is a running coordinator process.
type node struct {
	*server.Server
	config server.Config
	stop   func()
}

func startNode(t *testing.T, c server.Config) *node {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	started, ended := make(chan *server.Server, 1), make(chan error, 1)
	go func() {
		ended <- server.Run(ctx, c, func(ctx context.Context, srv *server.Server) error {
			started <- srv
			<-ctx.Done()
			return nil
		})
	}()
	n := &node{config: c, stop: sync.OnceFunc(func() { cancel(); <-ended })}
	select {
	case n.Server = <-started:
	case err := <-ended:
		t.Fatal(err)
	}
	t.Cleanup(n.stop)
	return n
}

// log returns the events in one log of the node's copy of the run.
func (n *node) log(name string) []metrics.Event {
	return readLog(filepath.Join(n.config.Coordinator.RunsDir, "here", name))
}

func readLog(path string) (events []metrics.Event) {
	if f, err := os.Open(path); err == nil {
		defer f.Close()
		_ = metrics.Scan(f, func(e metrics.Event) { events = append(events, e) })
	}
	return events
}

// cluster is three coordinators with a running job. Its worker reports five epochs as done but
// publishes no metrics.
type cluster struct {
	t      *testing.T
	nodes  []*node
	client *client.Client
}

func startCluster(t *testing.T, runs string, changes ...func(*server.Config)) *cluster {
	c := &cluster{t: t}
	var peers []coordinator.Peer
	var addresses []string
	for _, id := range []string{"a", "b", "c"} {
		addresses = append(addresses, testutil.FreeAddress(t))
		peers = append(peers, coordinator.Peer{ID: id, Address: addresses[len(addresses)-1]})
	}
	for _, p := range peers {
		config := servertest.Config(t.TempDir())
		config.Coordinator.ID, config.Coordinator.Listen, config.Coordinator.Peers, config.Replicate = p.ID, p.Address, peers, true
		config.Coordinator.RunsDir = cmp.Or(runs, config.Coordinator.RunsDir)
		for _, change := range changes {
			change(&config)
		}
		c.nodes = append(c.nodes, startNode(t, config))
	}
	var err error
	if c.client, err = client.NewClient(client.ClientConfig{Addresses: addresses, FailAfter: 10 * time.Second}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.client.Close() })
	s, err := job.Default(job.Spec{})
	if err != nil {
		t.Fatal(err)
	}
	s.Epochs = 9
	spec, err := json.Marshal(s)
	if err != nil {
		t.Fatal(err)
	}
	c.callLeader(func(ctx context.Context, to mppb.ClusterClient) error {
		_, err := to.Submit(ctx, &mppb.SubmitRequest{Spec: spec, Directory: "here"})
		return err
	})
	var working sync.WaitGroup
	ctx, cancel := context.WithCancel(t.Context())
	defer working.Wait()
	defer cancel()
	working.Go(func() { c.client.Do(ctx, runFakeWorker) })
	testutil.WaitUntil(t, "five epochs are done", func() bool {
		d, _ := client.ShowJob(ctx, c.client, "job-1")
		return d.GetJob().GetEpochsDone() == 5
	})
	return c
}

// runFakeWorker simulates a worker with one step per epoch.
func runFakeWorker(ctx context.Context, conn grpc.ClientConnInterface) error {
	stream, err := mppb.NewControlClient(conn).Session(ctx)
	if err != nil {
		return err
	}
	stream.Send(&mppb.FromWorker{Message: &mppb.FromWorker_Hello{Hello: &mppb.Hello{
		Protocol: mppb.Protocol, Machine: "m", Device: "cpu:0", Address: "127.0.0.1:1",
		Data: &mppb.Dataset{TrainImages: 8, ValImages: 8, Classes: 2},
	}}})
	var view atomic.Uint64
	go func() {
		status := &mppb.Status{Phase: mppb.Phase_READY}
		for ; stream.Send(&mppb.FromWorker{Message: &mppb.FromWorker_Status{Status: status}}) == nil; time.Sleep(50 * time.Millisecond) {
			if n := view.Load(); n > 0 {
				status = &mppb.Status{Phase: mppb.Phase_READY, Job: "job-1", View: n, Update: 5, Validated: 5, CaughtUp: true}
			}
		}
	}()
	for {
		m, err := stream.Recv()
		if err != nil {
			return err
		}
		if len(m.GetView().GetMembers()) > 0 {
			view.Store(m.GetView().Number)
		}
	}
}

func (c *cluster) callLeader(call func(context.Context, mppb.ClusterClient) error) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), 2*time.Minute)
	defer cancel()
	if err := client.CallLeader(ctx, c.client, call); err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) leader() (i int) {
	testutil.WaitUntil(c.t, "a leader", func() bool {
		i = slices.IndexFunc(c.nodes, func(n *node) bool { return n.Coordinator.IsLeader() })
		return i >= 0
	})
	return i
}

// publish sends a validation event and a sample image for each epoch to the leader.
func (c *cluster) publish(epochs ...int) {
	n := c.nodes[c.leader()]
	sink, err := n.NATS.Sink(n.NATSURL, "job-1", "7", nil)
	if err != nil {
		c.t.Fatal(err)
	}
	defer sink.(io.Closer).Close()
	var picture bytes.Buffer
	png.Encode(&picture, image.NewGray(image.Rect(0, 0, 1, 1)))
	for _, epoch := range epochs {
		at := time.Unix(1e9+int64(epoch), 0)
		sink.Emit(metrics.Event{Time: at, Kind: metrics.KindValidation, Validation: &metrics.Validation{Epoch: epoch, Update: epoch}})
		sink.Emit(metrics.Event{
			Time: at, Kind: metrics.KindSampleImage,
			SampleImage: &metrics.SampleImage{Update: epoch, Tag: "t", File: metrics.SampleImagePath(epoch, "t"), PNG: picture.Bytes()},
		})
	}
}

// waitForEpochs waits until every node has the validations of exactly these epochs.
func (c *cluster) waitForEpochs(epochs ...int) {
	c.t.Helper()
	for _, n := range c.nodes {
		testutil.WaitUntil(c.t, fmt.Sprint(n.config.Coordinator.ID, " has ", epochs), func() bool { return len(n.log(rundir.MetricsFile)) >= len(epochs) })
		if got := epochsOf(n.log(rundir.MetricsFile)); !slices.Equal(got, epochs) {
			c.t.Fatalf("%s has epochs %v, want %v", n.config.Coordinator.ID, got, epochs)
		}
	}
}

func epochsOf(events []metrics.Event) (epochs []int) {
	for _, e := range events {
		epochs = append(epochs, e.Validation.Epoch)
	}
	return epochs
}

// fetch downloads the run like mp jobs fetch.
func (c *cluster) fetch() (dir string, paths []string) {
	dir = c.t.TempDir()
	c.callLeader(func(ctx context.Context, from mppb.ClusterClient) error {
		list, err := from.ListFiles(ctx, &mppb.JobName{Id: "job-1"})
		paths = nil
		for _, f := range list.GetFiles() {
			to := filepath.Join(dir, f.Path)
			os.MkdirAll(filepath.Dir(to), 0o755)
			got, err := c.client.Download(ctx, &mppb.FileName{Job: "job-1", Path: f.Path}, to)
			if err != nil {
				return err
			}
			if got.Sha256 != f.Sha256 && !strings.HasPrefix(f.Path, rundir.TensorBoardFolder) && f.Path != rundir.EventsFile {
				c.t.Errorf("%s differs from its listed checksum", f.Path)
			}
			paths = append(paths, f.Path)
		}
		return err
	})
	if err := server.MergeLogParts(dir, paths); err != nil {
		c.t.Fatal(err)
	}
	return dir, paths
}

func logMessages(events []metrics.Event) (all string) {
	for _, e := range events {
		if e.Message != nil {
			all += e.Message.Text + "\n"
		}
	}
	return all
}

func TestLogsSurviveLossOfLeaderDisk(t *testing.T) {
	t.Parallel()
	c := startCluster(t, "")
	c.publish(1, 2)
	c.waitForEpochs(1, 2)

	lost := c.leader()
	c.nodes[lost].stop()
	config := c.nodes[lost].config
	for _, dir := range []string{config.Coordinator.DataDir, config.Coordinator.RunsDir, config.NATSDir} {
		os.RemoveAll(dir)
	}
	c.publish(2, 3) // a worker repeats its last events to a new leader
	c.nodes[lost] = startNode(t, config)
	c.waitForEpochs(1, 2, 3)

	check := func(when string) string {
		dir, _ := c.fetch()
		if got := epochsOf(readLog(filepath.Join(dir, rundir.MetricsFile))); !slices.Equal(got, []int{1, 2, 3}) {
			t.Errorf("%s: fetched epochs %v, want 1 to 3", when, got)
		}
		for _, name := range []string{rundir.JobFile, metrics.SampleImagePath(1, "t")} {
			if _, err := os.Stat(filepath.Join(dir, name)); err != nil {
				t.Errorf("%s: %v", when, err)
			}
		}
		all := logMessages(readLog(filepath.Join(dir, rundir.EventsFile)))
		if strings.Count(all, "job-1 submitted") != 1 || strings.Count(all, "job-1 starts") != 1 {
			t.Errorf("%s: fetched the events\n%swant the submission and the start, once", when, all)
		}
		return all
	}
	check("while it runs")

	c.cancelJob()
	testutil.WaitUntil(t, "the logs are recorded", func() bool { return len(c.nodes[c.leader()].Coordinator.Files.OpenLogs()) == 0 })
	if all := check("after its end"); strings.Count(all, "the metrics of epochs 4 to 5 of job-1 have not reached") != 1 {
		t.Errorf("got the events\n%swant one warning of epochs 4 and 5", all)
	}
	if dir, paths := c.fetch(); !slices.Contains(paths, rundir.MetricsFile) {
		t.Errorf("recorded %v, want the metrics among them", paths)
	} else if curves, _ := filepath.Glob(filepath.Join(dir, "tb", "val", "*")); len(curves) != 1 {
		t.Errorf("TensorBoard files %v, want one", curves)
	}
}

// startClusterWithCopies also returns the folder of the run's copy.
func startClusterWithCopies(t *testing.T) (*cluster, string) {
	store := t.TempDir()
	copies, err := server.NewCopyConfig(os.LookupEnv, store)
	if err != nil {
		t.Fatal(err)
	}
	return startCluster(t, "", func(config *server.Config) { config.Copies = copies }), filepath.Join(store, "here")
}

func (c *cluster) cancelJob() {
	c.callLeader(func(ctx context.Context, to mppb.ClusterClient) error {
		_, err := to.Steer(ctx, &mppb.SteerRequest{Id: "job-1", Verb: mppb.SteerRequest_CANCEL})
		return err
	})
}

func TestDamagedEventIsRestoredFromTheCopy(t *testing.T) {
	t.Parallel()
	c, copied := startClusterWithCopies(t)
	c.publish(1, 2, 3, 4, 5)
	c.waitForEpochs(1, 2, 3, 4, 5)
	const text = "only a worker reported this"
	event := metrics.Event{Time: time.Unix(1e9, 0), Kind: metrics.KindMessage, Message: &metrics.Message{Text: text}}
	uid := c.jobUID()

	for _, n := range c.nodes {
		n.stop()
	}
	writeCopy(t, copied, uid, event)
	for i, n := range c.nodes {
		path := filepath.Join(n.config.Coordinator.RunsDir, "here", rundir.EventsFile)
		content, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, append(content, "{the damaged event\n"...), 0o644); err != nil {
			t.Fatal(err)
		}
		c.nodes[i] = startNode(t, n.config)
	}
	c.leader()

	dir, _ := c.fetch()
	if all := logMessages(readLog(filepath.Join(dir, rundir.EventsFile))); strings.Count(all, text) != 1 {
		t.Errorf("fetched the events\n%swant %q once", all, text)
	}
}

func TestFetchHasMetricsThatOnlyTheCopyHas(t *testing.T) {
	t.Parallel()
	c, copied := startClusterWithCopies(t)
	want := []int{1, 2, 3, 4, 5}
	var events []metrics.Event
	for _, epoch := range want {
		validation := &metrics.Validation{Epoch: epoch, Update: epoch}
		events = append(events, metrics.Event{Time: time.Unix(1e9+int64(epoch), 0), Kind: metrics.KindValidation, Validation: validation})
	}
	writeCopy(t, copied, c.jobUID(), events...)

	c.cancelJob()
	dir, _ := c.fetch()
	if got := epochsOf(readLog(filepath.Join(dir, rundir.MetricsFile))); !slices.Equal(got, want) {
		t.Errorf("fetched the epochs %v, want %v", got, want)
	}
}

func (c *cluster) jobUID() string {
	j, err := c.nodes[c.leader()].Coordinator.Job("job-1")
	if err != nil {
		c.t.Fatal(err)
	}
	return j.Uid
}

// writeCopy writes a copy of a job's run whose logs have these events.
func writeCopy(t *testing.T, dir, uid string, events ...metrics.Event) {
	if err := checkpoint.SetOwner(dir, checkpoint.RunInfo{UID: uid}); err != nil {
		t.Fatal(err)
	}
	files, err := metrics.NewJSONL(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range events {
		files.Emit(e)
	}
	if err := files.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestCoordinatorsThatShareRunsWriteEachEventOnce(t *testing.T) {
	t.Parallel()
	c := startCluster(t, t.TempDir())
	// A follower may find the first epoch when it opens the logs. It learns of the second only from a peer.
	for epoch := 1; epoch <= 2; epoch++ {
		c.publish(epoch)
		for _, n := range c.nodes {
			what := fmt.Sprint(n.config.Coordinator.ID, " has seen epoch ", epoch)
			testutil.WaitUntil(t, what, func() bool { return n.HasSeenEpochs("job-1", epoch) })
		}
	}
	c.waitForEpochs(1, 2)
}
