package remote_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/attack"
	"mp/attack/attacktest"
	"mp/attack/measure"
	"mp/attack/remote"
	"mp/data/input"
	"mp/data/pack"
	"mp/model/network"
	"mp/model/network/networktest"
	"mp/ops"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/job"
	"mp/test/testcluster"
	"mp/test/testutil"
	"mp/worker"
)

// fixture is a test cluster with networks to attack.
type fixture struct {
	*testcluster.Cluster
	t        *testing.T
	val      *pack.Pack
	networks []network.Network
	short    bool // use only two parts
}

func newFixture(t *testing.T, c testcluster.Config) *fixture {
	k := testcluster.New(t, c)
	networks := []network.Network{networktest.Untrained(t, 4, 3), networktest.Untrained(t, 4, 8)}
	return &fixture{Cluster: k, t: t, val: k.Val(), networks: networks}
}

// serve starts a server and returns its address.
func serve(t *testing.T, s *grpc.Server) string {
	t.Helper()
	l := testutil.Listen(t)
	done := make(chan struct{})
	go func() { defer close(done); _ = s.Serve(l) }()
	t.Cleanup(func() { s.Stop(); <-done })
	return l.Addr().String()
}

func (s *fixture) config() remote.Cluster {
	return remote.Cluster{
		Client: s.Client(), Networks: slices.Clone(s.networks), Precision: job.FP32, Threads: 1,
		Wait: time.Minute, Logger: slog.New(slog.DiscardHandler),
	}
}

// parts splits five images into batches of two, with two attacks on each batch.
func (s *fixture) parts(c remote.Cluster) []measure.Part {
	var out []measure.Part
	for from := 0; from < 5; from += 2 {
		for _, name := range []string{"pgd", "fgsm"} {
			o, err := attack.Defaults(name)
			if err != nil {
				s.t.Fatal(err)
			}
			o.Steps = min(o.Steps, 2)
			inputs := slices.Repeat([]input.Spec{input.Default(s.val.ImageSize())}, len(c.Networks))
			p := measure.Part{
				Config:    measure.Config{Attack: name, Options: o, Seed: 5, Inputs: inputs},
				Selection: measure.ImageSelection{All: name == "pgd", First: 1},
			}
			for i := from; i < min(from+2, 5); i++ {
				p.IDs, p.Labels = append(p.IDs, int32(i)), append(p.Labels, int64(s.val.Label(i)))
				p.Pixels = append(p.Pixels, s.val.Record(i)...)
			}
			out = append(out, p)
		}
		if s.short {
			break
		}
	}
	return out
}

// runLocally computes the parts on one local device.
func (s *fixture) runLocally(c remote.Cluster) []measure.Result {
	s.t.Helper()
	var out []measure.Result
	attacktest.WithDevice(s.t, func(scope *ops.Scope) error {
		n := measure.Networks{Precision: c.Precision}
		for _, w := range c.Networks {
			m, err := w.Build(scope, measure.ModelOptions(c.Precision))
			if err != nil {
				return err
			}
			n.Models = append(n.Models, m)
		}
		defer n.Free()
		for _, p := range s.parts(c) {
			f, err := n.Attack(s.t.Context(), scope, p.Config, p.Batch, p.Selection)
			if err != nil {
				return err
			}
			f.Seconds = 0
			out = append(out, f)
		}
		return nil
	})
	return out
}

// runOnCluster computes the parts on the cluster's workers.
func (s *fixture) runOnCluster(c remote.Cluster) ([]measure.Result, error) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), 3*time.Minute) // long enough for a busy machine, but catches a hang
	defer cancel()
	parts := s.parts(c)
	var out []measure.Result
	received := map[int]bool{}
	err := c.Run(ctx, remote.Task{
		Spec: []byte(`{"batch-size":2}`), Parts: len(parts),
		Part:       func(i int) (measure.Part, error) { return parts[i], nil },
		OnReceived: func(i int) { received[i] = true },
		OnResult: func(i int, f measure.Result) error {
			if i != len(out) || !received[i] {
				return fmt.Errorf("part %d was delivered after %d others; received: %v", i, len(out), received[i])
			}
			f.Seconds = 0
			out = append(out, f)
			return nil
		},
	})
	return out, err
}

// transientFiles lists the files of attack jobs on the first coordinator.
func (s *fixture) transientFiles() (all []string) {
	_ = filepath.WalkDir(s.CoordinatorDir(0), func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() && strings.Contains(path, "transient-") {
			all = append(all, path)
		}
		return nil
	})
	return all
}

