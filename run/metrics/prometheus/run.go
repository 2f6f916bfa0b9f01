package prometheus

import (
	"fmt"
	"time"

	client "github.com/prometheus/client_golang/prometheus"

	"mp/run/metrics"
)

// runMetrics are the metrics that are set from run events. All have the label "run", which holds
// the job's name, because Prometheus reserves the label "job".
type runMetrics struct {
	steps                                       *client.CounterVec
	stepSeconds, detectSeconds, recoverSeconds  *client.HistogramVec
	stepGauges                                  []*client.GaugeVec // parallel to metrics.StepMetrics; nil for those without a gauge
	accuracy, loss                              *client.GaugeVec   // also labelled by split; accuracy also by top
	goodput, faults, members, view              *client.GaugeVec
	workerThroughput, workerMemory, skew, shard *client.GaugeVec // also labelled by worker
	stepParts                                   *client.GaugeVec // also labelled by worker and part, a component of the step time
	reduce, reduceOverlap                       *client.GaugeVec // also labelled by worker
	gpuBusy, gpuMemUsed, gpuMemTotal            *client.GaugeVec // also labelled by worker
	validationSeconds, epochSeconds, best       *client.GaugeVec
}

func newRunMetrics() runMetrics {
	run := []string{"run"}
	gauge := func(name, help string, labels ...string) *client.GaugeVec {
		return client.NewGaugeVec(client.GaugeOpts{Name: name, Help: help}, append(run[:1:1], labels...))
	}
	histogram := func(name, help string, firstBucket float64) *client.HistogramVec {
		return client.NewHistogramVec(client.HistogramOpts{Name: name, Help: help, Buckets: client.ExponentialBuckets(firstBucket, 2, 14)}, run)
	}

	var stepGauges []*client.GaugeVec
	for _, n := range metrics.StepMetrics() {
		var g *client.GaugeVec
		if n.Gauge != "" {
			g = gauge(n.Gauge, n.Help)
		}
		stepGauges = append(stepGauges, g)
	}

	return runMetrics{
		steps: client.NewCounterVec(
			client.CounterOpts{Name: "mp_steps_total", Help: "Updates committed and reported since this process started."}, run),
		stepSeconds:    histogram("mp_step_seconds", "Seconds per update, averaged between two reports.", .01),
		detectSeconds:  histogram("mp_detect_seconds", "Seconds from a lost worker's last heartbeat to the detection of the fault.", .001),
		recoverSeconds: histogram("mp_recover_seconds", "Seconds from the detection of a fault to the next committed update.", .01),

		stepGauges: stepGauges,

		accuracy: gauge("mp_accuracy_ratio",
			"Accuracy in the last epoch, from 0 to 1: split is train, val, or robust for adversarial images; top is 1 or 5.", "split", "top"),
		loss:              gauge("mp_loss", "Mean loss of the last epoch, by split as in mp_accuracy_ratio.", "split"),
		epochSeconds:      gauge("mp_epoch_seconds", "Training time of the last epoch, in seconds."),
		validationSeconds: gauge("mp_validation_seconds", "Duration of the last validation, in seconds."),
		best:              gauge("mp_best_top1_ratio", "Validation accuracy of the best epoch so far, from 0 to 1."),

		goodput: gauge("mp_goodput_ratio",
			"Time that the committed updates would take without faults, as a fraction of the elapsed time, excluding validation."),
		faults:  gauge("mp_faults", "View changes caused by a fault, as seen by this process."),
		members: gauge("mp_view_workers", "Workers in the current view."),
		view:    gauge("mp_view", "Number of the current view."),

		workerThroughput: gauge("mp_worker_images_per_second", "Training throughput of one worker, in images per second.", "worker"),
		workerMemory:     gauge("mp_worker_memory_bytes", "Memory of one worker: resident on a CPU, allocated on a GPU.", "worker"),
		skew:             gauge("mp_worker_arrival_skew_seconds", "Seconds per step that other workers waited for this worker, recent mean.", "worker"),
		shard:            gauge("mp_worker_shard_seconds", "Seconds to compute one shard, recent mean.", "worker"),
		stepParts: gauge("mp_worker_step_part_seconds",
			"Seconds per step by part, recent mean: data, compute, communication and stragglers add up to the step.", "worker", "part"),
		reduce:        gauge("mp_worker_reduce_seconds", "Seconds per step spent in the all-reduce, recent mean.", "worker"),
		reduceOverlap: gauge("mp_worker_reduce_hidden_ratio", "Fraction of the all-reduce time that overlapped with computation.", "worker"),
		gpuBusy:       gauge("mp_worker_gpu_busy_ratio", "Utilization of the worker's GPU by all processes, from 0 to 1.", "worker"),
		gpuMemUsed:    gauge("mp_worker_gpu_memory_used_bytes", "Memory used on the worker's GPU by all processes.", "worker"),
		gpuMemTotal:   gauge("mp_worker_gpu_memory_total_bytes", "Total memory of the worker's GPU.", "worker"),
	}
}

