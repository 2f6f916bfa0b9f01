package errand

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/attack"
	"mp/job"
	"mp/model"
	"mp/model/network"
	"mp/ops"
	"mp/protocol/mppb"
)

// ServerConfig is what a worker lends to attack jobs. All fields are required.
type ServerConfig struct {
	Device    *ops.Device
	Version   string // of the program
	FailAfter func() time.Duration
	Progress  func() uint64 // grows with the worker's own work
	Logger    *slog.Logger
}

// Server computes parts on a worker's device, one at a time, alternating with the device's other work. It is safe for concurrent use.
type Server struct {
	mppb.UnimplementedErrandsServer
	c       ServerConfig
	turn    chan struct{} // held by the call that has the device
	passes  atomic.Uint64 // of networks, in all calls
	serving sync.RWMutex  // read-locked by every call
}

// NewServer returns the service; register it, and Close it after the gRPC server has stopped.
func NewServer(c ServerConfig) *Server { return &Server{c: c, turn: make(chan struct{}, 1)} }

// Close waits until every call has freed its networks, and rejects later ones. Call it once.
func (s *Server) Close() { s.serving.Lock() }

// Compute builds a client's networks and attacks its parts. INVALID_ARGUMENT means that every worker would fail, ABORTED that this one did.
func (s *Server) Compute(stream mppb.Errands_ComputeServer) error {
	if !s.serving.TryRLock() {
		return status.Error(codes.Unavailable, "this worker is leaving")
	}
	defer s.serving.RUnlock()
	ctx, w := stream.Context(), newWire(stream, func() {})
	var c setup
	if err := w.receive(&c); err != nil {
		return status.Error(codes.DataLoss, err.Error())
	}
	switch n := len(c.Networks); {
	case c.Version != s.c.Version:
		return status.Errorf(codes.InvalidArgument, "this worker is mp %s and you are mp %s: use the same on both sides", s.c.Version, c.Version)
	case n < 1 || n > 2 || c.Threads < 1 || c.Threads > 4096:
		return status.Errorf(codes.InvalidArgument, "a remote attack needs one or two networks and 1 to 4096 threads, not %d and %d", n, c.Threads)
	}
	n := Networks{Precision: c.Precision}
	defer s.c.Device.Do(context.Background(), func(*ops.Scope) error { n.Free(); return nil })
	if err := s.run(ctx, w, c.Threads, func(scope *ops.Scope, _ func()) error { return n.build(scope, c.Networks) }); err != nil {
		return err
	}
	s.c.Logger.Info("remote attack started", "networks", len(n.Models), "threads", c.Threads, "precision", c.Precision)
	defer s.c.Logger.Info("remote attack finished")
	for {
		var p Part
		var found Found
		if err := w.receive(&p); err != nil {
			return status.Error(codes.DataLoss, err.Error())
		}
		if err := p.check(len(n.Models)); err != nil {
			return status.Error(codes.InvalidArgument, err.Error())
		}
		err := s.run(ctx, w, c.Threads, func(scope *ops.Scope, yield func()) (err error) {
			n.Look = func() { s.passes.Add(1); yield() }
			found, err = n.Attack(ctx, scope, p.Order, p.Batch, p.Pictures)
			return err
		})
		if err == nil {
			err = w.encoder.Encode(reply{&found})
		}
		if err != nil {
			return err
		}
	}
}

// run calls f on the device, and reports progress to the client meanwhile. Its error is a status.
func (s *Server) run(ctx context.Context, w *wire, threads int, f func(*ops.Scope, func()) error) error {
	done := make(chan error, 1)
	go func() {
		select {
		case s.turn <- struct{}{}:
			done <- s.c.Device.DoYielding(ctx, threads, f)
			<-s.turn
		case <-ctx.Done():
			done <- ctx.Err()
		}
	}()
	for reported := uint64(0); ; {
		select {
		case <-time.After(s.c.FailAfter()):
			if now := s.passes.Load() + s.c.Progress(); now != reported {
				reported, _ = now, w.encoder.Encode(reply{}) // a broken stream ends ctx, and so f
			}
		case err := <-done:
			if errors.Is(err, attack.ErrConfig) || errors.Is(err, job.ErrConfig) || errors.Is(err, model.ErrConfig) {
				return status.Error(codes.InvalidArgument, err.Error())
			} else if err != nil {
				return status.Error(codes.Aborted, err.Error())
			}
			return nil
		}
	}
}

func (n *Networks) build(s *ops.Scope, all []weights) error {
	for _, w := range all {
		var m *model.Model
		var err error
		source := network.Network{Arch: w.Arch, Arrays: w.Arrays}
		if w.Graph != "" {
			source.Graph, err = model.ReadGraph(w.Graph)
		}
		if err = cmp.Or(err, checkPrecision(n.Precision)); err == nil {
			m, err = source.Build(s, ModelOptions(n.Precision))
		}
		if err != nil {
			return fmt.Errorf("build the network: %w", err)
		}
		n.Models = append(n.Models, m)
	}
	return nil
}
