package client

import (
	"bytes"
	"context"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/protocol/mppb"
	"mp/protocol/trust"
)

// Tunnel returns a dialer that reaches a coordinator's embedded NATS server through conn, so that
// no second port is needed. If the coordinator has no tunnel, it dials the address directly.
// streamCtx supplies the RPC metadata, and cancelling it closes the connections.
func Tunnel(streamCtx context.Context, conn grpc.ClientConnInterface) trust.Dialer {
	return func(ctx context.Context, address string) (net.Conn, error) {
		streamCtx, cancel := context.WithCancel(streamCtx)
		defer context.AfterFunc(ctx, cancel)()
		var greeting *mppb.Chunk // a NATS server writes first
		stream, err := mppb.NewClusterClient(conn).Tunnel(streamCtx)
		if err == nil {
			greeting, err = stream.Recv()
		}
		if err != nil {
			if cancel(); status.Code(err) == codes.Unimplemented {
				return trust.DialTCP(ctx, address)
			}
			return nil, err
		}
		local, remote := net.Pipe()
		go func() { // exits when local is closed
			defer cancel()
			if _, err := remote.Write(greeting.Data); err == nil {
				Splice(remote, stream)
			}
		}()
		return local, nil
	}
}

// Tunnel opens a NATS tunnel through the first coordinator that responds, which need not be the
// leader.
func (c *Client) Tunnel(ctx context.Context, address string) (nats net.Conn, err error) {
	err = c.Do(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) (err error) {
		nats, err = Tunnel(context.WithoutCancel(ctx), conn)(ctx, address)
		return err
	})
	return nats, err
}

// ChunkStream is either end of a Tunnel or Relay call.
type ChunkStream interface {
	Send(*mppb.Chunk) error
	Recv() (*mppb.Chunk, error)
}

// Splice copies in both directions until either side closes, then closes conn. The caller must then
// close the stream.
func Splice(conn net.Conn, stream ChunkStream) {
	defer conn.Close()
	go func() {
		defer conn.Close()
		for {
			chunk, err := stream.Recv()
			if err == nil {
				_, err = conn.Write(chunk.Data)
			}
			if err != nil {
				return
			}
		}
	}()
	for buffer := make([]byte, 32<<10); ; {
		n, err := conn.Read(buffer)
		if err != nil || stream.Send(&mppb.Chunk{Data: bytes.Clone(buffer[:n])}) != nil {
			return
		}
	}
}
