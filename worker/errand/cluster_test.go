package errand

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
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
	"mp/data"
	"mp/data/input"
	"mp/data/pack"
	"mp/data/synth"
	"mp/job"
	"mp/model"
	"mp/model/network"
	"mp/ops"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/test/testjob"
	"mp/test/testutil"
)

// stage is what a test has: images, a network, and a cluster that says who its workers are.
type stage struct {
	t        *testing.T
	val      *pack.Pack
	networks []network.Network
	client   *client.Client
	workers  atomic.Pointer[[]*mppb.WorkerInfo]
	last     atomic.Pointer[mppb.AttendRequest]
	short    bool // two parts are enough
}

func newStage(t *testing.T) *stage {
	t.Helper()
	s := &stage{t: t}
	s.val = paint(t, 1)
	s.networks = []network.Network{untrained(t, 4, 3), untrained(t, 4, 8)}
	s.workers.Store(&[]*mppb.WorkerInfo{})
	server := grpc.NewServer()
	mppb.RegisterAttacksServer(server, scheduler{stage: s})
	address := serve(t, server)
	var err error
	if s.client, err = client.NewClient(client.ClientConfig{Addresses: []string{address}}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.client.Close() })
	return s
}

// paint makes images and opens those to train on.
func paint(t *testing.T, seed uint64) *pack.Pack {
	t.Helper()
	dir := t.TempDir()
	if err := testjob.WriteImages(t.Context(), synth.Config{Dir: dir, Classes: 4, Train: 4, Val: 5, Seed: seed}); err != nil {
		t.Fatal(err)
	}
	return open(t, dir, data.Val)
}

func open(t *testing.T, dir string, split data.Split) *pack.Pack {
	t.Helper()
	p, err := pack.Open(pack.Path(dir, split))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	return p
}

// untrained is an untrained network.
func untrained(t *testing.T, classes int, seed uint64) network.Network {
	t.Helper()
	n := network.Network{Arch: job.ModelSceneNet, Arrays: map[string]model.Array{}}
	onDevice(t, func(s *ops.Scope) error {
		m, err := model.New(s, n.Arch, model.Options{Classes: classes, Seed: seed})
		if err != nil {
			return err
		}
		defer m.Free()
		for _, flat := range []*ops.Flat{m.Params, m.Buffers} {
			for _, p := range flat.Params() {
				v, err := flat.ReadParam(p)
				if err != nil {
					return err
				}
				n.Arrays[p.Name] = model.Array{Shape: p.Shape, Data: v}
			}
		}
		return nil
	})
	return n
}

