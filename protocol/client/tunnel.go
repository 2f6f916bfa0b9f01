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

// Tunnel returns a dialer that reaches a coordinator's embedded NATS server through conn, so that no second port is needed. If the
// coordinator has no tunnel, it dials the address directly. life has the calls' metadata, and its end closes the connections.
func Tunnel(life context.Context, conn grpc.ClientConnInterface) trust.Dialer {
	return func(ctx context.Context, address string) (net.Conn, error) {
		life, cancel := context.WithCancel(life)
		defer context.AfterFunc(ctx, cancel)()
		var greeting *mppb.Chunk // a NATS server writes first
		stream, err := mppb.NewClusterClient(conn).Tunnel(life)
		if err == nil {
			greeting, err = stream.Recv()
		}
		if err != nil {
			if cancel(); status.Code(err) == codes.Unimplemented {
				return trust.DialTCP(ctx, address)
			}
			return nil, err
		}
		near, far := net.Pipe()
		go func() { // ends when near is closed
			defer cancel()
			if _, err := far.Write(greeting.Data); err == nil {
				Splice(far, stream)
			}
		}()
		return near, nil
	}
}

// Tunnel is the function Tunnel for the first coordinator that responds, whether it leads or not.
func (c *Client) Tunnel(ctx context.Context, address string) (nats net.Conn, err error) {
	err = c.Do(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) (err error) {
		nats, err = Tunnel(context.WithoutCancel(ctx), conn)(ctx, address)
		return err
	})
	return nats, err
}

// ChunkStream is either end of a Tunnel call.
type ChunkStream interface {
	Send(*mppb.Chunk) error
	Recv() (*mppb.Chunk, error)
}

// Splice copies in both directions until either side ends, and closes conn. The caller must then end the stream.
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
