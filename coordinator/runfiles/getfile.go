package runfiles

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"hash"
	"io"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/coordinator/rpc"
	"mp/internal/ctxtime"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// GetFile sends a file of a run. It fails with DATA_LOSS if a
// recorded file is lost or, for a peer, if this node has no intact replica.
func (svc *Service) GetFile(name *mppb.FileName, stream mppb.Cluster_GetFileServer) error {
	ctx := stream.Context()
	var f fileLookup
	var err error
	svc.node.ReadState(func(s *membership.State) {
		// A peer wants a job record. Skip findFile, which would fetch a missing one from that peer.
		if j := s.ArchivedJob(name.Job); j != nil && name.Path == jobRecordPath(j.ID) && rpc.IsPeerCall(ctx) {
			f.directory = j.Directory
		}
	})
	if f.directory == "" {
		if f, err = svc.findFile(name.Job, name.Path); err != nil {
			return err
		}
	}

	if outline, ok := svc.readOutline(ctx, f, name.Path); ok {
		return svc.sendOutline(stream, name, outline)
	}
	if f.record.Path == "" { // the file is not recorded
		if err := svc.preferLeader(ctx); err != nil {
			return err
		}
		file, state, err := svc.openUnrecorded(ctx, f.directory, name.Path)
		if err != nil {
			return status.Errorf(codes.NotFound, "%s has no file %s", name.Job, name.Path)
		}
		defer file.Close()
		return svc.sendChunks(stream, describeFile(name.Job, state), file, int64(min(name.Offset, state.Size)))
	}

	if name.Offset > f.record.Size {
		return svc.FileError(name.Path, files.ErrOffset)
	}
	w := missingFile{job: name.Job, directory: f.directory, file: f.record}
	offset := int64(name.Offset)
	if !svc.mirror.isPlausible(f.directory, f.record) && svc.mirror.verifyLocal(f.directory, f.record) != nil {
		if rpc.IsPeerCall(ctx) {
			return status.Errorf(codes.DataLoss, "%s is missing or damaged on coordinator %s", name.Path, svc.cfg.ID)
		}
		svc.mirror.requestRepair(f.directory, f.record)
		if err := svc.repairForClient(ctx, w); IsDiskFailure(err) {
			return svc.relayFile(stream, w, offset)
		} else if err != nil {
			return err
		}
	}
	return svc.sendReplica(stream, w, offset)
}

// reconnectTime is how long a client's download waits for an unreachable source, which may just have restarted.
const reconnectTime = 3 * time.Second

// repairForClient restores the local replica of a file. Only the leader reports a loss.
func (svc *Service) repairForClient(ctx context.Context, w missingFile) error {
	for start := time.Now(); ; ctxtime.Sleep(ctx, reconnectTime/10) {
		wasLeader := svc.node.Status().IsLeader
		err := svc.mirror.ensureLocal(ctx, w.job, w.directory, w.file)
		lost, isLost := errors.AsType[*lostError](err)
		switch {
		case !isLost:
			return err
		case !wasLeader:
			return svc.notLeader()
		case lost.isCertain() || max(time.Since(start), svc.mirror.missingFor(w)-svc.cfg.Timeouts.StuckAfter) > reconnectTime:
			return err
		}
	}
}

// sendReplica sends the local replica of a file. It hashes what it sends, which detects damage that left the
// file's metadata unchanged. The receiver then rejects the file, and its next request has it repaired.
func (svc *Service) sendReplica(stream mppb.Cluster_GetFileServer, w missingFile, offset int64) error {
	stamp := svc.files.Stamp(w.directory, w.file.Path)
	file, _, err := svc.files.Open(w.directory, w.file.Path)
	if err != nil {
		return svc.FileError(w.file.Path, err)
	}
	defer file.Close()
	r := &hashingReader{file: file, sum: sha256.New()}
	err = svc.sendChunks(stream, describeFile(w.job, w.file), r, offset)
	if r.failed {
		svc.mirror.remember(w.directory, w.file, stamp, false)
		return status.Errorf(codes.Unavailable, "%s is unreadable on coordinator %s, which is replacing it", w.file.Path, svc.cfg.ID)
	}
	if err == nil && offset == 0 {
		svc.mirror.remember(w.directory, w.file, stamp, hex.EncodeToString(r.sum.Sum(nil)) == w.file.SHA256)
	}
	return err
}

// hashingReader hashes a file that is read in order.
type hashingReader struct {
	file   io.ReaderAt
	sum    hash.Hash
	failed bool
}

func (r *hashingReader) ReadAt(p []byte, offset int64) (int, error) {
	n, err := r.file.ReadAt(p, offset)
	r.sum.Write(p[:n])
	r.failed = r.failed || n < len(p)
	return n, err
}

// relayFile sends a file straight from another source, because this node's disk cannot store it.
func (svc *Service) relayFile(stream mppb.Cluster_GetFileServer, w missingFile, offset int64) error {
	ctx := stream.Context()
	header := describeFile(w.job, w.file)
	send := func(data []byte) error {
		chunk := &mppb.FilePart{File: header, Offset: uint64(offset), Data: slices.Clone(data), Crc32C: client.Checksum(data)}
		header = nil
		offset += int64(len(data))
		return stream.Send(chunk)
	}
	return svc.trySources(ctx, w, func(from source) error {
		return from.read(ctx, offset, client.Receiver{Start: func(*mppb.FileState) error { return send(nil) }, Write: send})
	})
}

// sendChunks streams a file starting at offset. The first chunk carries the file's metadata.
func (svc *Service) sendChunks(stream grpc.ServerStreamingServer[mppb.FilePart], file *mppb.FileState, src io.ReaderAt, offset int64) error {
	size := int64(file.Size)
	// Allocate a buffer per chunk, because gRPC may still be sending the previous one.
	for first := true; first || offset < size; first = false {
		buffer := make([]byte, min(mppb.FileChunkBytes, size-offset))
		n, err := src.ReadAt(buffer, offset)
		isLastChunk := err == io.EOF && n == len(buffer)
		if err != nil && !isLastChunk {
			return svc.FileError(file.Path, err)
		}
		chunk := &mppb.FilePart{Offset: uint64(offset), Data: buffer, Crc32C: client.Checksum(buffer)}
		if first {
			chunk.File = file
		}
		if err := stream.Send(chunk); err != nil {
			return err
		}
		offset += int64(n)
	}
	return nil
}
