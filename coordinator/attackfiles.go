package coordinator

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
)

// An attack file is the input or the result of one part of an attack job; the input of part 0 holds the models. These
// files are transient: they are not listed in the replicated state, copied to other coordinators or synced to disk.
// The leader keeps them in the file store Coordinator.transient, and a new leader requests them again.

// attackDir returns the directory of this node's attack files.
func (c *Coordinator) attackDir() string { return files.TransientDir(c.cfg.RunsDir, c.cfg.ID) }

// removeAttackFiles removes one file, all files of a job or, without arguments, all attack files.
func (c *Coordinator) removeAttackFiles(jobAndPath ...string) {
	if err := os.RemoveAll(filepath.Join(c.attackDir(), filepath.Join(jobAndPath...))); err != nil {
		c.log.Warn("cannot remove files of an attack", "error", err)
	}
}

// authorizeAttackFile checks access to a file of an attack job. Clients write the inputs, the job's
// workers write the results, and both may read either.
func (c *Coordinator) authorizeAttackFile(ctx context.Context, job string, f mppb.AttackFile, write bool) (err error) {
	role := client.CallerFromContext(ctx).Role
	c.fsm.read(func(s *membership.State) {
		worker, _ := verifyCredential(s.CredentialKey, credentialFromContext(ctx))
		j := s.Job(job)
		active := j != nil && j.Attack != nil && !j.State.Ended()
		exists := active && f.Part <= j.Attack.Parts
		isResultOfModels := f.Result && f.Part == 0
		if !exists || isResultOfModels {
			err = status.Errorf(codes.NotFound, "%s is not an active attack with a file %s", job, f.Path())
			return
		}
		writesInput := write && !f.Result
		writesResult := write && f.Result
		allowedAsWorker := slices.Contains(j.Attack.Workers, worker) && !writesInput
		isClient := role != trust.Viewer && role != trust.Worker
		allowedAsClient := isClient && !writesResult
		if !allowedAsWorker && !allowedAsClient {
			err = status.Errorf(codes.PermissionDenied, "%s of %s is only for its client and its workers", f.Path(), job)
		}
	})
	return err
}

// putAttackFile receives a file of an attack job, starting with the chunk first, and tells the
// leader's scheduler (loop.decider) that it is stored.
func (c *Coordinator) putAttackFile(stream mppb.Control_PutFileServer, loop *leaderLoop, f mppb.AttackFile, first *mppb.FilePart) error {
	ctx := stream.Context()
	job := first.File.Job
	m := files.Descriptor{Path: f.Path(), Size: int64(first.File.Size), SHA256: first.File.Sha256}
	if err := c.authorizeAttackFile(ctx, job, f, true); err != nil {
		return err
	}
	if first.File.Size > mppb.MaxAttackFileBytes {
		return status.Errorf(codes.InvalidArgument, "the models, a batch or its result exceed %d GiB", mppb.MaxAttackFileBytes>>30)
	}
	if err := os.MkdirAll(c.attackDir(), 0o700); err != nil {
		return c.fileError(m.Path, err)
	}
	upload, err := c.receiveFile(stream, c.transient, fileLookup{directory: job}, m, first)
	if err != nil {
		return err
	}
	if existing, _, err := c.transient.Open(job, m.Path); err == nil { // a duplicate must not replace what is being downloaded
		existing.Close()
		upload.Abort()
	} else if err := upload.Commit(); err != nil {
		return c.fileError(m.Path, err)
	}
	if errors.Is(loop.call(ctx, func() { loop.decider.MarkPartStored(job, f.Part, f.Result); loop.decisionDue = true }), errLeadershipLost) {
		return c.notLeader()
	}
	return stream.SendAndClose(first.File)
}

// getAttackFile sends a file of an attack job to an authorized caller. Only the leader serves it.
func (c *Coordinator) getAttackFile(stream mppb.Cluster_GetFileServer, job string, f mppb.AttackFile) error {
	if c.leading.Load() == nil { // leading is the leader loop, which only the leader runs
		return c.notLeader()
	}
	if err := c.authorizeAttackFile(stream.Context(), job, f, false); err != nil {
		return err
	}
	file, size, err := c.transient.Open(job, f.Path())
	if err != nil {
		return c.fileError(f.Path(), err)
	}
	defer file.Close()
	return c.sendChunks(stream, &mppb.FileState{Job: job, Path: f.Path(), Size: uint64(size)}, file, 0)
}
