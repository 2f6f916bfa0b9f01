package coordinator

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/coordinator/rpc"
	"mp/coordinator/runfiles"
	"mp/protocol/mppb"
)

// This file decides which node serves a call for files, and passes the call to the file service.

// HasFile reports how much of a file this node has. Only the leader serves workers and clients; any
// node serves its peers.
func (c *controlService) HasFile(ctx context.Context, name *mppb.FileName) (*mppb.FileState, error) {
	if !c.IsLeader() && !rpc.IsPeerCall(ctx) {
		return nil, c.notLeader()
	}
	return c.Files.HasFile(ctx, name)
}

// PutFile receives a file on the leader, which steps down if its disk cannot store it.
func (c *controlService) PutFile(stream mppb.Control_PutFileServer) error {
	loop := c.leading.Load()
	if loop == nil && rpc.IsPeerCall(stream.Context()) {
		return c.Files.ReceiveFromLeader(stream)
	}
	if loop == nil {
		return c.notLeader()
	}
	err := c.storeUpload(stream, loop)
	if runfiles.IsDiskFailure(err) && loop.yieldAfterDiskError(err) {
		return c.notLeader()
	}
	return err
}

// storeUpload is PutFile on the leader. It tells the scheduler about the files of attack jobs.
func (c *controlService) storeUpload(stream mppb.Control_PutFileServer, loop *leaderLoop) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	if first.File == nil {
		return status.Error(codes.InvalidArgument, "the first chunk has no file name")
	}
	f, isAttackFile := mppb.ParseAttackFile(first.File.Path)
	if !isAttackFile {
		err := c.Files.PutFile(stream, first, loop.ended)
		if runfiles.IsDiskFailure(err) && status.Code(err) == codes.ResourceExhausted {
			loop.neededBytes.Store(first.File.Size)
		}
		return err
	}

	if err := c.Files.PutAttackFile(stream, f, first); err != nil {
		return err
	}
	err = loop.call(stream.Context(), func() {
		loop.decider.MarkPartStored(first.File.Job, f.Part, f.Result)
		loop.decisionDue = true
	})
	if errors.Is(err, errLeadershipLost) {
		return c.notLeader()
	}
	return stream.SendAndClose(first.File)
}

// GetFile sends a file of a run or, on the leader, a temporary file of an attack job.
func (c *clusterService) GetFile(name *mppb.FileName, stream mppb.Cluster_GetFileServer) error {
	ctx := stream.Context()
	if files.IsDataset(name.Path) && !rpc.IsPeerCall(ctx) { // read access to a run does not include its dataset
		return status.Errorf(codes.PermissionDenied, "%s is a dataset, which only workers download", name.Path)
	}
	if f, ok := mppb.ParseAttackFile(name.Path); ok {
		if err := c.requireLeader(); err != nil {
			return err
		}
		return c.Files.GetAttackFile(stream, name.Job, f)
	}
	if err := c.redirectIfStale(ctx, name.Job); err != nil {
		return err
	}
	return c.Files.GetFile(name, stream)
}

// ListFiles returns a job with its files. A leader whose disk cannot complete the job's logs steps down. If that
// fails, it lists what it has, because the checkpoints of a full disk must remain available.
func (c *clusterService) ListFiles(ctx context.Context, name *mppb.JobName) (*mppb.FileList, error) {
	if err := c.redirectIfStale(ctx, name.Id); err != nil {
		return nil, err
	}
	if loop := c.leading.Load(); loop != nil {
		if !rpc.IsPeerCall(ctx) {
			c.awaitAdoption(ctx, name.Id)
		}
		err := c.Files.CompleteLogs(ctx, name.Id)
		if runfiles.IsDiskFailure(err) && loop.yieldAfterDiskError(err) {
			return nil, c.notLeader()
		}
	}

	var job *mppb.JobDetail
	var recorded []membership.FileState
	err := c.Files.WithJob(name.Id, func(s *membership.State, j *membership.Job) {
		job = &mppb.JobDetail{Job: fromJob(s, j), Checkpoints: fromCheckpoints(j)}
		recorded = slices.Clone(j.Files)
	})
	if err != nil {
		return nil, err
	}
	return c.Files.ListFiles(ctx, job, recorded)
}

// redirectIfStale redirects a client to the leader unless this node knows the final files of a job. In a
// cluster that has had no leader for a while, it serves what it has.
func (c *Coordinator) redirectIfStale(ctx context.Context, job string) error {
	if c.IsLeader() || rpc.IsPeerCall(ctx) {
		return nil
	}
	isKnown := false
	isFinal := false
	c.fsm.read(func(s *membership.State) {
		if j := s.Job(job); j != nil {
			isKnown = true
			isFinal = j.State.Ended() && !runfiles.HasGrowingLogs(j)
		} else if s.ArchivedJob(job) != nil {
			isKnown = true
			isFinal = true
		}
	})
	if isFinal && c.Ready() == nil {
		return nil
	}

	leader, _ := c.Leader()
	isLeaderless := leader == "" && c.elapsed()-time.Duration(c.lastApplied.Load()) > c.timeouts.Reply
	if isKnown && isLeaderless {
		return nil
	}
	return c.notLeader()
}

// FollowLog streams this node's logs of a job to a peer.
func (c *clusterService) FollowLog(name *mppb.JobName, stream mppb.Cluster_FollowLogServer) error {
	return c.Files.FollowLog(name, stream, c.stopping)
}

// Backup streams a backup from the leader.
func (c *clusterService) Backup(req *mppb.BackupRequest, stream mppb.Cluster_BackupServer) error {
	loop := c.leading.Load()
	if loop == nil {
		return c.notLeader()
	}
	return c.Files.SendBackup(req, stream, loop.raft.CurrentTerm)
}
