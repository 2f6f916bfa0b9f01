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

// testTimeout bounds operations that would otherwise hang.
const testTimeout = 3 * time.Minute

// testNode simulates a worker process: a Server with its own listener.
type testNode struct {
	*Server
	grpc *grpc.Server
	Member
}

// newNode starts a node on the named machine. An empty name disables shared memory.
func newNode(t testing.TB, machine string) *testNode { return newNodeWithTLS(t, machine, nil) }

// newNodeWithTLS is like newNode, but uses TLS if tlsConfig is not nil.
func newNodeWithTLS(t testing.TB, machine string, secure *tls.Config) *testNode {
	t.Helper()
	l := testutil.Listen(t)
	if secure != nil {
		l = tls.NewListener(l, secure)
	}
	s := &testNode{Server: NewServer(), grpc: grpc.NewServer(ServerOptions()...), Member: Member{l.Addr().String(), machine}}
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

// formGroup forms a group of the nodes, all with the configuration c.
func formGroup(t testing.TB, nodes []*testNode, c Config) []allreduce.Group {
	t.Helper()
	return formGroupWith(t, nodes, func(_ *testNode, own *Config) { *own = c })
}

// formGroupWith forms a group of the nodes, with a separate configuration for each.
func formGroupWith(t testing.TB, nodes []*testNode, configure func(*testNode, *Config)) []allreduce.Group {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	var members []Member
	for _, s := range nodes {
		members = append(members, s.Member)
	}
	groups := make([]allreduce.Group, len(nodes))
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, s := range nodes {
		var c Config
		configure(s, &c)
		c.Job, c.Rank, c.Members = "job", i, members
		if c.FailAfter == 0 {
			c.FailAfter = time.Minute // avoids false timeouts under load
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

// newNodes starts n nodes on one machine.
func newNodes(t testing.TB, n int, machine string) []*testNode {
	s := make([]*testNode, n)
	for i := range s {
		s[i] = newNode(t, machine)
	}
	return s
}

func TestConformanceOverTLS(t *testing.T) {
	worker, err := cachedWorkerIdentity()
	if err != nil {
		t.Fatal(err)
	}
	allreducetest.Run(t, func(t testing.TB, n int) []allreduce.Group {
		s := make([]*testNode, n)
		for i := range s {
			s[i] = newNodeWithTLS(t, "", worker.ServerConfig(trust.Worker))
		}
		return formGroup(t, s, Config{Dial: worker.WrapDialer(trust.DialTCP, trust.Worker)})
	})
}

func TestRingRejectsUnauthenticatedPeers(t *testing.T) {
	t.Parallel()
	worker, err := cachedWorkerIdentity()
	if err != nil {
		t.Fatal(err)
	}
	s := newNodeWithTLS(t, "", worker.ServerConfig(trust.Worker))
	for name, c := range map[string]struct {
		dial func(context.Context, string) (net.Conn, error)
		want codes.Code
	}{
		"a worker":       {worker.WrapDialer(trust.DialTCP, trust.Worker), codes.InvalidArgument}, // passes TLS; the frame is invalid
		"another secret": {newWorkerIdentity(t, "a secret that others share").WrapDialer(trust.DialTCP, trust.Worker), codes.Unavailable},
		"no TLS":         {trust.DialTCP, codes.Unavailable},
		"no certificate": {func(ctx context.Context, address string) (net.Conn, error) {
			return (&tls.Dialer{Config: &tls.Config{InsecureSkipVerify: true}}).DialContext(ctx, "tcp", address)
		}, codes.Unavailable},
	} {
		conn, err := grpc.NewClient("passthrough:///"+s.Address, grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithContextDialer(c.dial), grpc.WithDefaultCallOptions(grpc.ForceCodecV2(codec{})))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		stream, err := conn.NewStream(t.Context(), &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, LinkMethod)
		if err == nil {
			stream.SendMsg(&outFrame{header: header{kind: frameData}})
			err = stream.RecvMsg(new(inFrame))
		}
		if status.Code(err) != c.want {
			t.Errorf("%s: got %v, want %s", name, err, c.want)
		}
	}
}

// cachedWorkerIdentity is created once, because key derivation takes seconds under the race
// detector.
var cachedWorkerIdentity = sync.OnceValues(func() (*trust.Identity, error) {
	a, err := trust.NewAuthority("a secret that the ring shares", time.Now)
	if err != nil {
		return nil, err
	}
	return a.Identity(trust.Principal{Role: trust.Worker, Name: "test"})
})

func newWorkerIdentity(t *testing.T, secret string) *trust.Identity {
	t.Helper()
	a, err := trust.NewAuthority(secret, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	i, err := a.Identity(trust.Principal{Role: trust.Worker, Name: "test"})
	if err != nil {
		t.Fatal(err)
	}
	return i
}

func BenchmarkSumOverTLS(b *testing.B) {
	a, err := trust.NewAuthority("a secret that the ring shares", time.Now)
	if err != nil {
		b.Fatal(err)
	}
	worker, err := a.Identity(trust.Principal{Role: trust.Worker, Name: "bench"})
	if err != nil {
		b.Fatal(err)
	}
	for _, secure := range []bool{false, true} {
		b.Run(map[bool]string{false: "plain", true: "tls"}[secure], func(b *testing.B) {
			var c Config
			var config *tls.Config
			if secure {
				c.Dial, config = worker.WrapDialer(trust.DialTCP, trust.Worker), worker.ServerConfig(trust.Worker)
			}
			g := formGroup(b, []*testNode{newNodeWithTLS(b, "", config), newNodeWithTLS(b, "", config)}, c)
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

// breakShmOffers is an interceptor that invalidates shared-memory offers, as if the neighbour ran
// as another user or in another container.
func breakShmOffers(
	ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, streamer grpc.Streamer, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	s, err := streamer(ctx, desc, cc, method, opts...)
	return brokenOfferStream{s}, err
}

type brokenOfferStream struct{ grpc.ClientStream }

func (s brokenOfferStream) SendMsg(m any) error {
	var h hello
	if f := m.(*outFrame); f.kind == frameHello && json.Unmarshal(f.body.ReadOnlyData(), &h) == nil && h.Outbox != nil {
		h.Outbox.File = 1 << 30
		m = newJSONFrame(frameHello, h)
	}
	return s.ClientStream.SendMsg(m)
}

func TestConformance(t *testing.T) {
	for name, v := range map[string]struct {
		machines string // one letter per member, repeated as needed; empty puts each member on its own machine
		Config
	}{
		"shared memory":                             {machines: "a"},
		"tiny chunks, shared":                       {machines: "a", Config: Config{chunkBytes: 8 << 10}},
		"streams":                                   {},
		"tiny chunks, streams":                      {Config: Config{chunkBytes: 1024}},
		"unreadable shared memory":                  {machines: "a", Config: Config{Interceptor: breakShmOffers, chunkBytes: 5 << 10}},
		"machines of two":                           {machines: "aabbccdd", Config: Config{chunkBytes: 8 << 10}},
		"machines of one and six":                   {machines: "abbbbbb", Config: Config{chunkBytes: 1024}},
		"machines of three":                         {machines: "aaabbbc"},
		"machines of two, unreadable shared memory": {machines: "aabbccdd", Config: Config{Interceptor: breakShmOffers, chunkBytes: 1024}},
	} {
		t.Run(name, func(t *testing.T) {
			allreducetest.Run(t, func(t testing.TB, n int) []allreduce.Group {
				var s []*testNode
				for r := range n {
					machine := ""
					if v.machines != "" {
						machine = v.machines[r%len(v.machines):][:1]
					}
					s = append(s, newNode(t, machine))
				}
				g := formGroup(t, s, v.Config)
				for r, m := range g {
					right := s[(r+1)%n].Machine
					sameMachine := n > 1 && right != "" && right == s[r].Machine
					want := sameMachine && v.Interceptor == nil
					if got := m.(*group).sum.shm != nil; got != want {
						t.Errorf("member %d of %d uses shared memory: %t, want %t", r, n, got, want)
					}
				}
				return g
			})
		})
	}
}
