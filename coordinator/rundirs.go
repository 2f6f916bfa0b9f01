package coordinator

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"mp/checkpoint"
	"mp/coordinator/membership"
)

// This file applies the guard of run directories (package checkpoint) to --runs, which a coordinator shares with mp train, mp jobs fetch
// and earlier clusters.

// ownerOf returns what a job's run directory records. Earlier jobs with the same directory are its predecessors.
func ownerOf(s *membership.State, directory string) (info checkpoint.RunInfo) {
	for _, j := range s.Jobs {
		if j.Directory == directory {
			info = checkpoint.RunInfo{UID: j.UID(), Job: j.ID, Fingerprint: j.Fingerprint}.Continuing(info)
		}
	}
	return info
}

// guardRun returns an error if a run directory no longer belongs to this cluster's job. With claim, it records the job as its owner.
func (c *Coordinator) guardRun(directory string, claim bool) error {
	if c.cfg.Embedded {
		return nil
	}
	dir := filepath.Join(c.cfg.RunsDir, directory)
	var owner checkpoint.RunInfo
	c.fsm.read(func(s *membership.State) { owner = ownerOf(s, directory) })
	if owner.UID == "" { // archived or removed, so the state lacks its unique ID: only mp train can have taken the directory over
		stored, _ := checkpoint.ReadRunInfo(dir)
		return checkpoint.CheckOwner(dir, stored)
	}
	if err := checkpoint.CheckOwner(dir, owner); err != nil || !claim {
		return err
	}
	return checkpoint.SetOwner(dir, owner)
}

// ClaimRun creates a job's run directory, or checks that it is still the job's. Call it before writing there.
func (c *Coordinator) ClaimRun(directory string) error { return c.guardRun(directory, true) }

// reserveRun creates the directory of a job that is being submitted, under a name that no other run has.
func (c *Coordinator) reserveRun(spec []byte) (directory string) {
	taken := func(name string) bool { // other errors are reported when a file is stored
		return errors.Is(os.Mkdir(filepath.Join(c.cfg.RunsDir, name), 0o755), os.ErrExist)
	}
	var names *membership.State // a copy, so that the state is not locked while the disk is used
	c.fsm.read(func(s *membership.State) { names = s.Directories() })
	return names.FreeDirectory(spec, time.Now().UnixNano(), taken)
}

// holdRuns keeps the directories of unfinished jobs locked until ctx ends.
func (c *Coordinator) holdRuns(ctx context.Context) {
	locks := map[string]*os.File{}
	defer func() {
		for _, lock := range locks {
			lock.Close()
		}
	}()
	for {
		changed := c.fsm.wait()
		unfinished := c.unfinishedRuns()
		for directory, lock := range locks {
			if unfinished[directory] == "" {
				lock.Close()
				delete(locks, directory)
			}
		}
		var retry <-chan time.Time
		for directory, job := range unfinished {
			if locks[directory] != nil {
				continue
			}
			if lock, err := c.lockRun(ctx, job, directory); err == nil {
				locks[directory] = lock
			} else {
				retry = time.After(c.cfg.FailAfter)
			}
		}
		select {
		case <-changed:
		case <-retry:
		case <-ctx.Done():
			return
		}
	}
}

// unfinishedRuns maps directories to their jobs. It is empty while the raft log is replayed, which brings ended jobs back.
func (c *Coordinator) unfinishedRuns() map[string]string {
	k, jobs := c.raftNode.Load(), map[string]string{}
	c.fsm.read(func(s *membership.State) {
		for _, j := range s.Jobs {
			if k != nil && s.Index >= k.replay && !j.State.Ended() {
				jobs[j.Directory] = j.ID
			}
		}
	})
	return jobs
}

// lockRun locks a job's directory. If that was taken over while this node was down, the leader cancels the job, which could save nothing.
func (c *Coordinator) lockRun(ctx context.Context, job, directory string) (*os.File, error) {
	err := c.ClaimRun(directory)
	if err == nil {
		return checkpoint.LockShared(filepath.Join(c.cfg.RunsDir, directory))
	}
	if r := c.leading.Load(); r != nil && errors.Is(err, checkpoint.ErrOtherRun) {
		by := "the coordinator, because its directory " + directory + " belongs to another run; continue that one with `mp submit --resume`"
		if _, err := r.request(ctx, membership.Command{Steer: &membership.Steer{Job: job, Verb: membership.Cancel, By: by}}); err != nil {
			c.log.Debug("cannot cancel a job whose run directory was taken over", "job", job, "error", err)
		}
	}
	return nil, err
}
