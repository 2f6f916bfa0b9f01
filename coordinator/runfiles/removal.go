package runfiles

import (
	"context"
	"errors"
	"slices"
	"time"

	"mp/coordinator/files"
	"mp/coordinator/membership"
)

// This file deletes pruned checkpoints and the runs of removed jobs.

// ScheduleRemoval queues pruned files for deletion. The state machine calls it.
func (svc *Service) ScheduleRemoval(job string, paths []string) {
	m := svc.mirror
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range paths {
		m.pruned = append(m.pruned, prunedFile{job, p})
	}
}

// removePrunedLocked deletes the checkpoints queued by ScheduleRemoval, except for those that were
// saved again since. The caller holds runsSem.
func (m *mirror) removePrunedLocked() {
	if m.svc.isReplaying() {
		return
	}
	m.mu.Lock()
	all := m.pruned
	m.pruned = nil
	m.mu.Unlock()
	done := map[string]bool{}
	for _, d := range all {
		directory := ""
		m.svc.node.ReadState(func(s *membership.State) {
			if j := s.Job(d.job); j != nil {
				directory = j.Directory
			}
		})
		name := files.CheckpointOf(d.path)
		if directory == "" || name == "" || len(m.svc.checkpointFiles(d.job, name)) > 0 {
			continue
		}
		m.forget(directory, d.path)
		if done[directory+"/"+name] {
			continue
		}
		done[directory+"/"+name] = true
		if err := m.svc.files.RemoveCheckpoint(directory, name); err != nil {
			m.svc.log.Warn("cannot remove an old checkpoint", "checkpoint", name, "directory", directory, "error", err)
		}
		m.forget(directory, files.LatestPointer) // it may have counted as newer than the recorded one
	}
}

// removeAbandonedUploads deletes the checkpoints of an ended job whose upload has stopped before their manifest, on every node.
func (svc *Service) removeAbandonedUploads(ctx context.Context, job, directory string) {
	const patience = 10 * time.Second // a worker may still finish the last checkpoint of a cancelled job
	for _, name := range svc.files.ListStalledCheckpoints(directory, time.Now().Add(-patience)) {
		isManifest := func(f membership.FileState) bool { return files.IsManifest(f.Path) }
		if slices.ContainsFunc(svc.checkpointFiles(job, name), isManifest) { // this node is fetching it
			continue
		}
		svc.ScheduleRemoval(job, []string{files.ManifestOf(name)}) // none of its files may be recorded
		if err := svc.discardCheckpoint(ctx, job, name); err != nil {
			svc.log.Debug("cannot remove an abandoned upload", "job", job, "checkpoint", name, "error", err)
		}
	}
}

// removedKey is the key, in Config.Stable, of the log index up to which
// this node has deleted runs. The log is reapplied at every start, and a user may have restored a
// directory by then.
const removedKey = "RunsRemoved"

// RemoveRuns deletes the directories of jobs that were removed. It tries each once.
func (svc *Service) RemoveRuns(ctx context.Context) (failed error) {
	done, _ := svc.cfg.Stable.GetUint64([]byte(removedKey)) // before the first removal there is no such key
	var due []membership.Removal
	svc.node.ReadState(func(s *membership.State) { due = s.RemovedAfter(done) })
	for _, r := range due {
		err := svc.mirror.withLock(ctx, "", func() error {
			svc.mirror.forgetRun(r.Directory)
			failed = errors.Join(failed, svc.files.RemoveRun(r.Directory))
			return svc.cfg.Stable.SetUint64([]byte(removedKey), r.Index)
		})
		if err != nil {
			return err
		}
	}
	return failed
}

// SkipRemovals makes the removals up to a log index count as done.
func (svc *Service) SkipRemovals(index uint64) error {
	return svc.cfg.Stable.SetUint64([]byte(removedKey), index)
}
