package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"mp/internal/atomicfile"
	"mp/internal/ctxtime"
	"mp/internal/fspath"
	"mp/internal/perm"
	"mp/protocol/mppb"
)

// diskError is a failure of this worker's scratch directory. Another worker would not have it, so
// it never fails a job.
type diskError struct {
	error
	dir   string
	bytes uint64 // that were to be written to dir
}

func (e *diskError) Unwrap() error { return e.error }

// asDiskError returns err as a *diskError if a local file operation caused it, and otherwise unchanged.
func asDiskError(err error, dir string, bytes uint64) error {
	if !isFileError(err) {
		return err
	}
	return &diskError{error: err, dir: dir, bytes: bytes}
}

func isFileError(err error) bool {
	return errors.As(err, new(*fs.PathError)) || errors.As(err, new(*os.LinkError))
}

// Pauses between two tests of a disk that has failed.
const (
	minDiskProbeDelay = time.Second
	maxDiskProbeDelay = 8 * time.Second
)

// reportDiskFault asks the coordinator to set this worker aside if err is a *diskError, and reports
// whether it is. It is safe for concurrent use.
func (e *engine) reportDiskFault(err error) bool {
	fault, ok := errors.AsType[*diskError](err)
	if !ok || e.standalone {
		return false
	}
	cause := fault.error
	if errno, ok := errors.AsType[syscall.Errno](cause); ok { // without the temporary file's name, which changes
		cause = errno
	}
	e.control.updateStatus(func(s *mppb.Status) {
		e.diskFault.Store(fault)
		s.DiskFault = fmt.Sprintf("cannot write to %s: %v", filepath.Dir(fault.dir), cause)
	})
	return true
}

// watchDisk withdraws a reported fault once a write of the same size succeeds. It returns when ctx is done.
func (e *engine) watchDisk(ctx context.Context) {
	for delay := minDiskProbeDelay; ctxtime.Sleep(ctx, delay) == nil; {
		fault := e.diskFault.Load()
		if fault == nil {
			delay = minDiskProbeDelay
			continue
		}
		delay = min(2*delay, maxDiskProbeDelay)
		if probeDisk(ctx, fault.dir, fault.bytes) != nil {
			continue
		}
		e.control.updateStatus(func(s *mppb.Status) {
			if e.diskFault.CompareAndSwap(fault, nil) {
				s.DiskFault = ""
			}
		})
	}
}

// probeDisk writes, syncs and deletes a file of more than size bytes. Free space alone would not
// reveal a quota or a broken disk.
func probeDisk(ctx context.Context, dir string, size uint64) error {
	if err := os.MkdirAll(dir, perm.Dir); err != nil {
		return err
	}
	if free, total, err := fspath.Space(dir); err == nil && total > 0 && free < size {
		return syscall.ENOSPC
	}
	f, err := atomicfile.New(filepath.Join(dir, "probe"), perm.PrivateFile)
	if err != nil {
		return err
	}
	defer f.Cleanup()
	block := make([]byte, 64<<10)
	for written := uint64(0); written <= size; written += uint64(len(block)) {
		if _, err := f.Write(block); err != nil || ctx.Err() != nil {
			return cmp.Or(err, ctx.Err())
		}
	}
	return f.Sync()
}
