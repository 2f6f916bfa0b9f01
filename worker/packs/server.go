// Package packs provides workers with the datasets of their jobs: from local packs, a cache, other workers, a coordinator, or a store.
//
// A Server is part of a worker or a coordinator. A Library keeps a worker's datasets ready, and downloads them with Fetch. None of them knows
// the training. Start reading at Library.
package packs

import (
	"bytes"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/data/pack"
	"mp/internal/glob"
	"mp/internal/transfer"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// Server gives packs to workers.
type Server struct {
	mppb.UnimplementedImagesServer
	Dir      string    // its packs, and those of its subfolders, are served by hash; empty: none
	Supplier *Supplier // derives other packs on request; may be nil
	packs    []*pack.Pack
	busy     chan struct{}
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
	if p == nil || p.Check(nil) != nil {
		if p = s.open(r); p == nil {
			return s.missing(r)
		}
		defer p.Close()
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

// missing returns the error for a pack that is not here, and has it derived if it can be.
func (s *Server) missing(r *mppb.PackRequest) error {
	if s.Supplier != nil && len(r.Sha256) > 0 {
		if text := s.Supplier.request(r.Sha256); text != "" {
			return status.Error(codes.FailedPrecondition, text)
		}
	}
	return status.Errorf(codes.NotFound, "no matching pack of %s images", r.Split)
}

func (s *Server) find(r *mppb.PackRequest) *pack.Pack {
	for _, p := range s.packs {
		if matches(p, r) {
			return p
		}
	}
	return nil
}

// open looks in Dir. Close the pack.
func (s *Server) open(r *mppb.PackRequest) *pack.Pack {
	if s.Dir == "" || len(r.Sha256)+len(r.HeadSha256) == 0 {
		return nil
	}
	p := search(s.Dir, r)
	if p == nil && s.Supplier != nil {
		p = search(s.Supplier.cache.Dir, r)
	}
	return p
}

// search opens the requested pack in dir or a subfolder; nil: there is none.
func search(dir string, r *mppb.PackRequest) *pack.Pack {
	for _, pattern := range []string{"*.pack", "*/*.pack"} {
		names, _ := glob.In(dir, pattern) // what cannot be read is fetched elsewhere
		for _, name := range names {
			if p, err := pack.Open(name); err == nil && matches(p, r) {
				return p
			} else if err == nil {
				p.Close()
			}
		}
	}
	return nil
}

func matches(p *pack.Pack, r *mppb.PackRequest) bool {
	if p == nil || p.Damage() != nil {
		return false
	}
	hash, head := p.Hash(), p.HeadSum()
	return string(p.Split()) == r.Split && (len(r.Sha256) == 0 || bytes.Equal(r.Sha256, hash[:])) && (len(r.HeadSha256) == 0 || bytes.Equal(r.HeadSha256, head[:]))
}

func describe(p *pack.Pack) *mppb.PackFile {
	hash, head := p.Hash(), p.HeadSum()
	return &mppb.PackFile{Sha256: hash[:], HeadSha256: head[:], Size: uint64(p.Size()), Images: uint32(p.Len()), Side: uint32(p.Side())}
}
