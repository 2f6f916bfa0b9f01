package coordinator

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"syscall"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/internal/rundir"
	"mp/internal/transfer"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
)

// This file receives uploads: a job's inputs (the files declared at submission) from clients, and checkpoints from
// workers.

// fileError maps an error of the file store to a gRPC status.
func (c *Coordinator) fileError(p string, err error) error {
	if err == nil {
		return nil
	}
	var code codes.Code
	text := err.Error()
	switch {
	case errors.Is(err, files.ErrBadName):
		code = codes.InvalidArgument
	case errors.Is(err, checkpoint.ErrOtherRun), errors.Is(err, checkpoint.ErrRunVersion):
		code = codes.FailedPrecondition
	case errors.Is(err, files.ErrCheckpointExists):
		code = codes.AlreadyExists
	case errors.Is(err, files.ErrOffset):
		code = codes.OutOfRange
	case errors.Is(err, transfer.ErrChecksum):
		code = codes.DataLoss
	case errors.Is(err, files.ErrBusy):
		code = codes.Unavailable // an earlier upload has not noticed its disconnection yet; retry
	case errors.Is(err, fs.ErrNotExist):
		code = codes.NotFound
		text = "no such file"
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		code = codes.ResourceExhausted
		text = fmt.Sprintf("%s; free up space in %s there", diskError(err), c.cfg.RunsDir)
		if _, attack := mppb.ParseAttackFile(p); !attack {
			text += "; training continues and will upload its next checkpoint"
		}
	default:
		code = codes.Internal
	}
	failure := status.Errorf(code, "%s on coordinator %s: %s", p, c.cfg.ID, text)
	if code == codes.ResourceExhausted || code == codes.Internal {
		return diskFailure{failure}
	}
	return failure
}

// fileLookup describes one file of a job. A file is recorded when the replicated state has its
// size, checksum and replicas.
type fileLookup struct {
	directory string
	record    membership.FileState // zero if the file is not recorded
	input     membership.FileState // as declared at submission; zero if the file is not an input
	fileCount int                  // number of recorded files of the job
	archived  bool                 // the job was moved to the archive of old jobs
	sealed    bool                 // the file's checkpoint has a recorded manifest
}

// conflictsWith reports whether storing m would change a complete checkpoint.
func (f fileLookup) conflictsWith(m files.Descriptor) bool {
	return f.sealed && f.record.SHA256 != m.SHA256
}

// findFile looks up the file p of a job in the replicated state. It fails for an unknown job or an
// invalid path, but not for an unrecorded file.
func (c *Coordinator) findFile(job, p string) (fileLookup, error) {
	var f fileLookup
	err := c.withJob(job, func(s *membership.State, j *membership.Job) {
		f.archived = s.Job(job) == nil
		f.directory = j.Directory
		f.fileCount = len(j.Files)
		manifest := files.ManifestOf(files.CheckpointOf(p))
		for _, r := range j.Files {
			if r.Path == manifest && files.IsManifest(manifest) {
				f.sealed = true
			}
			if r.Path == p {
				f.record = r
			}
		}
		if i := slices.IndexFunc(j.Inputs, func(r membership.FileState) bool { return r.Path == p }); i >= 0 {
			f.input = j.Inputs[i]
		}
	})
	switch {
	case err != nil:
		return f, err
	case files.CheckPath(p) != nil:
		return f, c.fileError(p, files.CheckPath(p))
	case files.CheckElement(f.directory) != nil:
		return f, c.fileError(p, files.CheckElement(f.directory))
	}
	return f, nil
}

// HasFile reports how much of a file this node has. Only the leader serves workers and clients; any
// node serves its peers.
func (c *controlService) HasFile(ctx context.Context, name *mppb.FileName) (*mppb.FileState, error) {
	if c.leading.Load() == nil && !isPeerCall(ctx) {
		return nil, c.notLeader()
	}
	f, err := c.findFile(name.Job, name.Path)
	if err != nil {
		return nil, err
	}

	isIntact := true
	switch {
	case isPeerCall(ctx) && len(metadata.ValueFromIncomingContext(ctx, verifyKey)) > 0:
		if err := c.verifyForPeer(ctx, name.Job, f); err != nil {
			return nil, err
		}
	case isPointer(name.Path) && !isPeerCall(ctx): // otherwise it is uploaded again, which checks the checkpoint
		isIntact = c.mirror.verifyLocal(f.directory, f.record) == nil && c.hasIntactTarget(name.Job, f)
	default:
		isIntact = !c.isPackPossiblyCorrupt(name.Path)
	}

	if isIntact && c.mirror.has(f.directory, f.record) {
		return fromFile(name.Job, f.record), nil
	}
	if f.input.Path != "" && c.hasDataset(name.Path) { // uploaded by another job; PutFile records it without a transfer
		return &mppb.FileState{Job: name.Job, Path: name.Path, Size: f.input.Size, Sha256: f.input.SHA256, Have: f.input.Size}, nil
	}
	m, have := c.files.Partial(f.directory, name.Path)
	return &mppb.FileState{Job: name.Job, Path: name.Path, Size: uint64(m.Size), Sha256: m.SHA256, Have: uint64(have)}, nil
}

