// Package prometheus exports the metrics of a coordinator or a worker to Prometheus. It defines
// their names, labels and units, and only reports the values that it is given. It must not import
// any package of this module except metrics and jobstate. Start reading at Registry; run.go maps
// events to metrics, and collectors.go has the metrics that are read at each scrape.
//
// Names start with mp_ and end with their unit; ratios are from 0 to 1. deploy/grafana has a
// dashboard for them.
package prometheus

import (
	"runtime"

	client "github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"mp/run/metrics"
)

// Registry holds the metrics of one process. It is safe for concurrent use.
type Registry struct {
	*client.Registry
	run runMetrics // the metrics that are set from the events of runs
}

// Source provides the values that are read at each scrape. Exactly one of its functions is set.
type Source struct {
	Cluster func() metrics.ClusterStats // of a coordinator
	Worker  func() metrics.WorkerStats  // of a worker
}

// New returns a Registry for a process that runs the given version of mp.
func New(version string, s Source) *Registry {
	r := &Registry{Registry: client.NewRegistry(), run: newRunMetrics()}

	build := client.NewGaugeVec(
		client.GaugeOpts{Name: "mp_build_info", Help: "Always 1; labelled with the mp and Go versions."}, []string{"version", "go"})
	build.WithLabelValues(version, runtime.Version()).Set(1)
	r.MustRegister(build, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	for _, c := range r.run.all() {
		r.MustRegister(c)
	}

	if s.Cluster != nil {
		r.MustRegister(collector[metrics.ClusterStats]{read: s.Cluster, report: reportCluster})
	}
	if s.Worker != nil {
		r.MustRegister(collector[metrics.WorkerStats]{read: s.Worker, report: reportWorker})
	}
	return r
}
