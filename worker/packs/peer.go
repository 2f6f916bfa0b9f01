package packs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"

	"google.golang.org/grpc"

	"mp/data"
	"mp/internal/transfer"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// Peer is a worker or a coordinator, which may have a Server.
type Peer struct {
	Address string
	Connect func(address string) (*grpc.ClientConn, error)
}

// offer asks what the peer has.
func (p Peer) offer(ctx context.Context, want Hashes) (offer, error) {
	ctx, cancel := context.WithTimeout(ctx, askWithin)
	defer cancel()
	conn, err := p.Connect(p.Address)
	if err != nil {
		return offer{}, err
	}
	defer conn.Close()
	o := offer{files: map[data.Split]*mppb.PackFile{}}
	for split, hash := range want {
		stream, err := mppb.NewImagesClient(conn).Pack(ctx, &mppb.PackRequest{Split: string(split), Sha256: hash})
		if err != nil {
			return o, err
		}
		part, err := stream.Recv()
		if err != nil {
			return o, err
		}
		if !possible(part.File) || hash != nil && !bytes.Equal(hash, part.File.Sha256) { // released versions ignore the hash
			return o, fmt.Errorf("invalid description of the %s pack: %v", split, part.File)
		}
		o.files[split] = part.File
	}
	return o, nil
}

func (p Peer) source() source {
	return source{name: p.Address, open: func() (readPiece, func() error, error) {
		conn, err := p.Connect(p.Address)
		if err != nil {
			return nil, nil, err
		}
		return func(ctx context.Context, r *mppb.PackRequest, into []byte) error {
			return receive(ctx, mppb.NewImagesClient(conn), r, into)
		}, conn.Close, nil
	}}
}

func receive(ctx context.Context, from mppb.ImagesClient, r *mppb.PackRequest, into []byte) error {
	stream, err := from.Pack(ctx, r)
	if err != nil {
		return err
	}
	for here := 0; ; {
		part, err := stream.Recv()
		switch {
		case errors.Is(err, io.EOF) && here == len(into):
			return nil
		case err != nil:
			return fmt.Errorf("after %d of %d bytes: %w", here, len(into), err)
		case part.File != nil:
			continue
		case client.Checksum(part.Data) != part.Crc32C:
			return errors.New("checksum mismatch in received data")
		case here+len(part.Data) > len(into):
			return errors.New("the peer sent more bytes than requested")
		}
		here += copy(into[here:], part.Data)
		transfer.Progressed(ctx)
	}
}
