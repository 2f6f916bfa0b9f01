package eval

import (
	"io"

	"mp/ops"
	"mp/run/metrics"
)

// SilentHost returns a Host that computes on one CPU thread and reports nothing. It cannot open datasets, so it is
// for Predict on image files.
func SilentHost() Host {
	ignore := func(string) {}
	return Host{
		OpenDevice: func() (*ops.Device, error) { return ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1}) },
		Progress: func(title string, total int64) *metrics.Progress {
			return metrics.NewProgress(io.Discard, title, total)
		},
		Note: ignore, Warn: ignore,
	}
}