// PutFile receives a file. It returns once the file is complete, recorded and stored on a majority
// of the coordinators. Uploading a pointer also records the checkpoint that it names. The temporary
// files of attack jobs are neither recorded nor replicated.
func (c *controlService) PutFile(stream mppb.Control_PutFileServer) error {
	loop := c.leading.Load()
	if loop == nil && isPeerCall(stream.Context()) {
		return c.receiveFromLeader(stream)
	}
	if loop == nil {
		return c.notLeader()
	}
	err := c.storeUpload(stream, loop)
	if loop.yieldAfterDiskError(err) {
		return c.notLeader()
	}
	return err
}

// storeUpload is PutFile on the leader.
func (c *controlService) storeUpload(stream mppb.Control_PutFileServer, loop *leaderLoop) error {
	chunk, err := stream.Recv()
	if err != nil {
		return err
	}
	if chunk.File == nil {
		return status.Error(codes.InvalidArgument, "the first chunk has no file name")
	}
	job := chunk.File.Job
	p := chunk.File.Path
	if f, ok := mppb.ParseAttackFile(p); ok {
		return c.putAttackFile(stream, loop, f, chunk)
	}
	f, err := c.findFile(job, p)
	if err != nil {
		return err
	}
	if f.archived && rundir.KindOf(p) == rundir.AttackRecord {
		return c.putArchivedAttackRecord(stream, chunk)
	}

	m := files.Descriptor{Path: p, Size: int64(chunk.File.Size), SHA256: chunk.File.Sha256}
	if err := c.authorizeUpload(stream.Context(), job, m); err != nil {
		from, _ := peer.FromContext(stream.Context())
		c.log.Warn("rejected a file", "job", job, "path", p, "remote", from.Addr, "reason", status.Convert(err).Message())
		return err
	}
	switch {
	case len(m.SHA256) != 64:
		return status.Errorf(codes.InvalidArgument, "%s was sent without a SHA-256", p)
	case files.IsDataset(p) && f.input.Path == "":
		return status.Errorf(codes.InvalidArgument, "%s was not submitted with %s", job, p)
	case f.record.Path == "" && f.fileCount >= files.MaxFilesPerJob:
		return status.Errorf(codes.ResourceExhausted, "%s already has the maximum of %d files", job, f.fileCount)
	case isPointer(p) && m.Size > files.MaxPointerBytes:
		return status.Errorf(codes.InvalidArgument, "%s has %d bytes, too many for a checkpoint name", p, m.Size)
	}

	ctx := stream.Context()
	var upload *files.Upload
	if isPointer(p) || !c.reuseLocalCopy(f, m) {
		if upload, err = c.receiveFile(stream, c.files, f, m, chunk); err != nil {
			return err
		}
	}
	state := membership.FileState{Path: p, Size: uint64(m.Size), SHA256: m.SHA256}
	if isPointer(p) {
		if err := c.recordCheckpoint(ctx, loop, job, f.directory, upload); err != nil {
			upload.Abort()
			return err
		}
		if c.pointerTarget(job, state) == "" { // pruned at once: after a rollback, a later best checkpoint exists
			upload.Abort()
			return stream.SendAndClose(fromFile(job, state))
		}
	}

	committed := false
	err = c.mirror.withLock(ctx, p, func() error { // no fetch may overwrite the file before it is recorded
		committed = true
		if upload != nil {
			if now, _ := c.findFile(job, p); now.conflictsWith(m) { // another worker was faster
				upload.Abort()
				return c.fileError(p, files.ErrCheckpointExists)
			}
			if err := upload.Commit(); err != nil {
				return c.fileError(p, err)
			}
		}
		c.mirror.markPresent(f.directory, state)
		return c.grpcError(loop.propose(ctx, membership.Command{File: &membership.File{Job: job, Node: c.cfg.ID, File: state}}))
	})
	if upload != nil && !committed { // the caller went away; the file would otherwise stay busy
		upload.Suspend()
	}
	if err != nil {
		return err
	}

	if err := c.awaitReplicas(ctx, loop, job, p); err != nil {
		return err
	}
	return stream.SendAndClose(fromFile(job, state))
}

