package prometheus

import (
	"fmt"
	"time"

	client "github.com/prometheus/client_golang/prometheus"

	"mp/metrics"
)

// runNumbers are what the events of runs set. All have the label run, the identity of the job: job would be Prometheus' own.
type runNumbers struct {
	steps                                      *client.CounterVec
	stepSeconds, detectSeconds, recoverSeconds *client.HistogramVec
	ofSteps                                    []*client.GaugeVec // as in metrics.Numbers; nil for those without a name here
	accuracy, evaluated                        *client.GaugeVec   // and split, top
	goodput, faults, members, view             *client.GaugeVec
	ownImages, ownMemory, skew, shard          *client.GaugeVec // and worker
	parts                                      *client.GaugeVec // and worker, part
	reduce, hidden                             *client.GaugeVec // likewise
	busy, taken, whole                         *client.GaugeVec // likewise, of its GPU
	validationSeconds, epochSeconds, best      *client.GaugeVec
}

func newRunNumbers() runNumbers {
	run := []string{"run"}
	gauge := func(name, help string, more ...string) *client.GaugeVec {
		return client.NewGaugeVec(client.GaugeOpts{Name: name, Help: help}, append(run[:1:1], more...))
	}
	times := func(name, help string, from float64) *client.HistogramVec {
		return client.NewHistogramVec(client.HistogramOpts{Name: name, Help: help, Buckets: client.ExponentialBuckets(from, 2, 14)}, run)
	}
	var ofSteps []*client.GaugeVec
	for _, n := range metrics.Numbers() {
		var g *client.GaugeVec
		if n.Gauge != "" {
			g = gauge(n.Gauge, n.Help)
		}
		ofSteps = append(ofSteps, g)
	}
	return runNumbers{
		steps:          client.NewCounterVec(client.CounterOpts{Name: "mp_steps_total", Help: "Updates committed and reported since this process started."}, run),
		stepSeconds:    times("mp_step_seconds", "Seconds per update, averaged between two reports.", .01),
		detectSeconds:  times("mp_detect_seconds", "Seconds from a lost worker's last heartbeat to the detection of the fault.", .001),
		recoverSeconds: times("mp_recover_seconds", "Seconds from the detection of a fault to the next committed update.", .01),

		ofSteps: ofSteps,

		accuracy:          gauge("mp_accuracy_ratio", "Accuracy in the last epoch, from 0 to 1: split is train, val, or robust for adversarial images; top is 1 or 5.", "split", "top"),
		evaluated:         gauge("mp_loss", "Mean loss of the last epoch, by split as in mp_accuracy_ratio.", "split"),
		epochSeconds:      gauge("mp_epoch_seconds", "Training time of the last epoch, in seconds."),
		validationSeconds: gauge("mp_validation_seconds", "Duration of the last validation, in seconds."),
		best:              gauge("mp_best_top1_ratio", "Validation accuracy of the best epoch so far, from 0 to 1."),

		goodput: gauge("mp_goodput_ratio", "Time that the committed updates would take without faults, as a fraction of the elapsed time, excluding validation."),
		faults:  gauge("mp_faults", "View changes caused by a fault, as seen by this process."),
		members: gauge("mp_view_workers", "Workers in the current view."),
		view:    gauge("mp_view", "Number of the current view."),

		ownImages: gauge("mp_worker_images_per_second", "Training throughput of one worker, in images per second.", "worker"),
		ownMemory: gauge("mp_worker_memory_bytes", "Memory of one worker: resident on a CPU, allocated on a GPU.", "worker"),
		skew:      gauge("mp_worker_arrival_skew_seconds", "Seconds per step that other workers waited for this worker, recent mean.", "worker"),
		shard:     gauge("mp_worker_shard_seconds", "Seconds to compute one shard, recent mean.", "worker"),
		parts:     gauge("mp_worker_step_part_seconds", "Seconds per step by part, recent mean: data, compute, communication and stragglers add up to the step.", "worker", "part"),
		reduce:    gauge("mp_worker_reduce_seconds", "Seconds per step spent in the all-reduce, recent mean.", "worker"),
		hidden:    gauge("mp_worker_reduce_hidden_ratio", "Fraction of the all-reduce time that overlapped with computation.", "worker"),
		busy:      gauge("mp_worker_gpu_busy_ratio", "Utilization of the worker's GPU by all processes, from 0 to 1.", "worker"),
		taken:     gauge("mp_worker_gpu_memory_used_bytes", "Memory used on the worker's GPU by all processes.", "worker"),
		whole:     gauge("mp_worker_gpu_memory_total_bytes", "Total memory of the worker's GPU.", "worker"),
	}
}

// vector is a metric with labels.
type vector interface {
	client.Collector
	DeletePartialMatch(client.Labels) int
}

func (n runNumbers) ofWorkers() []vector {
	return []vector{n.ownImages, n.ownMemory, n.skew, n.shard, n.parts, n.reduce, n.hidden, n.busy, n.taken, n.whole}
}

