package coordinator

import (
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/internal/rundir"
	"mp/internal/transfer"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
)

// authorizeAttackRecord lets a client add the results of an attack to a job's run. The file's name is its
// checksum, so it replaces nothing.
func (c *Coordinator) authorizeAttackRecord(ctx context.Context, job string, m files.Descriptor) error {
	if client.CallerFromContext(ctx).Role == trust.Worker {
		return status.Errorf(codes.PermissionDenied, "%s accepts the results of attacks only from clients", job)
	}
	if m.Path != rundir.AttackRecordPath(m.SHA256) || m.Size > rundir.MaxAttackRecordBytes {
		return status.Errorf(codes.InvalidArgument, "%s is corrupt, or larger than %d bytes", m.Path, rundir.MaxAttackRecordBytes)
	}
	hasEnded := false
	err := c.withJob(job, func(_ *membership.State, j *membership.Job) { hasEnded = j.State.Ended() })
	if err == nil && !hasEnded { // records must not use up the files that its checkpoints need
		return status.Errorf(codes.FailedPrecondition, "%s accepts the results of attacks only after it has ended", job)
	}
	return err
}

// putArchivedAttackRecord stores an attack record of an archived job. The replicated state lists no files of such
// a job, so the leader itself sends the record to its peers.
func (c *Coordinator) putArchivedAttackRecord(stream mppb.Control_PutFileServer, first *mppb.FilePart) error {
	ctx := stream.Context()
	file := first.File
	m := files.Descriptor{Path: file.Path, Size: int64(file.Size), SHA256: file.Sha256}
	if err := c.authorizeAttackRecord(ctx, file.Job, m); err != nil {
		return err
	}
	f, err := c.findFile(file.Job, file.Path)
	if err != nil {
		return err
	}
	upload, err := c.receiveFile(stream, c.files, f, m, first)
	if err != nil {
		return err
	}
	if err := upload.Commit(); err != nil {
		return c.fileError(m.Path, err)
	}
	if isPeerCall(ctx) {
		return stream.SendAndClose(file)
	}
	var failures []error
	for _, p := range c.otherPeers() {
		if err := c.sendToPeer(ctx, p, f.directory, file); err != nil {
			failures = append(failures, err)
		}
	}
	if 2*len(failures) >= len(c.peers()) {
		return status.Errorf(codes.DeadlineExceeded, "%s has not reached a majority of the coordinators: %v", m.Path, errors.Join(failures...))
	}
	return stream.SendAndClose(file)
}

// receiveFromLeader is the follower's side of putArchivedAttackRecord.
func (c *Coordinator) receiveFromLeader(stream mppb.Control_PutFileServer) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	if rundir.KindOf(first.GetFile().GetPath()) != rundir.AttackRecord {
		return c.notLeader()
	}
	return c.putArchivedAttackRecord(stream, first)
}

func (c *Coordinator) sendToPeer(ctx context.Context, to Peer, directory string, file *mppb.FileState) error {
	conn, err := c.peerConn(to)
	if err != nil {
		return err
	}
	content, _, err := c.files.Open(directory, file.Path)
	if err != nil {
		return err
	}
	defer content.Close()
	ctx, cancel := transfer.WithIdleTimeout(c.withNodeMetadata(ctx), c.cfg.FailAfter)
	defer cancel()
	_, err = client.UploadOnce(ctx, mppb.NewControlClient(conn), file, content)
	return err
}
