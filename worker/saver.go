package worker

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"mp/internal/diskfull"
	"mp/internal/rundir"
	"mp/internal/transfer"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/worker/train"
)

// writtenCheckpoint is a checkpoint on the local disk that has not been published yet.
type writtenCheckpoint struct {
	view *mppb.View
	name string // within the run
	path string // its directory; has a suffix if the name already existed on this disk
	best bool   // publish it as the best checkpoint instead of the latest

	pacer *uploadPacer
}

// saver writes checkpoints and publishes them (stores them durably and updates the pointer) in the
// background, one at a time, while training continues. It is safe for concurrent use.
type saver struct {
	store    checkpointStore             // the run directory, or the coordinators in a cluster
	onError  func(job string, err error) // called when a checkpoint fails; later ones are still attempted
	progress chan struct{}               // signals progress to flush
	pacer    *uploadPacer
	cost     atomic.Int64 // nanoseconds spent writing the last resumable checkpoint

	unsavedBest *saveRequest // the best checkpoint, if saving it has failed; owned by run

	mu      sync.Mutex
	queue   []saveRequest
	busy    bool
	waiters int           // calls of flush
	lastErr error         // of the last finished request
	idle    chan struct{} // closed while no request is queued or running
	running sync.WaitGroup
}

// saveRequest is a checkpoint to be saved.
type saveRequest struct {
	view  *mppb.View
	name  string
	state *checkpoint.State
	best  bool
	// isKept marks the end of an epoch whose checkpoint the finished run must have. Training waits for it.
	isKept bool
}

// size returns the bytes of the checkpoint's tensors.
func (r saveRequest) size() (bytes uint64) {
	for _, t := range slices.Concat(r.state.Model, r.state.Optimizer) {
		bytes += uint64(len(t.Data))
	}
	return bytes
}

func newSaver(store checkpointStore, onError func(string, error)) *saver {
	s := &saver{store: store, onError: onError, progress: make(chan struct{}, 1), pacer: newUploadPacer(), idle: make(chan struct{})}
	close(s.idle)
	return s
}

// enqueue adds a request to the queue. It replaces a queued request of the same job and kind, latest or best,
// unless that is kept.
func (s *saver) enqueue(ctx context.Context, req saveRequest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queue = slices.DeleteFunc(s.queue, func(old saveRequest) bool {
		isSameKind := old.best == req.best && jobKey(old.view) == jobKey(req.view)
		return isSameKind && !old.isKept
	})
	if req.best { // A queued checkpoint may name the best one that req has replaced.
		s.queue = slices.Insert(s.queue, 0, req)
	} else {
		s.queue = append(s.queue, req)
	}
	if s.busy {
		s.releaseIfUrgent()
		return
	}
	s.busy = true
	s.idle = make(chan struct{})
	s.running.Go(func() { s.run(ctx) })
}

// releaseIfUrgent stops pacing if the job waits for the saver. The caller holds mu.
func (s *saver) releaseIfUrgent() {
	if s.waiters > 0 {
		s.pacer.release()
	}
}

func (s *saver) addWaiters(delta int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.waiters += delta
	s.releaseIfUrgent()
}

// run processes requests until the queue is empty or ctx is canceled.
func (s *saver) run(ctx context.Context) {
	for {
		s.mu.Lock()
		if len(s.queue) == 0 || ctx.Err() != nil {
			s.busy = false
			close(s.idle)
			s.mu.Unlock()
			return
		}
		next := s.queue[0]
		s.queue = s.queue[1:]
		s.pacer.startCheckpoint()
		s.releaseIfUrgent()
		s.mu.Unlock()
		err := s.saveInOrder(ctx, next)
		s.mu.Lock()
		s.lastErr = err
		s.mu.Unlock()
		if err != nil && ctx.Err() == nil {
			s.onError(next.view.Job, err)
		}
	}
}

// saveInOrder saves req, but never a resumable checkpoint before its job's best one. A worker that
// resumed from it would have the best result without its weights.
func (s *saver) saveInOrder(ctx context.Context, req saveRequest) error {
	if best := s.unsavedBest; best != nil && !req.best && jobKey(best.view) == jobKey(req.view) {
		if err := s.save(ctx, *best); err != nil {
			return err
		}
		s.unsavedBest = nil
	}
	err := s.save(ctx, req)
	switch {
	case req.best && err != nil:
		s.unsavedBest = &req
	case req.best:
		s.unsavedBest = nil
	}
	return err
}

