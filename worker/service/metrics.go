package service

import (
	"errors"

	"mp/run/metrics"
	"mp/run/metrics/prometheus"
	"mp/worker"
)

// sinkFactory creates the sink for a worker's events in one job. url is that of the NATS server.
type sinkFactory = func(url, job string, worker uint64) (metrics.Sink, error)

// metricsExporter holds the Prometheus metrics of a worker process.
type metricsExporter struct {
	node     *worker.Worker // must be set before the first scrape
	registry *prometheus.Registry
}

func newMetricsExporter(version string) *metricsExporter {
	e := &metricsExporter{}
	// Facts returns the worker's current status.
	e.registry = prometheus.New(version, prometheus.Source{Worker: func() metrics.WorkerStats { return e.node.Facts() }})
	return e
}

// wrapSinks wraps a factory so that its sinks also update the metrics.
func (e *metricsExporter) wrapSinks(next sinkFactory) sinkFactory {
	return func(url, job string, worker uint64) (metrics.Sink, error) {
		exported := e.registry.Sink(job)
		sink, err := next(url, job, worker)
		if err != nil {
			return nil, errors.Join(err, metrics.Tee{exported}.Close())
		}
		return metrics.Tee{exported, sink}, nil
	}
}