func (n runNumbers) all() []vector {
	all := append([]vector{
		n.steps, n.stepSeconds, n.detectSeconds, n.recoverSeconds,
		n.accuracy, n.evaluated, n.epochSeconds, n.validationSeconds, n.best, n.goodput, n.faults, n.members, n.view,
	}, n.ofWorkers()...)
	for _, g := range n.ofSteps {
		if g != nil {
			all = append(all, g)
		}
	}
	return all
}

// run is the Sink of one run.
type run struct {
	n       runNumbers
	job     string
	account metrics.Account
	last    metrics.Step // the newest that was told, or where the run began or went on
	known   bool         // last is something
	at      time.Time    // when
	faults  int
}

// Sink returns what shows the events of a run. Close takes its numbers away.
func (r *Registry) Sink(job string) metrics.Sink {
	r.run.faults.WithLabelValues(job).Set(0)
	r.run.steps.WithLabelValues(job).Add(0)
	return &run{n: r.run, job: job}
}

// Close takes the run's numbers away.
func (r *run) Close() error {
	for _, v := range r.n.all() {
		v.DeletePartialMatch(client.Labels{"run": r.job})
	}
	return nil
}

// Emit sets what e says.
func (r *run) Emit(e metrics.Event) {
	r.account.Add(e)
	set := func(v *client.GaugeVec, value float64, more ...string) {
		v.WithLabelValues(append([]string{r.job}, more...)...).Set(value)
	}
	if g := r.account.Report(); g.StepSeconds > 0 { // it is known
		set(r.n.goodput, g.Share)
	}
	switch {
	case e.Start != nil:
		r.last, r.known = metrics.Step{Update: e.Start.Update}, true
	case e.Step != nil:
		r.step(e.Time, *e.Step, set)
	case e.Epoch != nil:
		set(r.n.accuracy, e.Epoch.Top1/100, "train", "1")
		set(r.n.accuracy, e.Epoch.Top5/100, "train", "5")
		set(r.n.evaluated, float64(e.Epoch.Loss), "train")
		set(r.n.epochSeconds, e.Epoch.Seconds)
	case e.Validation != nil:
		v := e.Validation
		set(r.n.accuracy, v.Top1/100, "val", "1")
		set(r.n.accuracy, v.Top5/100, "val", "5")
		set(r.n.evaluated, float64(v.Loss), "val")
		set(r.n.validationSeconds, v.Seconds)
		if v.Best {
			set(r.n.best, v.Top1/100)
		}
		if v.Robust != nil {
			set(r.n.accuracy, v.Robust.Top1/100, "robust", "1")
			set(r.n.accuracy, v.Robust.Top5/100, "robust", "5")
			set(r.n.evaluated, float64(v.Robust.Loss), "robust")
		}
	case e.Worker != nil:
		w := e.Worker
		name := w.Name
		if name == "" {
			name = fmt.Sprintf("worker %d", w.Worker)
		}
		set(r.n.ownImages, w.ImagesPerSecond, name)
		set(r.n.ownMemory, float64(w.MemoryBytes), name)
		set(r.n.skew, w.ArrivalSkew, name)
		set(r.n.shard, w.ShardSeconds, name)
		set(r.n.reduce, w.ReduceSeconds, name)
		set(r.n.hidden, w.ReduceHidden, name)
		if t := w.StepTime; t != nil {
			for part, seconds := range t.Parts() {
				set(r.n.parts, seconds, name, part)
			}
		}
		if g := w.GPU; g != nil {
			set(r.n.taken, float64(g.UsedBytes), name)
			set(r.n.whole, float64(g.TotalBytes), name)
			if g.Busy != nil {
				set(r.n.busy, *g.Busy, name)
			}
		}
	case e.View != nil:
		r.turn(*e.View, set)
	}
}

// setter sets a number of the run; more are the labels beside the job.
type setter func(v *client.GaugeVec, value float64, more ...string)

// step shows a reported step.
func (r *run) step(at time.Time, s metrics.Step, set setter) {
	if gained := s.Update - r.last.Update; gained > 0 && r.known {
		r.n.steps.WithLabelValues(r.job).Add(float64(gained))
		if s.Epoch == r.last.Epoch { // no validation in between
			r.n.stepSeconds.WithLabelValues(r.job).Observe(at.Sub(r.at).Seconds() / float64(gained))
		}
	}
	r.last, r.at, r.known = s, at, true
	for i, n := range metrics.Numbers() {
		if g := r.n.ofSteps[i]; g != nil && n.Known(s) {
			set(g, n.Value(s))
		}
	}
}

// turn shows a view, or that it has brought its first update.
func (r *run) turn(v metrics.View, set setter) {
	if v.RecoverSeconds > 0 {
		r.n.recoverSeconds.WithLabelValues(r.job).Observe(v.RecoverSeconds)
		return
	}
	if v.DetectSeconds > 0 {
		r.n.detectSeconds.WithLabelValues(r.job).Observe(v.DetectSeconds)
	}
	if v.Warning {
		r.faults++
		set(r.n.faults, float64(r.faults))
	}
	set(r.n.view, float64(v.Number))
	for _, of := range r.n.ofWorkers() { // who is in it tells again
		of.DeletePartialMatch(client.Labels{"run": r.job})
	}
	if n := len(v.Members); n > 0 {
		set(r.n.members, float64(n))
	}
}
