// Package packs provides workers with the datasets of their jobs, from local packs, a cache, other
// workers, a coordinator or an object store.
//
// A Server runs in each worker and coordinator. A Library keeps a worker's datasets ready and
// downloads them with Fetch. The package does not depend on the training code. Start reading at
// Library.
package packs

import (
	"bytes"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/data/pack"
	"mp/internal/glob"
	"mp/internal/transfer"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// Server serves packs to workers.
type Server struct {
	mppb.UnimplementedImagesServer
	Dir      string    // packs in Dir and its direct subdirectories are served by hash; may be empty
	Supplier *Supplier // builds missing packs from image files on request; may be nil
	packs    []*pack.Pack
	// semaphore of maxConcurrentSends
	sendSlots chan struct{}
}

// maxConcurrentSends limits concurrent transfers, because the process has other work to do.
const maxConcurrentSends = 2

// NewServer returns a Server for the given packs, which must stay open while it is in use.
func NewServer(all ...*pack.Pack) *Server {
	return &Server{packs: all, sendSlots: make(chan struct{}, maxConcurrentSends)}
}

// Pack implements mppb.ImagesServer. It sends the requested pack's hashes and size, and then the
// requested byte range, if any.
func (s *Server) Pack(r *mppb.PackRequest, stream grpc.ServerStreamingServer[mppb.PackPart]) error {
	p := s.findOpen(r)
	// Check(nil) fails if the file is truncated or known to be corrupt.
	if p == nil || p.Check(nil) != nil {
		if p = s.openByHash(r); p == nil {
			return s.sendPartial(r, stream)
		}
		defer p.Close()
	}
	if err := stream.Send(&mppb.PackPart{File: describePack(p)}); err != nil || r.Bytes == 0 {
		return err
	}
	if r.From > uint64(p.Size()) || r.Bytes > uint64(p.Size())-r.From || r.Bytes > transfer.ChunkSize {
		return status.Errorf(codes.InvalidArgument, "invalid range of %d bytes at offset %d of %d: request at most %d",
			r.Bytes, r.From, p.Size(), transfer.ChunkSize)
	}
	return s.sendPiece(stream, func() ([]byte, error) {
		piece := make([]byte, r.Bytes)
		_, err := p.File().ReadAt(piece, int64(r.From))
		return piece, err
	})
}

// sendPiece sends the result of read, unless too many transfers are running.
func (s *Server) sendPiece(stream grpc.ServerStreamingServer[mppb.PackPart], read func() ([]byte, error)) error {
	select {
	case s.sendSlots <- struct{}{}:
		defer func() { <-s.sendSlots }()
	default:
		return status.Errorf(codes.ResourceExhausted, "already serving %d downloads", maxConcurrentSends)
	}
	piece, err := read()
	if err != nil {
		return status.Errorf(codes.Internal, "read a piece of a pack: %v", err)
	}
	for part := range slices.Chunk(piece, mppb.PartBytes) {
		if err := stream.Send(&mppb.PackPart{Data: part, Crc32C: client.Checksum(part)}); err != nil {
			return err
		}
	}
	return nil
}

// sendPartial serves a request from an unfinished download in Dir: it sends the set of the pieces that
// have arrived, and then the requested one.
func (s *Server) sendPartial(r *mppb.PackRequest, stream grpc.ServerStreamingServer[mppb.PackPart]) error {
	if s.Dir == "" || r.Bytes == 0 || r.From%transfer.ChunkSize != 0 {
		return s.handleMissing(r)
	}
	names, _ := glob.In(s.Dir, "*/*.pack"+transfer.IndexSuffix)
	for _, name := range names {
		received := transfer.ListReceived(strings.TrimSuffix(name, transfer.IndexSuffix), r.HeadSha256)
		if received == nil {
			continue
		}
		if err := stream.Send(&mppb.PackPart{Pieces: received.Set}); err != nil {
			return err
		}
		piece := int(r.From / transfer.ChunkSize)
		if !received.Set.Has(piece) {
			return status.Errorf(codes.ResourceExhausted, "piece %d has not arrived yet", piece)
		}
		return s.sendPiece(stream, func() ([]byte, error) { return received.Read(piece) })
	}
	return s.handleMissing(r)
}

// handleMissing returns the error for a pack that is not available, and requests it from the
// Supplier, if there is one.
func (s *Server) handleMissing(r *mppb.PackRequest) error {
	if s.Supplier != nil && len(r.Sha256) > 0 {
		if text := s.Supplier.request(r.Sha256); text != "" {
			return status.Error(codes.FailedPrecondition, text)
		}
	}
	return status.Errorf(codes.NotFound, "no matching pack of %s images", r.Split)
}

// findOpen returns the requested pack if it is one of those passed to NewServer, or nil.
func (s *Server) findOpen(r *mppb.PackRequest) *pack.Pack {
	for _, p := range s.packs {
		if matchesRequest(p, r) {
			return p
		}
	}
	return nil
}

// openByHash opens the requested pack in Dir or the Supplier's cache, or returns nil. The caller
// must close it.
func (s *Server) openByHash(r *mppb.PackRequest) *pack.Pack {
	if s.Dir == "" || len(r.Sha256)+len(r.HeadSha256) == 0 {
		return nil
	}
	p := openMatching(s.Dir, r)
	if p == nil && s.Supplier != nil {
		p = openMatching(s.Supplier.cache.Dir, r)
	}
	return p
}

// openMatching opens the requested pack in dir or a direct subdirectory, or returns nil.
func openMatching(dir string, r *mppb.PackRequest) *pack.Pack {
	for _, pattern := range []string{"[^.]*.pack", "*/[^.]*.pack"} {
		names, _ := glob.In(dir, pattern) // an unreadable pack is fetched from another source
		for _, name := range names {
			if p, err := pack.Open(name); err == nil && matchesRequest(p, r) {
				return p
			} else if err == nil {
				p.Close()
			}
		}
	}
	return nil
}

// matchesRequest reports whether p has the requested split and hashes, and no known corruption. An
// empty hash matches any pack.
func matchesRequest(p *pack.Pack, r *mppb.PackRequest) bool {
	if p == nil || p.Damage() != nil {
		return false
	}
	hash := p.Hash()
	head := p.HeaderHash()
	hashMatches := len(r.Sha256) == 0 || bytes.Equal(r.Sha256, hash[:])
	headMatches := len(r.HeadSha256) == 0 || bytes.Equal(r.HeadSha256, head[:])
	return string(p.Split()) == r.Split && hashMatches && headMatches
}

// describePack returns the hashes of a pack's content and header, and its sizes. Side is the image
// size.
func describePack(p *pack.Pack) *mppb.PackFile {
	hash := p.Hash()
	head := p.HeaderHash()
	return &mppb.PackFile{Sha256: hash[:], HeadSha256: head[:], Size: uint64(p.Size()), Images: uint32(p.Len()), Side: uint32(p.ImageSize())}
}
