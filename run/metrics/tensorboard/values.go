package tensorboard

import (
	"fmt"

	"mp/run/metrics"
)

// The TensorBoard runs, which are sibling directories. Scalars with the same tag share a chart.
const (
	trainRun = "train"
	valRun   = "val"
)

// entry holds an event's summary values for one TensorBoard run. Its TensorBoard step is always the update
// number, even for per-epoch values.
type entry struct {
	run        string
	update     int
	timeSeries string // the kind of values; within one, updates increase unless the run rolls back; empty disables this check
	values     []tagValue
}

// signalsRollback reports whether a repeated update in this entry's time series means that the run has
// rolled back.
func (e entry) signalsRollback() bool { return e.timeSeries == "step" || e.timeSeries == "validation" }

func (s *Sink) listAccuracies(top1, top5 float64) []tagValue {
	if s.start.IsUnsupervised() {
		return nil
	}
	return []tagValue{scalarValue("data/top1_accuracy", top1), scalarValue("data/top5_accuracy", top5)}
}

// entries converts an event to summary values. The tags under data/ match those of the PyTorch
// reference implementation.
func (s *Sink) entries(e metrics.Event) ([]entry, error) {
	switch {
	case e.Start != nil:
		return []entry{{hparamsRun, e.Start.Update, "settings", hparamsValues(e.Time, *e.Start)}}, nil
	case e.Step != nil:
		var out []tagValue
		for _, n := range metrics.StepMetrics() {
			if n.Curve != "" && n.HasValue(*e.Step) {
				out = append(out, scalarValue(n.Curve, n.Value(*e.Step)))
			}
		}
		for name, value := range e.Step.Scalars.All() {
			out = append(out, scalarValue("method/"+name, value))
		}
		return []entry{{trainRun, e.Step.Update, "step", out}}, nil
	case e.Epoch != nil:
		out := append(s.listAccuracies(e.Epoch.Top1, e.Epoch.Top5),
			scalarValue("data/loss", float64(e.Epoch.Loss)),
			scalarValue("speed/epoch_seconds", e.Epoch.Seconds), scalarValue("speed/epoch_images_per_second", e.Epoch.ImagesPerSecond),
		)
		if g := s.goodput.Report(); g.StepSeconds > 0 { // zero until the step time has been measured
			out = append(out, scalarValue("cluster/goodput", g.Fraction), scalarValue("cluster/faults", float64(g.Faults)))
		}
		for name, value := range e.Epoch.Scalars.All() {
			out = append(out, scalarValue("method_by_epoch/"+name, value))
		}
		return []entry{{trainRun, e.Epoch.Update, "epoch", out}}, nil
	case e.Validation != nil:
		v := e.Validation
		out := append(s.listAccuracies(v.Top1, v.Top5),
			scalarValue("data/loss", float64(v.Loss)),
			scalarValue("speed/epoch_seconds", v.Seconds), scalarValue("speed/epoch_images_per_second", v.ImagesPerSecond),
		)
		for _, m := range v.ClassMetric.List() {
			out = append(out, scalarValue("data/"+m.Key, m.Value))
		}
		if r := v.Robust; r != nil { // on held-out images under attack
			out = append(out,
				scalarValue("data/robust_top1_accuracy", r.Top1), scalarValue("data/robust_top5_accuracy", r.Top5),
				scalarValue("data/robust_loss", float64(r.Loss)))
			if r.CleanTop1 != nil {
				out = append(out, scalarValue("data/held_out_top1_accuracy", *r.CleanTop1))
			}
		}
		return []entry{{valRun, v.Update, "validation", out}}, nil
	case e.Worker != nil:
		w := e.Worker
		name := w.Name
		if name == "" {
			name = fmt.Sprintf("worker %d", w.Worker)
		}
		out := []tagValue{
			scalarValue("memory_bytes/"+name, float64(w.MemoryBytes)),
			scalarValue("arrival_skew_seconds/"+name, w.ArrivalSkew), // time per step that other workers wait for this one
			scalarValue("worker_images_per_second/"+name, w.ImagesPerSecond),
			scalarValue("shard_seconds/"+name, w.ShardSeconds),
			scalarValue("reduce_seconds/"+name, w.ReduceSeconds),
			scalarValue("reduce_hidden/"+name, w.ReduceHidden), // fraction of the all-reduce that overlaps with computation
		}
		if g := w.GPU; g != nil {
			out = append(out, scalarValue("gpu_memory_used_bytes/"+name, float64(g.UsedBytes)))
			if g.Busy != nil {
				out = append(out, scalarValue("gpu_busy/"+name, *g.Busy))
			}
		}
		return []entry{{trainRun, w.Update, fmt.Sprintf("worker-%d", w.Worker), out}}, nil
	case e.View != nil:
		var out []tagValue
		if n := len(e.View.Members); n > 0 {
			out = append(out, scalarValue("cluster/workers", float64(n)))
		}
		if v := e.View.DetectSeconds; v > 0 {
			out = append(out, scalarValue("cluster/detect_seconds", v))
		}
		if v := e.View.RecoverSeconds; v > 0 {
			out = append(out, scalarValue("cluster/recover_seconds", v))
		}
		return []entry{{trainRun, e.View.Update, "", out}}, nil
	case e.SampleImage != nil:
		v, err := imageValue(e.SampleImage.Tag, e.SampleImage.PNG)
		return []entry{{trainRun, e.SampleImage.Update, "picture-" + e.SampleImage.Tag, []tagValue{v}}}, err
	case e.Histograms != nil:
		var out []tagValue
		for _, h := range e.Histograms.Weights {
			out = append(out, histogramValue("weights/"+h.Name, h))
		}
		for _, h := range e.Histograms.Gradients {
			out = append(out, histogramValue("gradients/"+h.Name, h))
		}
		return []entry{{trainRun, e.Histograms.Update, "histograms", out}}, nil
	}
	return nil, nil
}
