package checkpoint

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"mp/internal/atomicfile"
	"mp/internal/badinput"
	"mp/internal/fspath"
	"mp/internal/perm"
	"mp/internal/rundir"
)

// This file guards run directories. Before a run is written, it checks that the directory belongs to the same run,
// has no other writer, and does not hold a newer state.

// Errors returned when a run directory must not be written. The directory is unchanged.
var (
	ErrOtherRun   = badinput.New("belongs to another run")
	ErrInUse      = badinput.New("is in use by mp train, a coordinator or another command")
	ErrNewerState = badinput.New("has newer checkpoints")
)

// CheckOwner returns nil if a cluster's job may write to dir: dir is missing, or its owner (the job
// named in its RunFile) is unset, that job, or one that it continues.
func CheckOwner(dir string, job RunInfo) error {
	stored, err := ReadRunInfo(dir)
	switch {
	case err != nil:
		return err
	case fspath.Exists(filepath.Join(dir, rundir.ClusterFolder)): // also detects directories of versions that record no owner
		return fmt.Errorf("%s %w, which mp train started or continued there", dir, ErrOtherRun)
	case !job.canOverwrite(stored):
		return fmt.Errorf("%s %w (%s with the unique ID %s)", dir, ErrOtherRun, stored.Job, stored.UID)
	}
	return nil
}

// SetOwner records the job that a run directory belongs to, and creates the directory if needed.
func SetOwner(dir string, job RunInfo) error {
	text, err := job.encode()
	if err != nil {
		return err
	}
	path := filepath.Join(dir, rundir.RunFile)
	if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, text) {
		return nil
	}

	if err := os.MkdirAll(dir, perm.Dir); err != nil {
		return fmt.Errorf("create the run directory: %w", err)
	}
	writeErr := atomicfile.Write(path, text, perm.File)
	syncErr := atomicfile.SyncDir(filepath.Dir(dir))
	return errors.Join(writeErr, syncErr)
}

// Progress holds the update numbers of a run's latest and best checkpoints. Zero means that there
// is none.
type Progress struct {
	Latest, Best int
}

// Add records a latest or best checkpoint at the given update.
func (p *Progress) Add(update int, best bool) {
	if best {
		p.Best = max(p.Best, update)
	} else {
		p.Latest = max(p.Latest, update)
	}
}

// AheadOf reports whether replacing p by q would lose training.
func (p Progress) AheadOf(q Progress) bool {
	if p.Latest != q.Latest {
		return p.Latest > q.Latest
	}
	return p.Best > q.Best
}

// ReadProgress returns the progress of the run in dir. A checkpoint with an unreadable manifest
// counts as absent.
func ReadProgress(dir string) Progress {
	updateOf := func(pointer string) int {
		_, m, err := readTarget(filepath.Join(dir, rundir.CheckpointsFolder), pointer)
		if err != nil {
			return 0
		}
		return m.Meta.Step // counts updates
	}
	return Progress{Latest: updateOf(LatestFile), Best: updateOf(BestFile)}
}

// Claim prepares dir for a copy of a cluster's job that has reached progress. It creates dir if needed
// and records job as its owner. It returns the locked directory, which the caller closes after
// writing. Errors match ErrRunVersion, ErrOtherRun, ErrInUse or ErrNewerState if the directory must
// not be written.
func Claim(dir string, job RunInfo, progress Progress) (_ *os.File, err error) {
	if err := os.MkdirAll(dir, perm.Dir); err != nil {
		return nil, err
	}
	lock, err := Lock(dir)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			lock.Close()
		}
	}()

	if err := CheckOwner(dir, job); err != nil {
		return nil, err
	}
	if stored := ReadProgress(dir); stored.AheadOf(progress) {
		return nil, fmt.Errorf("%s %w (update %d, compared with %d)", dir, ErrNewerState, stored.Latest, progress.Latest)
	}
	return lock, SetOwner(dir, job)
}

// lockWait is how long Lock waits for a process that is about to release the lock: IsLocked, or a
// coordinator whose job has just ended.
const lockWait = time.Second

// Lock takes an exclusive lock on a run directory, until the returned file is closed. It has no
// effect on file systems that do not support locks.
func Lock(dir string) (*os.File, error) { return flockDir(dir, syscall.LOCK_EX, lockWait) }

// LockShared takes a shared lock, for coordinators that use the same --runs directory. It does not
// wait.
func LockShared(dir string) (*os.File, error) { return flockDir(dir, syscall.LOCK_SH, 0) }

// IsLocked reports whether a process is writing to a run directory.
func IsLocked(dir string) bool {
	f, err := flockDir(dir, syscall.LOCK_EX, 0)
	if err == nil {
		f.Close()
	}
	return errors.Is(err, ErrInUse)
}

// flockDir opens and locks dir, retrying for up to wait. It fails with ErrInUse if the lock stays
// taken, and with ErrRunVersion if this version cannot read the run.
func flockDir(dir string, mode int, wait time.Duration) (*os.File, error) {
	f, err := os.Open(dir)
	if err != nil {
		return nil, fmt.Errorf("open the run directory: %w", err)
	}

	const retryEvery = 20 * time.Millisecond
	for ; syscall.Flock(int(f.Fd()), mode|syscall.LOCK_NB) == syscall.EWOULDBLOCK; wait -= retryEvery {
		if wait <= 0 {
			f.Close()
			return nil, fmt.Errorf("%s %w", dir, ErrInUse)
		}
		time.Sleep(retryEvery)
	}

	if err := CheckRunVersion(dir); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}
