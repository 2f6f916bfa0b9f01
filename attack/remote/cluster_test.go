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
	"mp/job"
	"mp/model/network"
	"mp/model/network/networktest"
	"mp/ops"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/test/testcluster"
	"mp/test/testutil"
	"mp/worker"
)

// stage is a cluster, and networks to attack on it.
type stage struct {
	*testcluster.Cluster
	t        *testing.T
	val      *pack.Pack
	networks []network.Network
	short    bool // two parts are enough
}

func newStage(t *testing.T, c testcluster.Config) *stage {
	k := testcluster.New(t, c)
	return &stage{Cluster: k, t: t, val: k.Val(), networks: []network.Network{networktest.Untrained(t, 4, 3), networktest.Untrained(t, 4, 8)}}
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

func (s *stage) config() remote.Cluster {
	return remote.Cluster{Client: s.Client(), Version: "test", Networks: slices.Clone(s.networks), Precision: job.FP32, Threads: 1, Wait: time.Minute, Logger: slog.New(slog.DiscardHandler)}
}

// parts are the images in twos, with two attacks on each.
func (s *stage) parts(c remote.Cluster) []measure.Part {
	var out []measure.Part
	for from := 0; from < 5; from += 2 {
		for _, name := range []string{"pgd", "fgsm"} {
			o, err := attack.Defaults(name)
			if err != nil {
				s.t.Fatal(err)
			}
			o.Steps = min(o.Steps, 2)
			p := measure.Part{Order: measure.Order{Attack: name, Options: o, Seed: 5, Inputs: slices.Repeat([]input.Spec{input.Default(s.val.Side())}, len(c.Networks))}, Pictures: measure.Pictures{All: name == "pgd", First: 1}}
			for i := from; i < min(from+2, 5); i++ {
				p.IDs, p.Labels, p.Pixels = append(p.IDs, int32(i)), append(p.Labels, int64(s.val.Label(i))), append(p.Pixels, s.val.Record(i)...)
			}
			out = append(out, p)
		}
		if s.short {
			break
		}
	}
	return out
}

// alone computes the parts with one device.
func (s *stage) alone(c remote.Cluster) []measure.Found {
	s.t.Helper()
	var out []measure.Found
	attacktest.Device(s.t, func(scope *ops.Scope) error {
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
			f, err := n.Attack(s.t.Context(), scope, p.Order, p.Batch, p.Pictures)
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

// crowd has the parts computed by whoever is there.
func (s *stage) crowd(c remote.Cluster) ([]measure.Found, error) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), 3*time.Minute) // a busy machine is slow, a crowd that hangs is wrong
	defer cancel()
	parts := s.parts(c)
	var out []measure.Found
	came := map[int]bool{}
	err := c.Run(ctx, remote.Task{
		Spec: []byte(`{"batch-size":2}`), Parts: len(parts), Part: func(i int) (measure.Part, error) { return parts[i], nil }, Came: func(i int) { came[i] = true },
		Take: func(i int, f measure.Found) error {
			if i != len(out) || !came[i] {
				return fmt.Errorf("part %d is taken after %d others; it has come: %v", i, len(out), came[i])
			}
			f.Seconds = 0
			out = append(out, f)
			return nil
		},
	})
	return out, err
}

// transientFiles lists what the first coordinator keeps of attacks.
func (s *stage) transientFiles() (all []string) {
	_ = filepath.WalkDir(s.Folder(0), func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() && strings.Contains(path, "transient-") {
			all = append(all, path)
		}
		return nil
	})
	return all
}

