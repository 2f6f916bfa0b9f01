package grid

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"mp/internal/plain"
	"mp/run/checkpoint"
	"mp/run/metrics/mlflow"
)

// This file delivers finished local runs to --checkpoints and MLflow. Their coordinators have exited by the time
// that they get the grid's plan and the results of attacks.

// concurrentDeliveries is the number of runs that are compared with a destination at once.
const concurrentDeliveries = 8

// deliver sends what --checkpoints and MLflow lack of the runs in dirs. A failure of MLflow is only a warning.
func (c LocalConfig) deliver(ctx context.Context, dirs []string, warnings io.Writer) error {
	warnings = newSerialWriter(warnings)
	var tracking sync.WaitGroup
	defer tracking.Wait()
	if c.Services.Track.URL != "" {
		tracking.Go(func() { c.exportRuns(ctx, dirs, warnings) })
	}
	if c.Copies == nil {
		return nil
	}
	return c.copyRuns(ctx, dirs, warnings)
}

func (c LocalConfig) exportRuns(ctx context.Context, dirs []string, warnings io.Writer) {
	t := c.Services.Track
	refusals, outage := sendRuns(ctx, dirs, []error{mlflow.ErrRefused}, func(ctx context.Context, dir string) error {
		return mlflow.SyncStored(ctx, mlflow.Config{URL: t.URL, Experiment: t.Experiment, Auth: t.Auth, Connection: t.Connection, Dir: dir})
	})
	warnOfFirst(warnings, "MLflow lacks the latest metrics or results until you repeat this command", append(refusals, outage))
}

func (c LocalConfig) copyRuns(ctx context.Context, dirs []string, warnings io.Writer) error {
	ofOneRun := []error{checkpoint.ErrOtherRun, checkpoint.ErrNewerState, checkpoint.ErrInUse, checkpoint.ErrFormat}
	refusals, outage := sendRuns(ctx, dirs, ofOneRun, func(ctx context.Context, dir string) error {
		return copyFinishedRun(ctx, c.Copies, dir)
	})
	if ctx.Err() != nil && len(dirs) > 0 {
		fmt.Fprintln(warnings, "warning: --checkpoints may lack the latest results until you repeat this command")
	}
	warnOfFirst(warnings, "the latest files were not copied to --checkpoints", refusals)
	if outage != nil { // Not wrapped: the local runs are complete, so this must not count as bad input.
		return fmt.Errorf("the latest files were not copied to --checkpoints: %v", outage)
	}
	return nil
}

// sendRuns calls send for each run. Errors that match one of tolerated are returned as refusals. Any other ends all
// calls, so that an outage costs one timeout. Cancellation of ctx is no error.
func sendRuns(ctx context.Context, dirs []string, tolerated []error, send func(context.Context, string) error) (refusals []error, outage error) {
	refusals = make([]error, len(dirs))
	group, sending := errgroup.WithContext(ctx)
	group.SetLimit(concurrentDeliveries)
	for i, dir := range dirs {
		group.Go(func() error {
			if sending.Err() != nil {
				return nil
			}
			err := send(sending, dir)
			if err == nil || sending.Err() != nil {
				return nil
			}

			err = fmt.Errorf("%s: %w", dir, err)
			if slices.ContainsFunc(tolerated, func(target error) bool { return errors.Is(err, target) }) {
				refusals[i] = err
				return nil
			}
			return err
		})
	}
	outage = group.Wait()
	return refusals, outage
}

// warnOfFirst prints the first error that is not nil, and the number of the others.
func warnOfFirst(out io.Writer, problem string, errs []error) {
	errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	if len(errs) == 0 {
		return
	}
	text := fmt.Sprintf("warning: %s: %v", problem, errs[0])
	if len(errs) > 1 {
		text += fmt.Sprintf(" (and %d more)", len(errs)-1)
	}
	fmt.Fprintln(out, plain.Escape(text))
}
