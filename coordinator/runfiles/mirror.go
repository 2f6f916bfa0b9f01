package runfiles

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/internal/ctxtime"
	"mp/internal/fspath"
)

// mirror reconciles this node's disk with the replicated state. A run file is recorded when the state has its size,
// checksum and replicas. The mirror fetches missing recorded files from peers (other coordinators), and deletes
// pruned checkpoints and the runs of removed jobs. A pruned checkpoint is an old one that the state no longer
// lists.
type mirror struct {
	svc *Service

	// Semaphores of capacity 1 that serialize fetches. Packs have their own, so that a large pack
	// delays no checkpoint.
	runsSem, packsSem chan struct{}

	wake chan struct{} // signalled when a run file may need a repair

	mu       sync.Mutex
	replicas map[string]replica      // by files.Key
	failures map[string]fetchFailure // by files.Key
	pruned   []prunedFile            // queued for deletion
}

type prunedFile struct{ job, path string }

// reconcileInterval is the minimum time between comparisons of the recorded files with the disk.
const reconcileInterval = 100 * time.Millisecond

func newMirror(svc *Service) *mirror {
	return &mirror{
		svc: svc, runsSem: make(chan struct{}, 1), packsSem: make(chan struct{}, 1), wake: make(chan struct{}, 1),
		replicas: map[string]replica{}, failures: map[string]fetchFailure{},
	}
}

// semaphoreFor returns the semaphore that guards a file: one for packs, one for all others.
func (m *mirror) semaphoreFor(path string) chan struct{} {
	if files.IsDataset(path) {
		return m.packsSem
	}
	return m.runsSem
}

// shouldReplicate reports whether every node should have a recorded file. The packs of a job that has ended may be evicted.
func shouldReplicate(j *membership.Job, f membership.FileState) bool {
	return !files.IsDataset(f.Path) || !j.State.Ended()
}

// withLock runs change, which replaces a local file and records it, while no fetch of that
// kind of file is running.
func (m *mirror) withLock(ctx context.Context, path string, change func() error) error {
	select {
	case m.semaphoreFor(path) <- struct{}{}:
		defer func() { <-m.semaphoreFor(path) }()
		return change()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// missingFile is a recorded file that a node may lack.
type missingFile struct {
	job, directory string
	file           membership.FileState
}

// run reconciles the disk until ctx is done.
func (m *mirror) run(ctx context.Context) {
	var background sync.WaitGroup
	background.Go(func() { m.scrub(ctx) })
	background.Go(func() { m.reconcile(ctx, m.packsSem, nil, func() {}) })
	m.reconcile(ctx, m.runsSem, m.wake, func() {
		_ = m.withLock(ctx, "", func() error { m.removePrunedLocked(); return nil }) // it fails only at shutdown
		if err := m.svc.RemoveRuns(ctx); err != nil && ctx.Err() == nil {
			m.svc.log.Warn("the run directory of a removed job was not deleted", "error", err)
		}
	})
	background.Wait()
}

// reconcile calls clean and fetches the missing files guarded by sem whenever the state changes or wake
// is signalled, and every retryInterval, until ctx is done.
func (m *mirror) reconcile(ctx context.Context, sem chan struct{}, wake <-chan struct{}, clean func()) {
	for ; ctx.Err() == nil; ctxtime.Sleep(ctx, reconcileInterval) {
		changed := m.svc.node.NextChange()
		clean()
		for _, w := range m.missingFiles(sem) {
			if ctx.Err() == nil {
				m.replicate(ctx, w)
			}
		}
		select {
		case <-changed:
		case <-wake:
		case <-time.After(retryInterval):
		case <-ctx.Done():
		}
	}
}

// replicate makes one attempt to get a missing file.
func (m *mirror) replicate(ctx context.Context, w missingFile) {
	// mp train handles a renamed run itself, and a repair would recreate it under its old name.
	if m.svc.cfg.Embedded && !fspath.Exists(filepath.Join(m.svc.cfg.RunsDir, w.directory)) {
		return
	}
	isLeader := m.svc.node.Status().IsLeader // first, because the leader has more sources
	err := m.ensureLocal(ctx, w.job, w.directory, w.file)
	if err == nil || ctx.Err() != nil {
		return
	}
	failures := m.scheduleRetry(w)
	if lost, ok := errors.AsType[*lostError](err); ok && isLeader {
		m.svc.handleLoss(ctx, w, lost)
	} else if failures == 2 { // the first one is often that of a file that was just pruned
		m.svc.log.Warn("cannot replicate a run file from another coordinator; retrying", "job", w.job, "path", w.file.Path, "error", err)
	}
}

// scrub looks for replicas that were deleted or changed, until ctx is done. It reads only metadata, for
// about 1 % of the time at most.
func (m *mirror) scrub(ctx context.Context) {
	for ctx.Err() == nil {
		start := time.Now()
		for _, w := range m.listRecorded() {
			r := m.replicaOf(w.directory, w.file)
			if !r.intact {
				continue
			}
			// A pack's metadata does not show a change, but workers notice it.
			isSuspect := time.Since(r.hashed) > m.svc.cfg.Timeouts.StuckAfter+hashPause(w.file.Size) && m.svc.isPackPossiblyCorrupt(w.file.Path)
			if isSuspect || !m.has(w.directory, w.file) {
				m.forget(w.directory, w.file.Path)
			}
		}
		ctxtime.Sleep(ctx, max(2*retryInterval, min(100*time.Since(start), m.svc.cfg.Timeouts.Window)))
	}
}

// hashPause returns how long a slow disk needs to read a file, as the minimum pause between two hashes of it.
func hashPause(size uint64) time.Duration {
	return time.Duration(size/syncBytesPerSecond) * time.Second
}

// listRecorded lists the files that this node should have, without those of archived jobs, and of
// jobs whose directory a later job or mp train has continued.
func (m *mirror) listRecorded() (all []missingFile) {
	m.svc.node.ReadState(func(s *membership.State) {
		const usualFiles = 4 // of a queued job
		all = make([]missingFile, 0, usualFiles*len(s.Jobs))
		continued := make(map[string]bool, len(s.Jobs))
		for _, j := range slices.Backward(s.Jobs) {
			mayBeContinued := continued[j.Directory] || m.svc.cfg.Embedded
			if j.State.Ended() && mayBeContinued {
				continue
			}
			continued[j.Directory] = true
			for _, f := range j.Files {
				if shouldReplicate(j, f) {
					all = append(all, missingFile{job: j.ID, directory: j.Directory, file: f})
				}
			}
		}
	})
	return all
}

// missingFiles lists the files to fetch under sem, except for those whose retry is not due yet. Checkpoint
// manifests follow the other files, and pointers come last, after the checkpoints that they refer
// to.
func (m *mirror) missingFiles(sem chan struct{}) []missingFile {
	missing := slices.DeleteFunc(m.listRecorded(), func(w missingFile) bool {
		return m.semaphoreFor(w.file.Path) != sem || m.replicaOf(w.directory, w.file).intact || time.Now().Before(m.failureOf(w).retryAt)
	})
	slices.SortStableFunc(missing, func(a, b missingFile) int { return CompareUploadOrder(a.file.Path, b.file.Path) })
	return missing
}
