package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"sync"
	"syscall"
	"time"

	"mp/internal/exitcode"
	"mp/internal/process"
)

// ChildExit is the exit code of a child process that has already printed its error.
type ChildExit int

func (c ChildExit) Error() string { return fmt.Sprint("exit status ", int(c)) }

// Supervise runs each child as a process of this executable, restarts it after a failure, and returns once all have exited. A failure takes
// precedence over a drain in the result.
func Supervise(ctx context.Context, children []process.Config, log *slog.Logger) error {
	failures := make([]error, len(children))
	drained := make([]error, len(children))
	var running sync.WaitGroup
	for i, c := range children {
		running.Go(func() {
			err := superviseChild(ctx, c, log)
			if errors.Is(err, exitcode.ErrDrained) || errors.Is(err, ChildExit(exitcode.Drained)) {
				drained[i] = err
			} else {
				failures[i] = err
			}
		})
	}
	running.Wait()
	return cmp.Or(append(failures, drained...)...)
}

// superviseChild runs one child, and restarts it until it exits permanently. It returns a ChildExit
// if the last exit was not a success.
func superviseChild(ctx context.Context, c process.Config, log *slog.Logger) (err error) {
	if c.Program, err = os.Executable(); err != nil {
		return fmt.Errorf("locate the mp executable: %w", err)
	}
	// The child writes a byte to this pipe when it has joined the cluster: see ReportJoin.
	joins, childEnd, err := os.Pipe()
	if err != nil {
		return err
	}
	defer joins.Close()
	defer childEnd.Close()
	c.Files = []*os.File{childEnd}
	s := process.Supervisor{
		Config: c, OnFailure: func(text string, _ []string) { log.Warn(text) },
		Grace: math.MaxInt64, // a checkpoint over a slow link can take long; a second interrupt kills both processes
		Joined: func() bool {
			_ = joins.SetReadDeadline(time.Now().Add(100 * time.Millisecond))
			n, _ := joins.Read(make([]byte, 1))
			return n > 0
		},
	}
	switch last, _, err := s.Run(ctx); {
	case err != nil:
		return err
	case last == nil, ctx.Err() != nil && last.KilledBy == syscall.SIGTERM: // before it installed its signal handler
		return fmt.Errorf("stopped while the worker was starting: %w", exitcode.ErrDrained)
	case last.HardwareFailed: // never 64, which would stop all workers of a Kubernetes job
		return ChildExit(exitcode.Failed)
	case last.KilledBy != 0:
		return ChildExit(128 + last.KilledBy) // as a shell reports it
	case last.Code != exitcode.Done:
		return ChildExit(last.Code)
	}
	return nil
}

// ReportJoin notifies Supervise, from the child, that the worker has joined the cluster.
func ReportJoin() {
	pipe := os.NewFile(3, "supervisor")
	_, _ = pipe.Write([]byte{1}) // fails only if the supervisor is gone, which kills this process too
	pipe.Close()
}
