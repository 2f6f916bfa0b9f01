package watch

import (
	"fmt"
	"slices"
	"time"

	"mp/coordinator/server"
	"mp/internal/shell"
	"mp/protocol/mppb"
	"mp/run/metrics"
)

// warnOfMissingEpochs warns if the validations of a finished job did not all arrive, as when NATS has discarded them.
func (w *Watcher) warnOfMissingEpochs(j *mppb.Job) {
	missing := w.coverage.Missing(int(j.GetOutcome().GetEpochs()))
	if missing == "" {
		return
	}
	w.log.Warn(fmt.Sprintf("NATS did not deliver the metrics of %s, so the summary may omit results; "+
		"mp jobs fetch downloads the run's logs, unless the coordinator has --nats none", missing))
}

// summaryEvent returns the summary event of a finished job.
func (w *Watcher) summaryEvent(j *mppb.Job) metrics.Event {
	spec := server.NewJobInfo(j).Parsed
	address := w.opts.Cluster.Coordinator
	s := &metrics.Summary{
		Title: spec.Model, Epochs: spec.Epochs, ImagesPerSecond: w.throughput.Throughput(), Directory: j.Directory + " on the coordinators",
		Next: []string{
			shell.Command("mp jobs fetch {} --coordinator {}", j.Id, address),
			shell.Command("mp jobs show {} --ledger --coordinator {}", j.Id, address),
		},
	}

	if j.Started != 0 && j.Ended != 0 {
		s.Seconds = time.Duration(j.Ended - j.Started).Seconds()
	}
	if o := j.Outcome; o != nil {
		s.BestTop1 = o.BestTop1
		s.BestTop5 = o.BestTop5
		s.BestEpoch = int(o.BestEpoch)
		s.Epochs = int(o.Epochs)
		s.Checkpoint = o.Checkpoint
		s.SHA256 = o.Sha256
		s.Ended = spec.EarlyStopMessage(s.Epochs, s.BestEpoch)
	}

	s.Adversarial = spec.TrainingAttack()
	s.Resumed = spec.Resume != ""
	w.findings.Fill(s)
	w.findings.FillSelection(s, spec)
	if g := w.computeGoodput(); g.CommittedSteps > 0 || g.Faults > 0 {
		s.Goodput = &g
	}
	return metrics.Event{Time: time.Now(), Kind: metrics.KindSummary, Summary: s}
}

// addToTimeline keeps an event if it may affect the goodput.
func (w *Watcher) addToTimeline(e metrics.Event) {
	if e.Worker == nil && e.Kind != metrics.KindProgress {
		w.timeline = append(w.timeline, e)
	}
}

// computeGoodput sorts the events first. After a change of leader they come from several NATS servers, in any order.
func (w *Watcher) computeGoodput() metrics.GoodputReport {
	slices.SortStableFunc(w.timeline, func(a, b metrics.Event) int { return a.Time.Compare(b.Time) })
	var tracker metrics.GoodputTracker
	for _, e := range w.timeline {
		tracker.Add(e)
	}
	return tracker.Report()
}