// metricVec is a metric with labels.
type metricVec interface {
	client.Collector
	DeletePartialMatch(client.Labels) int
}

func (n runMetrics) perWorker() []metricVec {
	return []metricVec{
		n.workerThroughput, n.workerMemory, n.skew, n.shard, n.stepParts, n.reduce, n.reduceOverlap,
		n.gpuBusy, n.gpuMemUsed, n.gpuMemTotal,
	}
}

func (n runMetrics) all() []metricVec {
	all := append([]metricVec{
		n.steps, n.stepSeconds, n.detectSeconds, n.recoverSeconds,
		n.accuracy, n.loss, n.epochSeconds, n.validationSeconds, n.best, n.goodput, n.faults, n.members, n.view,
	}, n.perWorker()...)
	for _, g := range n.stepGauges {
		if g != nil {
			all = append(all, g)
		}
	}
	return all
}

// runSink is the metrics.Sink of one run.
type runSink struct {
	gauges         runMetrics
	job            string
	goodput        metrics.GoodputTracker
	last           metrics.Step // the last reported step, or the position at which the run started or resumed
	hasLast        bool         // last is valid
	lastTime       time.Time    // when last was reported
	faults         int
	isUnsupervised bool
}

// Sink returns a sink that exports the events of a run. Closing it removes the run's metrics.
func (r *Registry) Sink(job string) metrics.Sink {
	r.run.faults.WithLabelValues(job).Set(0)
	r.run.steps.WithLabelValues(job).Add(0)
	return &runSink{gauges: r.run, job: job}
}

// Close removes the run's metrics.
func (r *runSink) Close() error {
	for _, v := range r.gauges.all() {
		v.DeletePartialMatch(client.Labels{"run": r.job})
	}
	return nil
}

