package runfiles

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/coordinator/rpc"
	"mp/internal/bounded"
	"mp/internal/plain"
	"mp/internal/rundir"
	"mp/internal/transfer"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/run/result"
)

// MaxEarlyResults limits the files of results of an unfinished job, which needs its other files for checkpoints.
const MaxEarlyResults = 64

func countResults(j *membership.Job) (n int) {
	for _, f := range j.Files {
		if rundir.KindOf(f.Path).IsResult() {
			n++
		}
	}
	return n
}

// authorizeResult lets a client add a record or picture of results to a job's run. The file's name is its
// checksum, so it replaces nothing.
func (svc *Service) authorizeResult(ctx context.Context, job string, m files.Descriptor) error {
	if client.CallerFromContext(ctx).Role == trust.Worker {
		return status.Errorf(codes.PermissionDenied, "%s accepts results only from clients", job)
	}
	if rundir.ResultSHA256(m.Path) != m.SHA256 || m.Size > rundir.MaxResultBytes {
		return status.Errorf(codes.InvalidArgument, "%s is corrupt, or larger than %d bytes", m.Path, rundir.MaxResultBytes)
	}
	isFull := false
	err := svc.WithJob(job, func(_ *membership.State, j *membership.Job) {
		isFull = !j.State.Ended() && countResults(j) >= MaxEarlyResults
	})
	if err == nil && isFull {
		return status.Errorf(codes.FailedPrecondition, "%s accepts more than %d files of results only after it has ended", job, MaxEarlyResults)
	}
	return err
}

// recordAuthor adds an event that names the caller, if the stored file p is a new record of results. It precedes the
// recording of the file, so that a change of leader can repeat the event but not lose it.
func (svc *Service) recordAuthor(ctx context.Context, job, p string) error {
	f, err := svc.findFile(job, p)
	if err != nil || rundir.KindOf(p) != rundir.ResultRecord || f.record.Path != "" {
		return err
	}

	text := fmt.Sprintf("%s %s", client.DescribeCaller(ctx), svc.describeRecord(job, f.directory, p))
	return svc.commit(ctx, membership.Command{Note: &membership.Note{Topic: membership.TopicResult, Job: job, Text: text}})
}

// describeRecord returns what a record does to a job, such as "withdrew result 0a1b2c3d of job-1".
func (svc *Service) describeRecord(job, directory, p string) string {
	var r result.Record
	if text, err := bounded.ReadFile(filepath.Join(svc.cfg.RunsDir, directory, p), rundir.MaxResultBytes); err == nil {
		_ = json.Unmarshal(text, &r) // its readers report a corrupt record
	}

	var withdrawn []string
	for _, id := range r.Withdraws {
		withdrawn = append(withdrawn, fmt.Sprintf("%.8s", id))
	}
	switch {
	case len(withdrawn) > 0:
		return fmt.Sprintf("withdrew result %s of %s", plain.Escape(strings.Join(withdrawn, ", ")), job)
	case r.Grid != nil:
		return "set the attacks of the grid of " + job
	}
	return fmt.Sprintf("added result %.8s to %s", rundir.ResultSHA256(p), job)
}

// putArchivedResult stores a result of an archived job. No mirror watches such a job, so the leader itself
// sends the file to a majority, and the queue of deliveries to the others.
func (svc *Service) putArchivedResult(stream mppb.Control_PutFileServer, first *mppb.FilePart) error {
	ctx := stream.Context()
	file := first.File
	m := files.Descriptor{Path: file.Path, Size: int64(file.Size), SHA256: file.Sha256}
	if err := svc.authorizeResult(ctx, file.Job, m); err != nil {
		return err
	}
	f, err := svc.findFile(file.Job, file.Path)
	if err != nil {
		return err
	}
	upload, err := svc.receiveFile(stream, svc.files, f, m, first)
	if err != nil {
		return err
	}
	if err := upload.Commit(); err != nil {
		return svc.FileError(m.Path, err)
	}
	if rpc.IsPeerCall(ctx) {
		return stream.SendAndClose(file)
	}
	if err := svc.recordAuthor(ctx, file.Job, file.Path); err != nil {
		return err
	}
	state := membership.FileState{Path: file.Path, Size: file.Size, SHA256: file.Sha256}
	if err := svc.commit(ctx, membership.Command{File: &membership.File{Job: file.Job, Node: svc.cfg.ID, File: state}}); err != nil {
		return err
	}

	var failures []error
	for _, p := range svc.otherPeers() {
		if err := svc.sendToPeer(ctx, p, f.directory, file); err != nil {
			failures = append(failures, err)
		}
	}
	if 2*len(failures) >= len(svc.node.Peers()) {
		return status.Errorf(codes.DeadlineExceeded, "%s has not reached a majority of the coordinators: %v", m.Path, errors.Join(failures...))
	}
	return stream.SendAndClose(file)
}

// ReceiveFromLeader is the follower's side of putArchivedResult.
func (svc *Service) ReceiveFromLeader(stream mppb.Control_PutFileServer) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	if !rundir.KindOf(first.GetFile().GetPath()).IsResult() {
		return svc.notLeader()
	}
	return svc.putArchivedResult(stream, first)
}

func (svc *Service) sendToPeer(ctx context.Context, to rpc.Peer, directory string, file *mppb.FileState) error {
	conn, err := svc.cfg.Conns.Connect(to)
	if err != nil {
		return err
	}
	content, _, err := svc.files.Open(directory, file.Path)
	if err != nil {
		return err
	}
	defer content.Close()
	ctx, cancel := transfer.WithIdleTimeout(ctx, svc.cfg.FailAfter)
	defer cancel()
	_, err = client.UploadOnce(ctx, mppb.NewControlClient(conn), file, content)
	return err
}
