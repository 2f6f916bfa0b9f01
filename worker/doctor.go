package worker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"mp/data"
	"mp/model"
	"mp/ops"
	"mp/protocol/mppb"
	"mp/run/job"
)

// probeTimeout limits the time that a probe, a measurement for `mp doctor --cluster`, takes to
// connect and receive its first message.
const probeTimeout = 5 * time.Second

// probeDuration returns how long a bandwidth measurement sends data: the requested time, up to 10 s.
func probeDuration(r *mppb.ProbeRequest) time.Duration {
	return min(time.Duration(r.Milliseconds)*time.Millisecond, 10*time.Second)
}

// serveProbe measures the link from the requested peer or, without one, this worker's training
// speed.
func (w *Worker) serveProbe(ctx context.Context, r *mppb.ProbeRequest) *mppb.ProbeReply {
	reply := &mppb.ProbeReply{Id: r.Id}
	measure := w.probeLink
	if r.Peer == 0 {
		measure = w.probeSpeed
	}
	if err := measure(ctx, r, reply); err != nil {
		reply.Error = status.Convert(err).Message()
	}
	return reply
}

// probeLink measures the latency and bandwidth from a peer, over the same kind of connection as the
// ring uses.
func (w *Worker) probeLink(ctx context.Context, r *mppb.ProbeRequest, reply *mppb.ProbeReply) error {
	peer, closeConn, err := w.server.dial(&mppb.Member{Address: r.Address})
	if err != nil {
		return err
	}
	defer closeConn()
	ctx, cancel := context.WithTimeout(ctx, probeTimeout+probeDuration(r))
	defer cancel()
	// The peer's Fill RPC streams zeros for the requested time. An empty request gets a single
	// message.
	var stream grpc.ServerStreamingClient[mppb.FilePart]
	for _, request := range []*mppb.ProbeRequest{{}, r} { // The first call includes the handshake.
		sent := time.Now()
		if stream, err = peer.Fill(ctx, request); err == nil {
			_, err = stream.Recv()
		}
		if err != nil {
			return err
		}
		reply.RoundTripSeconds = time.Since(sent).Seconds()
	}
	start := time.Now()
	from := start
	bytes := 0
	for time.Since(start) < probeDuration(r) {
		part, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return err
		}
		bytes += len(part.Data)
		reply.BytesPerSecond = float64(bytes) / time.Since(from).Seconds()
		if time.Since(start) < probeDuration(r)/3 { // Skip TCP slow start and a rate limiter's initial burst.
			from = time.Now()
			bytes = 0
		}
	}
	return nil
}

// Fill serves another worker's probeLink: it streams zeros for the requested time, and at least one
// message. Messages grow with the bytes sent, so that slow links deliver many and fast ones are
// saturated.
func (*stateServer) Fill(r *mppb.ProbeRequest, stream mppb.Peer_FillServer) error {
	zeros := make([]byte, 256<<10)
	end := time.Now().Add(probeDuration(r))
	var sent, n int
	for {
		if err := stream.Send(&mppb.FilePart{Data: zeros[:n]}); err != nil || !time.Now().Before(end) {
			return err
		}
		next := min(4096+sent/64, len(zeros))
		sent += n
		n = next
	}
}

// workload is the cost of a job on this worker. The engine (the training loop) stores it after each
// step.
type workload struct {
	job          string
	gradients    int64   // float32 elements
	imageSeconds float64 // compute time per image
}

// probeSpeed reports the speed of the last job. A worker that has had no job times ResNet-18
// instead, at the size of its own images if it has any.
func (w *Worker) probeSpeed(ctx context.Context, _ *mppb.ProbeRequest, reply *mppb.ProbeReply) (err error) {
	load := w.engine.workload.Load()
	if load == nil {
		// Facts returns the worker's current status.
		if id := w.Facts().Job; id != "" {
			return fmt.Errorf("it has not computed a step of %s yet", id)
		}
		size := int64(data.ImageSize)
		classes := 100
		batch := int64(64)
		if w.Data.Train != nil {
			size = int64(w.Data.Train.ImageSize())
			classes = len(w.Data.Train.Classes())
		}
		if w.Device.IsCPU() {
			batch = 8
		}
		load = &workload{job: fmt.Sprintf("%s in fp32 at %d px", job.ModelResNet18, size)}
		err = w.Device.Do(ctx, func(s *ops.Scope) error {
			m, err := model.New(s, job.ModelResNet18, model.Options{Classes: classes, SkipInit: true})
			if err != nil {
				return err
			}
			defer m.Free()
			for range 2 { // The first pass selects kernels.
				start := time.Now()
				logits := m.Forward(s, s.Zeros(ops.Float32, batch, 3, size, size), model.Mode{Train: true})
				for _, g := range s.Grad(s.Sum(logits), m.Params.Leaves()...) {
					s.Item(s.Sum(g))
				}
				load.gradients = m.Params.Len()
				load.imageSeconds = time.Since(start).Seconds() / float64(batch)
			}
			return s.Err()
		})
	}
	reply.Workload = load.job
	reply.GradientBytes = 4 * uint64(load.gradients)
	reply.ImageSeconds = load.imageSeconds
	return err
}
