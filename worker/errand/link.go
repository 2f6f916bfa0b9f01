package errand

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"mp/protocol/client"
	"mp/protocol/mppb"
)

// link is the client's stream to one worker of its job.
type link struct {
	worker *mppb.WorkerInfo
	parts  chan Part // holds one
	part   int       // that the worker has; -1: none
	stop   context.CancelFunc
}

// serve sends the networks and then each part, and passes the results to deliver. It returns when ctx ends or the worker fails, which
// includes making no progress for the time stuck.
func (c *Cluster) serve(ctx context.Context, l *link, stuck time.Duration, deliver func(*Found)) (err error) {
	ctx, cancel := context.WithCancelCause(metadata.AppendToOutgoingContext(ctx, client.TokenKey, c.Token))
	defer cancel(nil)
	watchdog := time.AfterFunc(stuck, func() { cancel(fmt.Errorf("it has made no progress for %s", stuck)) })
	defer func() { watchdog.Stop(); err = cmp.Or(context.Cause(ctx), err) }()
	conn, err := grpc.NewClient("passthrough:///"+l.worker.Address, grpc.WithTransportCredentials(insecure.NewCredentials()), // Dial adds TLS
		grpc.WithContextDialer(c.Dial), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(mppb.MaxMessageBytes)))
	if err != nil {
		return err
	}
	defer conn.Close()
	stream, err := mppb.NewErrandsClient(conn).Compute(ctx)
	if err != nil {
		return fmt.Errorf("unreachable at %s: %s", l.worker.Address, reason(err))
	}
	s := setup{Version: c.Version, Precision: c.Precision, Threads: c.Threads}
	for _, n := range c.Networks {
		if s.Networks = append(s.Networks, weights{Arch: n.Arch, Arrays: n.Arrays}); n.Graph != nil {
			s.Networks[len(s.Networks)-1].Graph = n.Graph.Text
		}
	}
	w := newWire(stream, func() { watchdog.Reset(stuck) })
	for err = w.encoder.Encode(s); ; {
		var p Part
		watchdog.Stop()
		select {
		case p = <-l.parts:
		case <-ctx.Done():
			return nil
		}
		if watchdog.Reset(stuck); err == nil {
			err = w.encoder.Encode(p)
		}
		if errors.Is(err, io.EOF) { // the worker has ended the stream, and receive returns why
			err = nil
		}
		var r reply
		for err == nil && r.Found == nil {
			err = w.receive(&r)
		}
		if err == nil {
			err = r.Found.check(p)
		}
		if err != nil {
			return err
		}
		deliver(r.Found)
	}
}
