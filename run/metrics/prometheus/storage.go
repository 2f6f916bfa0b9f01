package prometheus

import (
	client "github.com/prometheus/client_golang/prometheus"

	"mp/run/metrics"
)

// diskMetrics describes the disk space of a coordinator or a worker.
type diskMetrics struct{ free, size constMetric }

func newDiskMetrics() diskMetrics {
	return diskMetrics{
		free: newConstMetric(client.GaugeValue, "mp_disk_free_bytes", "Space available for a directory: runs, data-dir, scratch or cache.", "directory"),
		size: newConstMetric(client.GaugeValue, "mp_disk_size_bytes", "Size of a directory's file system.", "directory"),
	}
}

func (t diskMetrics) collect(to chan<- client.Metric, disks []metrics.DiskStats) {
	for _, d := range disks {
		to <- t.free.withValue(float64(d.Free), d.Directory)
		to <- t.size.withValue(float64(d.Size), d.Directory)
	}
}
