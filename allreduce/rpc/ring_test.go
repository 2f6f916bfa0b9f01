package rpc

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"net"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"mp/allreduce"
	"mp/allreduce/allreducetest"
	"mp/protocol/trust"
	"mp/test/testutil"
)

// patience ends what hangs.
const patience = 3 * time.Minute

// station is a process of its own, as far as a test can have one: a server with an address.
type station struct {
	*Server
	grpc *grpc.Server
	Member
}

// newStation makes one of a machine; without a name it shares memory with nobody.
func newStation(t testing.TB, machine string) *station { return newStationIn(t, machine, nil) }

// newStationIn is newStation in TLS, where a configuration is given.
func newStationIn(t testing.TB, machine string, secure *tls.Config) *station {
	t.Helper()
	l := testutil.Listen(t)
	if secure != nil {
		l = tls.NewListener(l, secure)
	}
	s := &station{Server: NewServer(), grpc: grpc.NewServer(ServerOptions()...), Member: Member{l.Addr().String(), machine}}
	s.Register(s.grpc)
	served := make(chan struct{})
	go func() {
		s.grpc.Serve(l)
		close(served)
	}()
	t.Cleanup(func() {
		s.Close()
		s.grpc.Stop()
		<-served
	})
	return s
}

// form forms a group over n stations.
func form(t testing.TB, stations []*station, c Config) []allreduce.Group {
	t.Helper()
	return formFrom(t, stations, func(_ *station, own *Config) { *own = c })
}

