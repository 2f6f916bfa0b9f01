package bench

import (
	"context"
	"errors"
	"fmt"

	"mp/internal/rundir"
	"mp/ops"
	"mp/run/job"
	"mp/run/metrics/tensorboard"
	"mp/run/result"
)

// ErrConvMismatch is returned by Conv, together with the checks, if one of them has failed.
var ErrConvMismatch = errors.New("the custom convolution differs from its references")

// Conv checks the custom convolution and, if it is correct, measures its time and memory.
func Conv(ctx context.Context, h Host, o ConvOptions) (result.Convolution, error) {
	if err := o.validate(); err != nil {
		return result.Convolution{}, err
	}
	if o.Run != "" && !rundir.Is(o.Run) {
		return result.Convolution{}, fmt.Errorf("%w: %s is not a run directory: `mp runs` lists the runs", job.ErrConfig, o.Run)
	}

	checked, err := recordConvCheck(ctx, o, (*ops.Scope).OwnConv2d)
	if err != nil || o.CheckOnly {
		return checked, err
	}

	measured, err := recordConvCosts(ctx, h, o)
	measured.Checks = checked.Checks
	return measured, err
}

// recordConvCheck stores the check apart from the costs, so that checking other shapes supersedes neither.
func recordConvCheck(ctx context.Context, o ConvOptions, conv convFunc) (result.Convolution, error) {
	c := result.Convolution{Rows: []result.BenchRow{}, Setup: o.Precision + ", " + o.Layout}
	shapes, err := o.Shapes.expand()
	if err != nil {
		return c, err
	}
	if c.Checks, err = checkConv(ctx, o, shapes, conv); err != nil {
		return c, err
	}

	if err := storeConv(o.Run, c, result.Identify("convolution check", c.Setup, shapes)); err != nil {
		return c, err
	}
	if failed := c.CountFailed(); failed > 0 {
		return c, fmt.Errorf("%w for %d of %d shapes", ErrConvMismatch, failed, len(shapes))
	}
	return c, nil
}

func recordConvCosts(ctx context.Context, h Host, o ConvOptions) (result.Convolution, error) {
	c := result.Convolution{Setup: fmt.Sprintf("%s, %s, batch %d, %d threads", o.Precision, o.Layout, o.Batch, o.Threads)}
	rows, err := measureConv(ctx, h, o)
	if err != nil {
		return c, err
	}

	for _, row := range rows {
		c.Rows = append(c.Rows, result.BenchRow(row))
	}
	return c, storeConv(o.Run, c, result.Identify("convolution costs", c.Setup))
}

// storeConv adds a result to the run in dir, unless that is empty.
func storeConv(dir string, c result.Convolution, question string) error {
	if dir == "" {
		return nil
	}

	record := result.Record{Question: question, Convolution: &c}
	if err := record.Write(dir); err != nil {
		return fmt.Errorf("store the result in %s: %w", dir, err)
	}
	return tensorboard.ShowResults(dir)
}
