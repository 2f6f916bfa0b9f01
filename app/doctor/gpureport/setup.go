package gpureport

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"mp/data/synth"
	"mp/internal/quantity"
	"mp/internal/tempdir"
)

// driverLimit is the time in which the driver must list its GPUs.
const driverLimit = time.Minute

// setUp finds the devices, and creates the directory and the images that the checks share.
func (s *suite) setUp(ctx context.Context) error {
	if err := s.findDevices(ctx); err != nil {
		return err
	}

	dir, err := tempdir.New("doctor")
	if err != nil {
		return fmt.Errorf("create a temporary directory: %w", err)
	}
	if s.root, err = filepath.Abs(dir); err != nil {
		return err
	}
	if err := generateImages(ctx, s.imagesDir(), s.workload.images, 2*classes); err != nil {
		return err
	}
	// Concurrent checks must not each pack them.
	return (&session{suite: s}).runMP(ctx, nil, "data", "pack", s.imagesDir())
}

// classes is the number of classes of every dataset, and the least that AutoAttack accepts.
const classes = 4

func generateImages(ctx context.Context, dir string, train, val int) error {
	return synth.Generate(ctx, synth.Config{Dir: dir, Classes: classes, Train: train, Val: val, Seed: 1})
}

// findDevices calls Options.FindDevices. A call of the driver cannot be interrupted, so one that hangs is abandoned.
func (s *suite) findDevices(ctx context.Context) error {
	type search struct {
		devices Devices
		err     error
	}
	done := make(chan search, 1)
	go func() {
		devices, err := s.FindDevices()
		done <- search{devices: devices, err: err}
	}()

	select {
	case found := <-done:
		s.devices = found.devices
		return found.err
	case <-time.After(driverLimit):
		return fmt.Errorf("NVIDIA's driver did not list its GPUs within %s", quantity.FormatDuration(driverLimit))
	case <-ctx.Done():
		return ctx.Err()
	}
}