// formFrom is form with a configuration for each.
func formFrom(t testing.TB, stations []*station, configure func(*station, *Config)) []allreduce.Group {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var members []Member
	for _, s := range stations {
		members = append(members, s.Member)
	}
	groups := make([]allreduce.Group, len(stations))
	errs := make([]error, len(stations))
	var wg sync.WaitGroup
	for i, s := range stations {
		var c Config
		configure(s, &c)
		c.Job, c.Rank, c.Members = "job", i, members
		if c.FailAfter == 0 {
			c.FailAfter = time.Minute // on a busy machine silence is no fault
		}
		wg.Go(func() {
			if groups[i], errs[i] = s.Form(ctx, c); errs[i] != nil {
				cancel()
			}
		})
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
	return groups
}

// stations are n of one machine.
func stations(t testing.TB, n int, machine string) []*station {
	s := make([]*station, n)
	for i := range s {
		s[i] = newStation(t, machine)
	}
	return s
}

// TestConformanceInTLS is the ring between machines that trust one another, and nobody else.
func TestConformanceInTLS(t *testing.T) {
	worker, err := ringWorker()
	if err != nil {
		t.Fatal(err)
	}
	allreducetest.Run(t, func(t testing.TB, n int) []allreduce.Group {
		s := make([]*station, n)
		for i := range s {
			s[i] = newStationIn(t, "", worker.Server(trust.Worker))
		}
		return form(t, s, Config{Dial: worker.Over(trust.DialTCP, trust.Worker)})
	})
}

func TestARingLetsNobodyElseIn(t *testing.T) {
	t.Parallel()
	worker, err := ringWorker()
	if err != nil {
		t.Fatal(err)
	}
	s := newStationIn(t, "", worker.Server(trust.Worker))
	for name, c := range map[string]struct {
		dial func(context.Context, string) (net.Conn, error)
		want codes.Code
	}{
		"a worker":       {worker.Over(trust.DialTCP, trust.Worker), codes.InvalidArgument}, // for what it says
		"another secret": {workerOf(t, "a secret that others share").Over(trust.DialTCP, trust.Worker), codes.Unavailable},
		"no TLS":         {trust.DialTCP, codes.Unavailable},
		"no certificate": {func(ctx context.Context, address string) (net.Conn, error) {
			return (&tls.Dialer{Config: &tls.Config{InsecureSkipVerify: true}}).DialContext(ctx, "tcp", address)
		}, codes.Unavailable},
	} {
		conn, err := grpc.NewClient("passthrough:///"+s.Address, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(c.dial),
			grpc.WithDefaultCallOptions(grpc.ForceCodecV2(codec{})))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		stream, err := conn.NewStream(t.Context(), &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, LinkMethod)
		if err == nil {
			stream.SendMsg(&outgoing{header: header{kind: frameData}})
			err = stream.RecvMsg(new(incoming))
		}
		if status.Code(err) != c.want {
			t.Errorf("%s: got %v, want %s", name, err, c.want)
		}
	}
}

// ringWorker is a worker of the ring's cluster, made once: under the race detector it takes seconds to stretch a secret.
var ringWorker = sync.OnceValues(func() (*trust.Identity, error) {
	a, err := trust.NewAuthority("a secret that the ring shares", time.Now)
	if err != nil {
		return nil, err
	}
	return a.Identity(trust.Party{Role: trust.Worker, Name: "test"})
})

func workerOf(t *testing.T, secret string) *trust.Identity {
	t.Helper()
	a, err := trust.NewAuthority(secret, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	i, err := a.Identity(trust.Party{Role: trust.Worker, Name: "test"})
	if err != nil {
		t.Fatal(err)
	}
	return i
}

func BenchmarkSumInTLS(b *testing.B) {
	a, err := trust.NewAuthority("a secret that the ring shares", time.Now)
	if err != nil {
		b.Fatal(err)
	}
	worker, err := a.Identity(trust.Party{Role: trust.Worker, Name: "bench"})
	if err != nil {
		b.Fatal(err)
	}
	for _, secure := range []bool{false, true} {
		b.Run(map[bool]string{false: "plain", true: "tls"}[secure], func(b *testing.B) {
			var c Config
			var config *tls.Config
			if secure {
				c.Dial, config = worker.Over(trust.DialTCP, trust.Worker), worker.Server(trust.Worker)
			}
			g := form(b, []*station{newStationIn(b, "", config), newStationIn(b, "", config)}, c)
			v := [2][]int32{make([]int32, 1<<20), make([]int32, 1<<20)}
			b.SetBytes(4 << 20)
			for b.Loop() {
				var wg sync.WaitGroup
				for i := range g {
					wg.Go(func() {
						if err := g[i].Sum(context.Background(), v[i]); err != nil {
							b.Error(err)
						}
					})
				}
				wg.Wait()
			}
		})
	}
}

// unreadable changes what is said of shared memory, so that the neighbour does not find it: as between two users or containers.
func unreadable(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, streamer grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	s, err := streamer(ctx, desc, cc, method, opts...)
	return unreadableOffers{s}, err
}

type unreadableOffers struct{ grpc.ClientStream }

func (s unreadableOffers) SendMsg(m any) error {
	var h hello
	if f := m.(*outgoing); f.kind == frameHello && json.Unmarshal(f.body.ReadOnlyData(), &h) == nil && h.Outbox != nil {
		h.Outbox.File = 1 << 30
		m = encode(frameHello, h)
	}
	return s.ClientStream.SendMsg(m)
}

func TestConformance(t *testing.T) {
	for name, v := range map[string]struct {
		machines string // of members, a letter each, again and again; none: each has one of its own
		Config
	}{
		"shared memory":               {machines: "a"},
		"tiny pieces, shared":         {machines: "a", Config: Config{piece: 8 << 10}},
		"streams":                     {},
		"tiny pieces, streams":        {Config: Config{piece: 1024}},
		"memory that nobody can read": {machines: "a", Config: Config{Introduce: unreadable, piece: 5 << 10}},
		"machines of two":             {machines: "aabbccdd", Config: Config{piece: 8 << 10}},
		"machines of one and six":     {machines: "abbbbbb", Config: Config{piece: 1024}},
		"machines of three":           {machines: "aaabbbc"},
		"machines of two, no memory":  {machines: "aabbccdd", Config: Config{Introduce: unreadable, piece: 1024}},
	} {
		t.Run(name, func(t *testing.T) {
			allreducetest.Run(t, func(t testing.TB, n int) []allreduce.Group {
				var s []*station
				for r := range n {
					machine := ""
					if v.machines != "" {
						machine = v.machines[r%len(v.machines):][:1]
					}
					s = append(s, newStation(t, machine))
				}
				g := form(t, s, v.Config)
				for r, m := range g {
					right := s[(r+1)%n].Machine
					if shares := m.(*group).sum.box != nil; shares != (n > 1 && right != "" && right == s[r].Machine && v.Introduce == nil) {
						t.Errorf("member %d of %d shares memory: %t", r, n, shares)
					}
				}
				return g
			})
		})
	}
}