func device(t *testing.T) *ops.Device {
	t.Helper()
	d, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func onDevice(t *testing.T, f func(*ops.Scope) error) {
	t.Helper()
	d := device(t)
	defer d.Close()
	if err := d.Do(t.Context(), f); err != nil {
		t.Fatal(err)
	}
}

// scheduler is a coordinator that gives a job every worker that is fit.
type scheduler struct {
	mppb.UnimplementedAttacksServer
	*stage
}

func (s scheduler) Attend(_ context.Context, r *mppb.AttendRequest) (*mppb.AttendReply, error) {
	s.last.Store(r)
	all := *s.workers.Load()
	fit := slices.DeleteFunc(slices.Clone(all), func(w *mppb.WorkerInfo) bool { return slices.Contains(r.Unfit, w.Worker) })
	return &mppb.AttendReply{Job: &mppb.Job{Id: "job-1"}, Workers: fit, Present: uint32(len(all)), Usable: uint32(len(fit)), FailAfterMs: 2000}, nil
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

// join lets a worker be at an address.
func (s *stage) join(address string) {
	all := append([]*mppb.WorkerInfo{}, *s.workers.Load()...)
	n := len(all) + 1
	all = append(all, &mppb.WorkerInfo{Worker: uint64(n), Name: fmt.Sprintf("worker %d", n), Device: "cpu:0", Address: address})
	s.workers.Store(&all)
}

// worker starts a worker as it should be, changed before.
func (s *stage) worker(change ...func(*ServerConfig)) *grpc.Server {
	s.t.Helper()
	c := ServerConfig{Device: device(s.t), Version: "test", FailAfter: func() time.Duration { return 2 * time.Second }, Progress: func() uint64 { return 0 }, Logger: slog.New(slog.DiscardHandler)}
	for _, f := range change {
		f(&c)
	}
	errands := NewServer(c)
	s.t.Cleanup(func() { // after the server has stopped
		errands.Close()
		c.Device.Close()
	})
	server := grpc.NewServer()
	mppb.RegisterErrandsServer(server, errands)
	s.join(serve(s.t, server))
	return server
}

// strange starts a worker that does what f says.
func (s *stage) strange(f func(mppb.Errands_ComputeServer) error) {
	server := grpc.NewServer()
	mppb.RegisterErrandsServer(server, odd{attack: f})
	s.join(serve(s.t, server))
}

type odd struct {
	mppb.UnimplementedErrandsServer
	attack func(mppb.Errands_ComputeServer) error
}

func (o odd) Compute(stream mppb.Errands_ComputeServer) error {
	return o.attack(stream)
}

// ready receives the networks and a part.
func ready(stream mppb.Errands_ComputeServer) error {
	w := newWire(stream, func() {})
	return cmp.Or(w.receive(&setup{}), w.receive(&Part{}))
}

func (s *stage) config() Cluster {
	return Cluster{Client: s.client, Version: "test", Networks: slices.Clone(s.networks), Precision: job.FP32, Threads: 1, Wait: 2 * time.Second, Logger: slog.New(slog.DiscardHandler)}
}

// parts are the images in twos, with two attacks on each.
func (s *stage) parts(c Cluster) []Part {
	var out []Part
	for from := 0; from < s.val.Len(); from += 2 {
		for _, name := range []string{"pgd", "fgsm"} {
			o, err := attack.Defaults(name)
			if err != nil {
				s.t.Fatal(err)
			}
			o.Steps = min(o.Steps, 2)
			p := Part{Order: Order{Attack: name, Options: o, Seed: 5, Inputs: slices.Repeat([]input.Spec{input.Default(s.val.Side())}, len(c.Networks))}, Pictures: Pictures{All: name == "pgd", First: 1}}
			for i := from; i < min(from+2, s.val.Len()); i++ {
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
func (s *stage) alone(c Cluster) []Found {
	s.t.Helper()
	var out []Found
	onDevice(s.t, func(scope *ops.Scope) error {
		n := Networks{Precision: c.Precision}
		for _, w := range c.Networks {
			m, err := w.Build(scope, ModelOptions(c.Precision))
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
func (s *stage) crowd(c Cluster) ([]Found, error) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), 5*time.Minute) // a busy machine is slow, a crowd that hangs is wrong
	defer cancel()
	parts := s.parts(c)
	var out []Found
	came := map[int]bool{}
	err := c.Run(ctx, Task{
		Parts: len(parts), Part: func(i int) (Part, error) { return parts[i], nil }, Came: func(i int) { came[i] = true },
		Take: func(i int, f Found) error {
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

// Whoever computes, and whatever becomes of some of them: the same bits.
func TestAnyCrowdFindsTheSame(t *testing.T) {
	s := newStage(t)
	c := s.config()
	want := s.alone(c)
	if len(want[0].Images) != 2*3*128*128 || reflect.DeepEqual(want[0].Images, want[2].Images) {
		t.Fatalf("the parts have %d values, or are all the same: they could not tell one from another", len(want[0].Images))
	}
	same := func(what string) {
		t.Helper()
		got, err := s.crowd(c)
		if err != nil {
			t.Errorf("%s: %v", what, err)
		} else if !reflect.DeepEqual(got, want) {
			t.Errorf("%s finds something else than one device", what)
		}
	}
	s.worker()
	same("one worker")
	s.worker()
	s.worker()
	same("three workers")
	s.strange(func(stream mppb.Errands_ComputeServer) error { // as one that is killed
		if err := ready(stream); err != nil {
			return err
		}
		return status.Error(codes.Unavailable, "going away")
	})
	s.strange(func(mppb.Errands_ComputeServer) error { // as one whose memory is full
		return status.Error(codes.Aborted, "out of memory")
	})
	s.join(serve(t, grpc.NewServer())) // as one of another version
	same("three workers among others of no use")
	if r := s.last.Load(); r.End != mppb.Job_DONE || r.Done != uint64(len(want)) {
		t.Errorf("the job ends with %v, want DONE and %d parts", r, len(want))
	}
}

// A worker of whom nothing is heard loses its part to another one, here to one that comes only then.
func TestASilentWorkerLosesItsPart(t *testing.T) {
	s := newStage(t)
	s.short = true
	c := s.config()
	c.Networks, c.Wait = c.Networks[:1], time.Minute
	want := s.alone(c)
	given := make(chan struct{}, maxFailures)
	s.strange(func(stream mppb.Errands_ComputeServer) error {
		if err := ready(stream); err != nil {
			return err
		}
		s.workers.Store(&[]*mppb.WorkerInfo{}) // as the leader does when heartbeats stop
		<-stream.Context().Done()
		given <- struct{}{}
		return nil
	})
	late := make(chan struct{})
	go func() {
		defer close(late)
		<-given
		s.worker()
	}()
	got, err := s.crowd(c)
	<-late
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("found %d of %d parts, or something else; %v", len(got), len(want), err)
	}
}

// A link ends by itself if its worker has a part and makes no progress; never while it works or is idle.
func TestSilenceAndStandstill(t *testing.T) {
	t.Parallel()
	var work atomic.Uint64
	for _, c := range []struct {
		name     string
		idle     bool
		progress func() uint64 // of a real worker whose device is busy; nil: the worker is silent
		want     string        // empty: the link stays
	}{
		{"silence", false, nil, "has made no progress for 200ms"},
		{"standstill", false, func() uint64 { return 7 }, "has made no progress for 200ms"},
		{"work", false, func() uint64 { return work.Add(1) }, ""},
		{"idleness", true, func() uint64 { return 7 }, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s, stuck := &stage{t: t}, 200*time.Millisecond
			s.workers.Store(&[]*mppb.WorkerInfo{})
			if c.progress == nil {
				s.strange(func(stream mppb.Errands_ComputeServer) error { <-stream.Context().Done(); return nil })
			} else {
				busy := &Server{c: ServerConfig{FailAfter: func() time.Duration { return 10 * time.Millisecond }, Progress: c.progress}} // its turn never comes
				s.strange(func(stream mppb.Errands_ComputeServer) error {
					return busy.run(stream.Context(), newWire(stream, func() {}), 1, nil)
				})
			}
			patience := time.Minute
			if c.want == "" { // a busy machine must not pass for silence
				stuck, patience = time.Second, 1500*time.Millisecond
			}
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			l := &link{worker: (*s.workers.Load())[0], parts: make(chan Part, 1)}
			if !c.idle {
				l.parts <- Part{}
			}
			err := (&Cluster{}).serve(ctx, l, stuck, nil)
			if !strings.Contains(fmt.Sprint(err), cmp.Or(c.want, "deadline exceeded")) && (c.want != "" || status.Code(err) != codes.DeadlineExceeded) {
				t.Errorf("got %v, want %q", err, c.want)
			}
		})
	}
}

func TestACrowdOfNoUse(t *testing.T) {
	s := newStage(t)
	for _, c := range []struct {
		name  string
		build func(*stage)
		ask   func(*Cluster)
		is    error
		want  []string
	}{
		{"nobody", func(*stage) {}, nil, ErrNobody, []string{"start some with `mp worker`"}},
		{"a wrong token", func(s *stage) { s.worker() }, func(c *Cluster) {
			server := grpc.NewServer(grpc.UnaryInterceptor(func(context.Context, any, *grpc.UnaryServerInfo, grpc.UnaryHandler) (any, error) {
				return nil, status.Error(codes.Unauthenticated, "the token is wrong")
			}))
			mppb.RegisterAttacksServer(server, mppb.UnimplementedAttacksServer{})
			var err error
			if c.Client, err = client.NewClient(client.ClientConfig{Addresses: []string{serve(t, server)}}); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { c.Client.Close() })
		}, ErrRefused, []string{"rejected by the cluster: the token is wrong"}},
		{"another version", func(s *stage) { s.worker() }, func(c *Cluster) { c.Version = "newer" }, ErrRefused, []string{"worker 1: this worker is mp test", "you are mp newer"}},
		{"a network that nobody knows", func(s *stage) { s.worker() }, func(c *Cluster) { c.Networks = []network.Network{{Arch: "alexnet"}} }, ErrRefused, []string{`"alexnet"`}},
		{"an old coordinator", func(*stage) {}, func(c *Cluster) {
			c.Client, _ = client.NewClient(client.ClientConfig{Addresses: []string{serve(t, grpc.NewServer())}})
			t.Cleanup(func() { c.Client.Close() })
		}, ErrRefused, []string{"it does not support attack jobs"}},
		{"a worker without errands", func(s *stage) { s.join(serve(t, grpc.NewServer())) }, nil, ErrNobody, []string{"it does not support attack jobs"}},
		{"nobody at the address", func(s *stage) {
			l := testutil.Listen(t)
			s.join(l.Addr().String())
			l.Close()
		}, nil, ErrNobody, []string{"0 of 6 parts", "worker 1: unreachable at "}},
		{"a part that no worker survives", func(s *stage) {
			for range 3 {
				s.strange(func(stream mppb.Errands_ComputeServer) error {
					if err := ready(stream); err != nil {
						return err
					}
					return status.Error(codes.Aborted, "model output contains NaN for sample 0")
				})
			}
		}, nil, nil, []string{"model output contains NaN for sample 0"}},
		{"a worker that answers nonsense", func(s *stage) {
			s.strange(func(stream mppb.Errands_ComputeServer) error {
				if err := ready(stream); err != nil {
					return err
				}
				return newWire(stream, func() {}).encoder.Encode(reply{&Found{Clean: [][]int{{1}}}})
			})
		}, nil, ErrNobody, []string{"invalid result for 2 images"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			s.workers.Store(&[]*mppb.WorkerInfo{})
			c.build(s)
			config := s.config()
			if c.ask != nil {
				c.ask(&config)
			}
			found, err := s.crowd(config)
			if err == nil || c.is != nil && !errors.Is(err, c.is) || len(found) != 0 {
				t.Fatalf("found %d parts, %v; want %v", len(found), err, c.is)
			}
			for _, want := range c.want {
				if !strings.Contains(err.Error(), want) {
					t.Errorf("%q says nothing of %q", err, want)
				}
			}
		})
	}
}

// A worker gets the networks once for all parts of a job.
func TestNetworksTravelOnce(t *testing.T) {
	s := newStage(t)
	var built atomic.Int32
	s.worker(func(c *ServerConfig) {
		c.Logger = slog.New(counter{slog.DiscardHandler, "remote attack started", &built})
	})
	if found, err := s.crowd(s.config()); err != nil || len(found) != 6 || built.Load() != 1 {
		t.Errorf("%d parts took %d transfers of the networks, want 6 and 1; %v", len(found), built.Load(), err)
	}
}

// counter counts a log message.
type counter struct {
	slog.Handler
	message string
	count   *atomic.Int32
}

func (counter) Enabled(context.Context, slog.Level) bool { return true }

func (c counter) Handle(_ context.Context, r slog.Record) error {
	if r.Message == c.message {
		c.count.Add(1)
	}
	return nil
}

// Clients that share a worker take turns, and each gets its own results.
func TestJobsTakeTurnsOnAWorker(t *testing.T) {
	s := newStage(t)
	s.short = true
	s.worker(func(c *ServerConfig) { c.FailAfter = func() time.Duration { return 20 * time.Millisecond } })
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
