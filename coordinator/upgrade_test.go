package coordinator

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"mp/coordinator/membership"
	"mp/coordinator/rpc"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/test/testutil"
)

// callEveryMethod returns the errors of all calls of clients and peers, by method.
func callEveryMethod(ctx context.Context, conn *grpc.ClientConn) map[string]error {
	errs := map[string]error{}
	services := []grpc.ServiceDesc{mppb.Cluster_ServiceDesc, mppb.Control_ServiceDesc, mppb.Attacks_ServiceDesc, mppb.Coordinators_ServiceDesc}
	for _, s := range services {
		for _, m := range s.Methods {
			errs[m.MethodName] = conn.Invoke(ctx, "/"+s.ServiceName+"/"+m.MethodName, &mppb.StatusRequest{}, &mppb.ClusterStatus{})
		}
		for _, m := range s.Streams {
			if m.StreamName == "Session" {
				continue
			}
			stream, err := conn.NewStream(ctx, &m, "/"+s.ServiceName+"/"+m.StreamName)
			if err == nil {
				err = stream.RecvMsg(&mppb.ClusterStatus{})
			}
			errs[m.StreamName] = err
		}
	}
	return errs
}

func TestCallsOfAnotherVersionAreRejected(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, func(cfg *Config) { cfg.Version = "v2" })
	for name, caller := range map[string]struct {
		version  string
		metadata []string
		want     string
	}{
		"later client":    {version: "v3", want: "this client runs v3"},
		"released client": {metadata: []string{"mp-protocol", "1"}, want: "this client runs an earlier release"},
		"later peer":      {version: "v3", metadata: []string{rpc.NodeKey, "b"}, want: "this peer runs v3"},
		"released peer":   {metadata: []string{rpc.NodeKey, "b"}, want: "this peer runs an earlier release"},
	} {
		t.Run(name, func(t *testing.T) {
			conn, err := client.Connect(client.ClientConfig{Version: caller.version, FailAfter: testTimeout}, c.leader().cfg.Listen)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()

			want := caller.want + ", and the coordinator runs v2; a cluster runs one version"
			for method, err := range callEveryMethod(metadata.AppendToOutgoingContext(c.context(), caller.metadata...), conn) {
				if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), want) {
					t.Errorf("%s: got %v, want FAILED_PRECONDITION with %q", method, err, want)
				}
			}
		})
	}
}

func TestCoordinatorOfAnotherVersionIsShutOut(t *testing.T) {
	t.Parallel()
	logFile, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { logFile.Close() })
	c := newCluster(t, 3, func(cfg *Config) { cfg.Version = "v1" })
	c.leader()

	n := c.nodes[2]
	testutil.WaitUntil(t, "the node is ready", func() bool { return n.Ready() == nil })
	c.stopNode(n, nil)
	n.cfg.Version = "v2"
	n.cfg.Logger = slog.New(slog.NewTextHandler(logFile, nil))
	c.startNode(n)
	job := c.submit(testSpec).Id
	testutil.WaitUntil(t, "the node logs both versions", func() bool {
		log, _ := os.ReadFile(logFile.Name())
		return strings.Contains(string(log), "the peer runs v1, and the coordinator runs v2")
	})
	if _, err := n.Job(job); err == nil {
		t.Error("the node has received a job from the others")
	}
}

// The coordinator is upgraded while a worker of the previous version still trains.
func TestJobResumesAfterUpgrade(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, func(cfg *Config) { cfg.Version = "v1" })
	version := func(v string) func(*mppb.Hello) { return func(h *mppb.Hello) { h.Version = v } }
	job := c.submit(testSpec).Id
	old := c.startWorker("cpu:0", version("v1"))
	testutil.WaitUntil(t, "the worker trains", func() bool { return old.inView(1) && c.show(job).Job.Update > 0 })

	n := c.nodes[0]
	c.stopNode(n, nil)
	n.cfg.Version = "v2"
	c.startNode(n)
	var refusal *mppb.Refusal
	testutil.WaitUntil(t, "the worker is refused", func() bool {
		old.withLock(func(w *testWorker) { refusal = w.refusal })
		return refusal != nil
	})
	if refusal.Kind != mppb.Refusal_CONFIGURATION {
		t.Errorf("got %s, want CONFIGURATION, with which a worker exits", refusal.Kind)
	}
	if want := "runs v1, and the coordinator runs v2"; !strings.Contains(refusal.Text, want) {
		t.Errorf("got %q, want %q", refusal.Text, want)
	}

	next := c.startWorker("cpu:0", version("v2"))
	testutil.WaitUntil(t, "the job resumes", func() bool { return next.inView(1) })
}

func TestLogOfALowerLevelIsReplayedOnce(t *testing.T) {
	t.Parallel()
	var dir string
	c := newCluster(t, 1, func(cfg *Config) {
		dir = cfg.DataDir
		store, err := openRaftStore(mustMakeDir(t, dir))
		if err != nil {
			t.Fatal(err)
		}
		members := raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(cfg.ID), Address: raft.ServerAddress(cfg.Listen)}}}
		err = store.StoreLogs([]*raft.Log{
			{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(members)},
			{Index: 2, Term: 1, Data: []byte(`{"submit":{"spec":{"shards":1,"batch-size":1,"epochs":1},"directory":"old"}}`)},
		})
		if err := errors.Join(err, store.SetUint64([]byte(currentTermKey), 1), store.Close()); err != nil {
			t.Fatal(err)
		}
	})
	testutil.WaitUntil(t, "a snapshot has the current level", func() bool { return levelOfSnapshots(dir) == membership.Level })

	c.stopNode(c.nodes[0], nil)
	c.startNode(c.nodes[0])
	if got := c.show("job-1").Job.Directory; got != "old" {
		t.Errorf("got the run directory %q, want old", got)
	}
}

func mustMakeDir(t *testing.T, dir string) string {
	t.Helper()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	return dir
}
