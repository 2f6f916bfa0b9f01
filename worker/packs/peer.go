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

// Peer is a worker or coordinator that may serve packs, through the Images gRPC service.
type Peer struct {
	Address string
	Connect func(address string) (*grpc.ClientConn, error)
}

// requestDescription asks the peer for the hashes and sizes of the wanted packs. It fails unless
// the peer has all of them.
func (p Peer) requestDescription(ctx context.Context, want Hashes) (datasetDescription, error) {
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	conn, err := p.Connect(p.Address)
	if err != nil {
		return datasetDescription{}, err
	}
	defer conn.Close()
	o := datasetDescription{files: map[data.Split]*mppb.PackFile{}}
	for split, hash := range want {
		stream, err := mppb.NewImagesClient(conn).Pack(ctx, &mppb.PackRequest{Split: string(split), Sha256: hash})
		if err != nil {
			return o, err
		}
		part, err := stream.Recv()
		if err != nil {
			return o, err
		}
		isOtherPack := hash != nil && !bytes.Equal(hash, part.File.GetSha256())
		if !isValidPackFile(part.File) || isOtherPack {
			return o, fmt.Errorf("invalid description of the %s pack: %v", split, part.File)
		}
		o.files[split] = part.File
	}
	return o, nil
}

// pieceSource returns the peer as a source from which pieces are downloaded.
func (p Peer) pieceSource() pieceSource {
	return pieceSource{name: p.Address, open: func() (readPieceFunc, func() error, error) {
		conn, err := p.Connect(p.Address)
		if err != nil {
			return nil, nil, err
		}
		return func(ctx context.Context, r *mppb.PackRequest, buf []byte) (transfer.ChunkSet, error) {
			return receivePiece(ctx, mppb.NewImagesClient(conn), r, buf)
		}, conn.Close, nil
	}}
}

// receivePiece streams the requested range into buf and verifies the checksum of each message.
func receivePiece(ctx context.Context, from mppb.ImagesClient, r *mppb.PackRequest, buf []byte) (available transfer.ChunkSet, err error) {
	stream, err := from.Pack(ctx, r)
	if err != nil {
		return available, err
	}
	for received := 0; ; {
		part, err := stream.Recv()
		switch {
		case errors.Is(err, io.EOF) && received == len(buf):
			return available, nil
		case err != nil:
			return available, fmt.Errorf("after %d of %d bytes: %w", received, len(buf), err)
		case part.File != nil || len(part.Pieces) > 0:
			available = part.Pieces
			continue
		case client.Checksum(part.Data) != part.Crc32C:
			return available, errors.New("checksum mismatch in received data")
		case received+len(part.Data) > len(buf):
			return available, errors.New("the peer sent more bytes than requested")
		}
		received += copy(buf[received:], part.Data)
		transfer.ReportProgress(ctx)
	}
}
