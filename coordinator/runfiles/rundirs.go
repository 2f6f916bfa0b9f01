package runfiles

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"time"
	"unicode/utf8"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/internal/bounded"
	"mp/internal/fspath"
	"mp/internal/perm"
	"mp/internal/rundir"
	"mp/run/checkpoint"
)

// Each run directory has a file that names its owner, the job that may write to it (see package checkpoint). This
// file checks the owners in --runs, which a coordinator shares with mp train, mp jobs fetch and earlier clusters.

// ownerOf returns the owner of a run directory according to the state. Earlier jobs with the same
// directory are listed as predecessors.
func ownerOf(s *membership.State, directory string) (info checkpoint.RunInfo) {
	for _, j := range s.Jobs {
		if j.Directory == directory {
			info = checkpoint.RunInfo{UID: j.UID(), Job: j.ID, Fingerprint: j.Fingerprint}.WithPredecessor(info)
		}
	}
	return info
}

// guardRun returns an error if a run directory no longer belongs to this cluster's job. With claim,
// it records the job as its owner. It does nothing inside `mp train` (Config.Embedded), which
// guards the directory itself.
func (svc *Service) guardRun(directory string, claim bool) error {
	if svc.cfg.Embedded {
		return nil
	}
	dir := filepath.Join(svc.cfg.RunsDir, directory)
	var owner checkpoint.RunInfo
	svc.node.ReadState(func(s *membership.State) { owner = ownerOf(s, directory) })
	// The job was removed or archived (reduced to a summary), so the state lacks its unique ID.
	// Only mp train can have taken the directory over.
	if owner.UID == "" {
		stored, _ := checkpoint.ReadRunInfo(dir)
		return checkpoint.CheckOwner(dir, stored)
	}
	if hasDamagedOwner(dir) {
		err := checkpoint.SetOwner(dir, owner)
		if err == nil {
			svc.log.Warn("restored a damaged file from the cluster's state", "directory", directory, "path", rundir.RunFile)
		}
		if err == nil || claim {
			return err
		}
		return nil // the other files are readable even on a full disk
	}
	if err := checkpoint.CheckOwner(dir, owner); err != nil || !claim {
		return err
	}
	return checkpoint.SetOwner(dir, owner)
}

// hasDamagedOwner reports whether the owner file of a directory that mp train has not taken over is not JSON.
func hasDamagedOwner(dir string) bool {
	text, err := bounded.ReadFile(filepath.Join(dir, rundir.RunFile), files.MaxSmallBytes)
	isDamaged := err == nil && !(utf8.Valid(text) && json.Valid(text))
	return isDamaged && !fspath.Exists(filepath.Join(dir, rundir.ClusterFolder))
}

// ClaimRun creates a job's run directory, or checks that it is still the job's. Call it before writing there.
func (svc *Service) ClaimRun(directory string) error { return svc.guardRun(directory, true) }

// ReserveRun creates the directory of a job that is being submitted, under a name that no other run
// has. It returns that name.
func (svc *Service) ReserveRun(spec []byte) (directory string) {
	return membership.FreeDirectory(spec, time.Now().UnixNano(), func(name string) (isTaken bool) {
		svc.node.ReadState(func(s *membership.State) { isTaken = s.HasDirectory(name) })
		// Other errors are reported when a file is stored.
		return isTaken || errors.Is(os.Mkdir(filepath.Join(svc.cfg.RunsDir, name), perm.Dir), os.ErrExist)
	})
}

// lockActiveRuns holds shared file locks on the directories of unfinished jobs, so that no other
// program takes them over, until ctx is done.
func (svc *Service) lockActiveRuns(ctx context.Context) {
	locks := map[string]*os.File{}
	defer func() {
		for _, lock := range locks {
			lock.Close()
		}
	}()
	for {
		changed := svc.node.NextChange()
		unfinished := svc.unfinishedRuns()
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
			if lock, err := svc.lockRun(ctx, job, directory); err == nil {
				locks[directory] = lock
			} else {
				retry = time.After(svc.cfg.FailAfter)
			}
		}
		select {
		case <-changed:
		case <-retry:
		case <-ctx.Done():
			return
		}
		time.Sleep(membership.ScanPause(len(unfinished)))
	}
}

// unfinishedRuns maps the directories of unfinished jobs to their IDs. It is empty while the raft
// log is reapplied at startup, when finished jobs temporarily appear unfinished.
func (svc *Service) unfinishedRuns() map[string]string {
	jobs := map[string]string{}
	if svc.isReplaying() {
		return jobs
	}
	svc.node.ReadState(func(s *membership.State) {
		for _, j := range s.Jobs {
			if !j.State.Ended() {
				jobs[j.Directory] = j.ID
			}
		}
	})
	return jobs
}

// lockRun claims and locks a job's directory. Closing the returned file unlocks it. Another run
// may have taken it over while this node was down.
func (svc *Service) lockRun(ctx context.Context, job, directory string) (*os.File, error) {
	err := svc.ClaimRun(directory)
	if err == nil {
		return checkpoint.LockShared(filepath.Join(svc.cfg.RunsDir, directory))
	}
	if errors.Is(err, checkpoint.ErrOtherRun) {
		svc.cfg.OnTakeover(ctx, job, directory)
	}
	return nil, err
}