// save writes and publishes one checkpoint.
func (s *saver) save(ctx context.Context, req saveRequest) (err error) {
	defer func() { err = asDiskError(err, filepath.Dir(s.store.writeDir(req.view)), req.size()) }()
	ctx = transfer.WithProgress(ctx, func() {
		select {
		case s.progress <- struct{}{}:
		default:
		}
	})
	start := time.Now()
	stop := transfer.KeepAlive(ctx)
	state := *req.state
	state.Meta.JobUID = req.view.JobUid
	path, err := checkpoint.Write(s.store.writeDir(req.view), req.name, &state)
	stop()
	if err != nil {
		return err
	}
	if !req.best {
		s.cost.Store(int64(time.Since(start)))
	}
	return s.store.publish(ctx, writtenCheckpoint{view: req.view, name: req.name, path: path, best: req.best, pacer: s.pacer})
}

// flush blocks until the saver is idle or ctx is canceled, and returns the last request's error. It
// reports progress to ctx.
func (s *saver) flush(ctx context.Context) error {
	s.addWaiters(1)
	defer s.addWaiters(-1)
	s.mu.Lock()
	idle := s.idle
	s.mu.Unlock()
	for waiting := true; waiting; {
		select {
		case <-idle:
			waiting = false
		case <-s.progress:
			transfer.ReportProgress(ctx)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lastErr != nil {
		return fmt.Errorf("save: %w", s.lastErr)
	}
	if len(s.queue) > 0 {
		return errors.New("save: stopped before everything was saved")
	}
	return nil
}

// lastError returns the error of the last finished request.
func (s *saver) lastError() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lastErr
}

// isDiskFull reports whether the last checkpoint failed for lack of space.
func (s *saver) isDiskFull() bool {
	return diskfull.Is(s.lastError())
}

// isIdle reports whether no checkpoint is being saved.
func (s *saver) isIdle() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.busy
}

// newSpool returns a spool for weights of 128 MiB or more. Smaller copies use too little memory to
// justify the disk traffic.
func newSpool(dir string) checkpoint.Spool { return checkpoint.Spool{Dir: dir, Min: 128 << 20} }

// wait blocks until the background goroutine has exited. Cancel its context first.
func (s *saver) wait() { s.running.Wait() }

// checkpointName returns the name of the checkpoint at pos. Each state of a job has a unique name, so checkpoints with the
// same name are identical, whichever worker saved them.
func checkpointName(s job.Spec, pos train.Position, validationDue bool) string {
	switch {
	case pos.Replay > 0:
		return fmt.Sprintf("update-%08d-%d", pos.Step, pos.Replay) + seriesSuffix(s)
	case validationDue:
		return fmt.Sprintf("update-%08d-unvalidated", pos.Step) + seriesSuffix(s)
	}
	return FormatCheckpointName(s, pos.Step)
}

// FormatCheckpointName returns the name of the checkpoint after a step, and after its validation if it ends an epoch.
func FormatCheckpointName(s job.Spec, step int) string {
	return fmt.Sprintf("update-%08d", step) + seriesSuffix(s)
}

// bestName returns the name of the best checkpoint whose weights are from the given step.
func bestName(s job.Spec, step int) string { return fmt.Sprintf("best-%08d", step) + seriesSuffix(s) }

// seriesSuffix keeps names unique in a run that repeats step numbers after a change of options.
func seriesSuffix(s job.Spec) string {
	if s.Series == 0 {
		return ""
	}
	return fmt.Sprintf("-series%d", s.Series)
}

// localStore is the checkpointStore of a standalone worker: the run directory itself.
type localStore struct {
	directory string
	keepCount int // number of recent checkpoints to keep, in addition to the best
}

func (s localStore) writeDir(*mppb.View) string {
	return filepath.Join(s.directory, rundir.CheckpointsFolder)
}

// publish updates the pointer, and deletes old checkpoints beyond keepCount.
func (s localStore) publish(_ context.Context, c writtenCheckpoint) error {
	dir := filepath.Dir(c.path)
	setPointer := checkpoint.SetLatest
	if c.best {
		setPointer = checkpoint.SetBest
	}
	if err := setPointer(dir, filepath.Base(c.path)); err != nil {
		return err
	}
	_, err := checkpoint.Prune(dir, s.keepCount)
	return err
}

func (s localStore) fetchInput(_ context.Context, _ *mppb.View, name string) (string, error) {
	return name, nil
}

func (s localStore) fetch(_ context.Context, v *mppb.View, name string) (string, error) {
	path := filepath.Join(s.writeDir(v), name)
	if _, err := os.Stat(path); err != nil {
		return "", fmt.Errorf("fetch checkpoint: %w", err)
	}
	return path, nil
}