func TestResultsDoNotDependOnWorkers(t *testing.T) {
	t.Parallel()
	s := newFixture(t, testcluster.Config{})
	c := s.config()
	want := s.runLocally(c)
	if len(want[0].Images) != 2*3*128*128 || reflect.DeepEqual(want[0].Images, want[2].Images) {
		t.Fatalf("the parts have %d values or are identical, so the test cannot distinguish them", len(want[0].Images))
	}
	same := func(what string) {
		t.Helper()
		if got, err := s.runOnCluster(c); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: results differ from a local run; %v", what, err)
		}
	}
	var built, kept atomic.Int32
	s.StartWorker("1", onStart(func() { built.Add(1); kept.Store(int32(len(s.transientFiles()))) }))
	same("one worker")
	if built.Load() != 1 || kept.Load() < 2 || kept.Load() > 5 {
		t.Errorf("the networks were built %d times, with %d files on the leader; want once, and only the next few batches",
			built.Load(), kept.Load())
	}
	s.StartWorker("2")
	var third atomic.Pointer[testcluster.Worker]
	third.Store(s.StartWorker("3", onStart(func() { third.Load().Crash() })))
	s.WaitForWorkers(3)
	same("three workers, of which one crashes")
	if j := s.Show("job-2").Job; j.State != mppb.Job_DONE || j.Update != uint64(len(want)) {
		t.Errorf("the job ends as %v, want DONE and %d parts", j, len(want))
	}
	s.Eventually("no files of ended attacks", func() bool { return len(s.transientFiles()) == 0 })
}

func TestLostWorkersPartIsReassigned(t *testing.T) {
	t.Parallel()
	s := newFixture(t, testcluster.Config{})
	s.short = true
	c := s.config()
	c.Networks = c.Networks[:1]
	want, started, late := s.runLocally(c), make(chan struct{}), make(chan struct{})
	var first atomic.Pointer[testcluster.Worker]
	first.Store(s.StartWorker("1", onStart(func() { first.Load().Crash(); close(started) })))
	go func() {
		defer close(late)
		<-started
		first.Load().Kill()
		s.StartWorker("2")
	}()
	got, err := s.runOnCluster(c)
	if <-late; err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %d of %d results, or they differ from a local run; %v", len(got), len(want), err)
	}
}

func TestRunReportsUnusableCluster(t *testing.T) {
	t.Parallel()
	s := newFixture(t, testcluster.Config{})
	clientOf := func(server *grpc.Server) *client.Client {
		c, err := client.NewClient(client.ClientConfig{Addresses: []string{serve(t, server)}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	guarded := grpc.NewServer(grpc.UnaryInterceptor(func(context.Context, any, *grpc.UnaryServerInfo, grpc.UnaryHandler) (any, error) {
		return nil, status.Error(codes.Unauthenticated, "the token is wrong")
	}))
	mppb.RegisterAttacksServer(guarded, mppb.UnimplementedAttacksServer{})
	broken := networktest.Untrained(t, 4, 3)
	for _, a := range broken.Arrays {
		for i := range a.Data {
			a.Data[i] = 0xff // NaN
		}
	}
	workers := 0
	for _, c := range []struct {
		workers   int
		configure func(*remote.Cluster)
		is        error
		want      string
	}{
		{0, func(c *remote.Cluster) { c.Wait = 2 * time.Second }, remote.ErrNoWorkers, "start some with `mp worker`"},
		{0, func(c *remote.Cluster) { c.Client = clientOf(guarded) }, remote.ErrRefused, "rejected by the cluster: the token is wrong"},
		{0, func(c *remote.Cluster) { c.Client = clientOf(grpc.NewServer()) }, remote.ErrRefused, "does not implement this call"},
		{1, func(c *remote.Cluster) { c.Networks = []network.Network{{Arch: "alexnet"}} }, remote.ErrRefused, `"alexnet"`},
		{1, func(c *remote.Cluster) { c.Networks = []network.Network{broken} }, remote.ErrNoWorkers, "0 of 6 parts are done: worker"},
		{3, func(c *remote.Cluster) { c.Networks = []network.Network{broken} }, nil, "NaN"},
	} {
		for ; workers < c.workers; workers++ {
			s.StartWorker(fmt.Sprint(workers))
		}
		s.WaitForWorkers(workers)
		config := s.config()
		c.configure(&config)
		results, err := s.runOnCluster(config)
		wrongErr := !strings.Contains(fmt.Sprint(err), c.want) || c.is != nil && !errors.Is(err, c.is)
		if wrongErr || len(results) != 0 {
			t.Errorf("got %d results and %v; want %v and %q", len(results), err, c.is, c.want)
		}
	}
}

// onStart calls f when the worker has built the networks of an attack.
func onStart(f func()) func(*worker.Config) {
	return func(c *worker.Config) { c.Logger = slog.New(startHook{slog.DiscardHandler, f}) }
}

type startHook struct {
	slog.Handler
	call func()
}

func (startHook) Enabled(context.Context, slog.Level) bool { return true }

func (s startHook) Handle(_ context.Context, r slog.Record) error {
	if r.Message == "remote attack started" {
		s.call()
	}
	return nil
}

// Jobs that share a worker alternate on it, and each client gets its own results.
func TestJobsShareAWorker(t *testing.T) {
	t.Parallel()
	s := newFixture(t, testcluster.Config{})
	s.short = true
	s.StartWorker("1")
	var all sync.WaitGroup
	for _, networks := range [][]network.Network{s.networks, s.networks[:1], s.networks[1:]} {
		c := s.config()
		c.Networks = networks
		want := s.runLocally(c)
		all.Go(func() {
			if got, err := s.runOnCluster(c); err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("results on a shared worker differ from a local run; %v", err)
			}
		})
	}
	all.Wait()
}
