package bench

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"time"

	"google.golang.org/grpc"

	"mp/allreduce"
	"mp/allreduce/rpc"
	"mp/ops"
	"mp/protocol/trust"
	"mp/run/job"
	"mp/worker"
)

// MeasureRing runs one rank in a child process of `mp bench ring`. text is its settings, a ringSpec
// as JSON. Rank 0 prints the seconds of each all-reduce, by vector length, without two warm-up
// calls. A rank of a replay instead serves tasks.
func MeasureRing(ctx context.Context, h Host, text string, tasks io.Reader) error {
	var spec ringSpec
	if err := json.Unmarshal([]byte(text), &spec); err != nil {
		return fmt.Errorf("%w: --measure: %w", job.ErrConfig, err)
	}
	if spec.Step != nil {
		return serveReplay(ctx, h, spec, tasks)
	}

	group, leave, err := joinRing(ctx, spec)
	if err != nil {
		return err
	}
	defer leave()

	var result [][]float64
	for _, length := range spec.Lengths {
		call := newAllReduceCall(spec, group, length)
		var seconds []float64
		for range spec.Rounds + 2 {
			start := time.Now()
			if err := call(ctx); err != nil {
				return err
			}
			seconds = append(seconds, time.Since(start).Seconds())
		}
		result = append(result, seconds[2:])
	}

	// A barrier, so that no rank exits early.
	if _, err := group.Exchange(ctx, nil); err != nil {
		return err
	}
	if spec.Rank != 0 {
		return nil
	}
	return printMeasurement(h, result)
}

// newAllReduceCall allocates vectors of the given length and returns a function that all-reduces
// them once: as int32 if spec.What is RingSum, or else as float32 gradients with one shard per
// rank.
func newAllReduceCall(spec ringSpec, group allreduce.Group, length int) func(context.Context) error {
	if spec.What == RingSum {
		v := make([]int32, length)
		return func(ctx context.Context) error { return group.Sum(ctx, v) }
	}
	shard := make([]float32, length)
	out := make([]float32, length)
	for i := range shard {
		shard[i] = float32(i%1000-500) / 1000
	}
	terms := allreduce.Terms{Total: spec.Size, Shards: []int{spec.Rank}, Vectors: [][]float32{shard}, Kernels: ops.FixedKernels()}
	if spec.LinkSpeed > 0 {
		terms.Bucket = worker.GPUBucketSize(length)
	}
	return func(ctx context.Context) error { return allreduce.SumShards(ctx, group, terms, out) }
}

// joinRing starts a server, publishes its address in spec.Dir and forms the group. leave stops the
// server.
func joinRing(ctx context.Context, spec ringSpec) (group allreduce.Group, leave func(), err error) {
	c := rpc.Config{Job: "bench", View: 1, Rank: spec.Rank, FailAfter: 30 * time.Second, Kernels: ops.FixedKernels(), Packs: ops.CanPack()}
	listener, err := listenForRing(spec, &c)
	if err != nil {
		return nil, nil, err
	}

	server := grpc.NewServer(rpc.ServerOptions()...)
	ring := rpc.NewServer()
	ring.Register(server)
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()
	leave = func() {
		ring.Close()
		server.Stop()
		<-served
	}

	addresses, err := rendezvous{dir: spec.Dir, rank: spec.Rank, size: spec.Size}.exchange(ctx, listener.Addr().String())
	for r, a := range addresses {
		c.Members = append(c.Members, rpc.Member{Address: a, Machine: fmt.Sprint(spec.machineOf(r))})
	}
	if err == nil {
		group, err = ring.Form(ctx, c)
	}
	if err != nil {
		leave()
		return nil, nil, err
	}
	return group, leave, nil
}

// listenForRing opens a rank's port. On simulated links it uses TLS, as workers of different machines do, and sets c.Dial.
// In a replay it also makes c charge the hostCosts.
func listenForRing(spec ringSpec, c *rpc.Config) (net.Listener, error) {
	if spec.LinkSpeed == 0 {
		return net.Listen("tcp", "127.0.0.1:0")
	}
	identity, err := newLinkIdentity()
	if err != nil {
		return nil, err
	}
	address := linkAddress(spec.machineOf(spec.Rank))
	c.Dial = identity.WrapDialer(trust.DialTCP, trust.Worker)
	if spec.Step != nil {
		address = spec.Step.Address
		c.Dial = identity.WrapDialer(spec.Step.dialCharged, trust.Worker)
		c.Kernels = spec.Step.chargePacking(c.Kernels)
	}
	return tls.Listen("tcp", net.JoinHostPort(address, "0"), identity.ServerConfig(trust.Worker))
}