func TestAnyWorkersFindTheSame(t *testing.T) {
	t.Parallel()
	s := newStage(t, testcluster.Config{})
	c := s.config()
	want := s.alone(c)
	if len(want[0].Images) != 2*3*128*128 || reflect.DeepEqual(want[0].Images, want[2].Images) {
		t.Fatalf("the parts have %d values, or are all the same: they could not tell one from another", len(want[0].Images))
	}
	same := func(what string) {
		t.Helper()
		if got, err := s.crowd(c); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: other results than on one device; %v", what, err)
		}
	}
	var built, kept atomic.Int32
	s.Start("1", onStart(func() { built.Add(1); kept.Store(int32(len(s.transientFiles()))) }))
	same("one worker")
	if built.Load() != 1 || kept.Load() < 2 || kept.Load() > 5 {
		t.Errorf("the networks were built %d times, with %d files on the leader; want once, and only the next few batches", built.Load(), kept.Load())
	}
	s.Start("2")
	var third atomic.Pointer[testcluster.Worker]
	third.Store(s.Start("3", onStart(func() { third.Load().Crash() })))
	s.Workers(3)
	same("three workers, of which one crashes")
	if j := s.Show("job-2").Job; j.State != mppb.Job_DONE || j.Update != uint64(len(want)) {
		t.Errorf("the job ends as %v, want DONE and %d parts", j, len(want))
	}
	s.Eventually("no files of ended attacks", func() bool { return len(s.transientFiles()) == 0 })
}

func TestALostWorkersPartWaitsForTheNextWorker(t *testing.T) {
	t.Parallel()
	s := newStage(t, testcluster.Config{})
	s.short = true
	c := s.config()
	c.Networks = c.Networks[:1]
	want, started, late := s.alone(c), make(chan struct{}), make(chan struct{})
	var first atomic.Pointer[testcluster.Worker]
	first.Store(s.Start("1", onStart(func() { first.Load().Crash(); close(started) })))
	go func() {
		defer close(late)
		<-started
		first.Load().Kill()
		s.Start("2")
	}()
	got, err := s.crowd(c)
	if <-late; err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("found %d of %d parts, or something else; %v", len(got), len(want), err)
	}
}

func TestAClusterOfNoUse(t *testing.T) {
	t.Parallel()
	s := newStage(t, testcluster.Config{})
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
		workers int
		ask     func(*remote.Cluster)
		is      error
		want    string
	}{
		{0, func(c *remote.Cluster) { c.Wait = 2 * time.Second }, remote.ErrNobody, "start some with `mp worker`"},
		{0, func(c *remote.Cluster) { c.Client = clientOf(guarded) }, remote.ErrRefused, "rejected by the cluster: the token is wrong"},
		{0, func(c *remote.Cluster) { c.Client = clientOf(grpc.NewServer()) }, remote.ErrRefused, "it does not support attack jobs"},
		{1, func(c *remote.Cluster) { c.Version = "newer" }, remote.ErrRefused, "mp test and you are mp newer"},
		{1, func(c *remote.Cluster) { c.Networks = []network.Network{{Arch: "alexnet"}} }, remote.ErrRefused, `"alexnet"`},
		{1, func(c *remote.Cluster) { c.Networks = []network.Network{broken} }, remote.ErrNobody, "0 of 6 parts are done: worker"},
		{3, func(c *remote.Cluster) { c.Networks = []network.Network{broken} }, nil, "NaN"},
	} {
		for ; workers < c.workers; workers++ {
			s.Start(fmt.Sprint(workers))
		}
		s.Workers(workers)
		config := s.config()
		c.ask(&config)
		if found, err := s.crowd(config); !strings.Contains(fmt.Sprint(err), c.want) || c.is != nil && !errors.Is(err, c.is) || len(found) != 0 {
			t.Errorf("found %d parts, %v; want %v and %q", len(found), err, c.is, c.want)
		}
	}
}

// onStart calls f when the worker has built the networks of an attack.
func onStart(f func()) func(*worker.Config) {
	return func(c *worker.Config) { c.Logger = slog.New(starts{slog.DiscardHandler, f}) }
}

type starts struct {
	slog.Handler
	call func()
}

func (starts) Enabled(context.Context, slog.Level) bool { return true }

func (s starts) Handle(_ context.Context, r slog.Record) error {
	if r.Message == "remote attack started" {
		s.call()
	}
	return nil
}

// Clients that share a worker take turns, and each gets its own results.
func TestJobsTakeTurnsOnAWorker(t *testing.T) {
	t.Parallel()
	s := newStage(t, testcluster.Config{})
	s.short = true
	s.Start("1")
	var all sync.WaitGroup
	for _, networks := range [][]network.Network{s.networks, s.networks[:1], s.networks[1:]} {
		c := s.config()
		c.Networks = networks
		want := s.alone(c)
		all.Go(func() {
			if got, err := s.crowd(c); err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("a shared worker gives other results than one device; %v", err)
			}
		})
	}
	all.Wait()
}