// reuseLocalCopy reports whether exactly this file is already stored locally. It deletes a corrupt
// pack, so that the upload can replace it.
func (c *Coordinator) reuseLocalCopy(f fileLookup, m files.Descriptor) bool {
	if c.hasDataset(m.Path) && c.mirror.has(f.directory, f.input) && !c.isPackPossiblyCorrupt(m.Path) {
		return true
	}
	size, sum, err := c.files.Digest(f.directory, m.Path)
	if err != nil {
		return false
	}
	if size == m.Size && sum == m.SHA256 {
		return true
	}
	if files.IsDataset(m.Path) { // corrupt on disk; the next attempt uploads it again
		c.log.Warn("removing a damaged pack", "path", m.Path, "error", c.files.RemoveDataset(m.Path))
	}
	return false
}

// receiveFile writes the chunks of an upload, starting with chunk, to the store to, and returns the
// upload for the caller to commit or abort. For a pack, it first evicts unused ones to make room.
// After an error, the received data is kept for resuming unless it is unusable.
func (c *Coordinator) receiveFile(
	stream mppb.Control_PutFileServer, to *files.Store, f fileLookup, m files.Descriptor, chunk *mppb.FilePart,
) (*files.Upload, error) {
	if err := c.evictForPacks(f.input); err != nil {
		return nil, err
	}
	if f.conflictsWith(m) {
		return nil, c.fileError(m.Path, files.ErrCheckpointExists)
	}
	upload, err := to.StartRepair(f.directory, m, int64(chunk.Offset))
	// another job's upload of the pack has advanced; the client calls HasFile again
	if files.IsDataset(m.Path) && errors.Is(err, files.ErrOffset) {
		err = files.ErrBusy
	}
	if err != nil {
		return nil, c.fileError(m.Path, err)
	}

	for {
		switch {
		case int64(chunk.Offset) != upload.Part.Offset(): // Part is the partially written file
			upload.Suspend()
			return nil, c.fileError(m.Path, files.ErrOffset)
		case len(chunk.Data) > mppb.PartBytes:
			upload.Suspend()
			return nil, status.Errorf(codes.InvalidArgument, "a chunk of %s has %d bytes; the limit is %d",
				m.Path, len(chunk.Data), mppb.PartBytes)
		case client.Checksum(chunk.Data) != chunk.Crc32C:
			upload.Suspend()
			return nil, status.Errorf(codes.DataLoss, "checksum mismatch in the chunk of %s at offset %d; send it again",
				m.Path, chunk.Offset)
		}
		if err := upload.Write(chunk.Data); err != nil {
			upload.Abort() // free the space for the raft log
			return nil, c.fileError(m.Path, err)
		}
		c.noteTransferProgress(uint64(upload.Part.Offset()))
		if chunk, err = stream.Recv(); err == io.EOF {
			break
		} else if err != nil {
			upload.Suspend()
			return nil, err
		}
	}
	if upload.Part.Offset() < m.Size {
		upload.Suspend()
		return nil, status.Errorf(codes.OutOfRange, "%s is truncated after %d of %d bytes", m.Path, upload.Part.Offset(), m.Size)
	}
	return upload, nil
}

// syncBytesPerSecond is the assumed rate at which a slow disk verifies and syncs a file. No
// progress is visible meanwhile.
const syncBytesPerSecond = 16 << 20

// noteTransferProgress notes that the transfer of a file of this size, to this node or a peer, has
// advanced. TransferIdleTime then stays 0 for as long as syncing such a file may take.
func (c *Coordinator) noteTransferProgress(size uint64) {
	until := c.elapsed() + time.Duration(size/syncBytesPerSecond)*time.Second
	c.transferActiveUntil.Store(max(c.transferActiveUntil.Load(), int64(until)))
}

// TransferIdleTime returns the time since a file transfer to this node or, on the leader, to a peer last
// made progress.
func (c *Coordinator) TransferIdleTime() time.Duration {
	return max(0, c.elapsed()-time.Duration(c.transferActiveUntil.Load()))
}

// awaitReplicas waits until a majority of the coordinators has the file. It returns an error if
// replication stalls for timeouts.Window, which serves as a long timeout here.
func (c *Coordinator) awaitReplicas(ctx context.Context, loop *leaderLoop, job, p string) error {
	for start := time.Now(); ; {
		changed := c.fsm.nextChange()
		f, err := c.findFile(job, p)
		if err != nil {
			return err
		}
		all := c.peers()
		have := slices.DeleteFunc(slices.Clone(all), func(p Peer) bool { return !slices.Contains(f.record.Nodes, p.ID) })
		if len(have) > len(all)/2 || f.record.Path == "" { // no longer recorded: it was pruned meanwhile
			return nil
		}
		if min(time.Since(start), c.TransferIdleTime()) > c.timeouts.Window {
			return status.Errorf(codes.DeadlineExceeded,
				"%s is on only %d of %d coordinators, and copying has stalled for %s; check their logs",
				p, len(have), len(all), c.timeouts.Window)
		}
		select {
		case <-changed:
		case <-time.After(c.timeouts.FailAfter):
		case <-loop.ended:
			return c.notLeader()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
