// Package packs brings packs of images to workers that have none: from other workers, a coordinator, or a store.
//
// A Server is part of a worker that trains, or of a coordinator; Fetch runs before a worker has images, and so before it belongs to the cluster. Neither knows the training.
// Start reading at Fetch.
package packs

import (
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/data/pack"
	"mp/internal/transfer"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// Server gives packs to workers.
type Server struct {
	mppb.UnimplementedImagesServer
	packs []*pack.Pack
	busy  chan struct{}
}

// atOnce is how many are served at a time: the process has other work.
const atOnce = 2

// NewServer serves packs, which must stay open as long as it is asked.
func NewServer(all ...*pack.Pack) *Server {
	return &Server{packs: all, busy: make(chan struct{}, atOnce)}
}

// Pack implements mppb.ImagesServer.
func (s *Server) Pack(r *mppb.PackRequest, to grpc.ServerStreamingServer[mppb.PackPart]) error {
	p := s.find(r)
	if p == nil {
		return status.Errorf(codes.NotFound, "no matching pack of %s images", r.Split)
	}
	if err := to.Send(&mppb.PackPart{File: describe(p)}); err != nil || r.Bytes == 0 {
		return err
	}
	if r.From > uint64(p.Size()) || r.Bytes > uint64(p.Size())-r.From || r.Bytes > transfer.ArrivalPiece {
		return status.Errorf(codes.InvalidArgument, "invalid range of %d bytes at offset %d of %d: request at most %d", r.Bytes, r.From, p.Size(), transfer.ArrivalPiece)
	}
	select {
	case s.busy <- struct{}{}:
		defer func() { <-s.busy }()
	default:
		return status.Errorf(codes.ResourceExhausted, "already serving %d downloads", atOnce)
	}
	for at, end := int64(r.From), int64(r.From+r.Bytes); at < end; {
		part := make([]byte, min(mppb.PartBytes, end-at))
		if _, err := p.File().ReadAt(part, at); err != nil {
			return status.Errorf(codes.Internal, "read %s: %v", p.Path(), err)
		}
		if err := to.Send(&mppb.PackPart{Data: part, Crc32C: client.Checksum(part)}); err != nil {
			return err
		}
		at += int64(len(part))
	}
	return nil
}

func (s *Server) find(r *mppb.PackRequest) *pack.Pack {
	for _, p := range s.packs {
		if head := p.HeadSum(); string(p.Split()) == r.Split && (len(r.HeadSha256) == 0 || string(r.HeadSha256) == string(head[:])) {
			return p
		}
	}
	return nil
}

func describe(p *pack.Pack) *mppb.PackFile {
	hash, head := p.Hash(), p.HeadSum()
	return &mppb.PackFile{Sha256: hash[:], HeadSha256: head[:], Size: uint64(p.Size()), Images: uint32(p.Len()), Side: uint32(p.Side())}
}