// Emit updates the metrics from e.
func (r *runSink) Emit(e metrics.Event) {
	r.goodput.Add(e)
	set := func(v *client.GaugeVec, value float64, labels ...string) {
		if r.isUnsupervised && (v == r.gauges.accuracy || v == r.gauges.best) {
			return
		}
		v.WithLabelValues(append([]string{r.job}, labels...)...).Set(value)
	}

	if g := r.goodput.Report(); g.StepSeconds > 0 { // zero until the step time has been measured
		set(r.gauges.goodput, g.Fraction)
	}
	switch {
	case e.Start != nil:
		r.isUnsupervised = e.Start.IsUnsupervised()
		r.last = metrics.Step{Update: e.Start.Update}
		r.hasLast = true
	case e.Step != nil:
		r.recordStep(e.Time, *e.Step, set)
	case e.Epoch != nil:
		set(r.gauges.accuracy, e.Epoch.Top1/100, "train", "1")
		set(r.gauges.accuracy, e.Epoch.Top5/100, "train", "5")
		set(r.gauges.loss, float64(e.Epoch.Loss), "train")
		set(r.gauges.epochSeconds, e.Epoch.Seconds)
	case e.Validation != nil:
		v := e.Validation
		set(r.gauges.accuracy, v.Top1/100, "val", "1")
		set(r.gauges.accuracy, v.Top5/100, "val", "5")
		set(r.gauges.loss, float64(v.Loss), "val")
		set(r.gauges.validationSeconds, v.Seconds)
		if v.Best {
			set(r.gauges.best, v.Top1/100)
		}
		if v.Robust != nil { // on held-out images under attack
			set(r.gauges.accuracy, v.Robust.Top1/100, "robust", "1")
			set(r.gauges.accuracy, v.Robust.Top5/100, "robust", "5")
			set(r.gauges.loss, float64(v.Robust.Loss), "robust")
		}
	case e.Worker != nil:
		w := e.Worker
		name := w.Name
		if name == "" {
			name = fmt.Sprintf("worker %d", w.Worker)
		}
		set(r.gauges.workerThroughput, w.ImagesPerSecond, name)
		set(r.gauges.workerMemory, float64(w.MemoryBytes), name)
		set(r.gauges.skew, w.ArrivalSkew, name)
		set(r.gauges.shard, w.ShardSeconds, name)
		set(r.gauges.reduce, w.ReduceSeconds, name)
		set(r.gauges.reduceOverlap, w.ReduceHidden, name)
		if t := w.StepTime; t != nil {
			for part, seconds := range t.Parts() {
				set(r.gauges.stepParts, seconds, name, part)
			}
		}
		if g := w.GPU; g != nil {
			set(r.gauges.gpuMemUsed, float64(g.UsedBytes), name)
			set(r.gauges.gpuMemTotal, float64(g.TotalBytes), name)
			if g.Busy != nil {
				set(r.gauges.gpuBusy, *g.Busy, name)
			}
		}
	case e.View != nil:
		r.recordView(*e.View, set)
	}
}

// gaugeSetter sets one of the run's gauges. labels are the label values that follow the run.
type gaugeSetter func(v *client.GaugeVec, value float64, labels ...string)

// recordStep updates the metrics from a step event.
func (r *runSink) recordStep(at time.Time, s metrics.Step, set gaugeSetter) {
	if gained := s.Update - r.last.Update; gained > 0 && r.hasLast {
		r.gauges.steps.WithLabelValues(r.job).Add(float64(gained))
		if s.Epoch == r.last.Epoch { // no validation in between
			r.gauges.stepSeconds.WithLabelValues(r.job).Observe(at.Sub(r.lastTime).Seconds() / float64(gained))
		}
	}
	r.last = s
	r.lastTime = at
	r.hasLast = true
	for i, n := range metrics.StepMetrics() {
		if g := r.gauges.stepGauges[i]; g != nil && n.HasValue(s) {
			set(g, n.Value(s))
		}
	}
}

// recordView updates the metrics from a view event, which reports either a new view or its first committed update.
// A new view removes the per-worker metrics.
func (r *runSink) recordView(v metrics.View, set gaugeSetter) {
	if v.RecoverSeconds > 0 {
		r.gauges.recoverSeconds.WithLabelValues(r.job).Observe(v.RecoverSeconds)
		return
	}
	if v.DetectSeconds > 0 {
		r.gauges.detectSeconds.WithLabelValues(r.job).Observe(v.DetectSeconds)
	}
	if v.Warning { // a fault caused the view change
		r.faults++
		set(r.gauges.faults, float64(r.faults))
	}
	set(r.gauges.view, float64(v.Number))
	for _, vec := range r.gauges.perWorker() { // the remaining workers will report their metrics again
		vec.DeletePartialMatch(client.Labels{"run": r.job})
	}
	if n := len(v.Members); n > 0 {
		set(r.gauges.members, float64(n))
	}
}
