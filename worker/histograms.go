package worker

import (
	"context"
	"fmt"

	"mp/metrics"
)

// histograms tells how weights and gradients are distributed, every so many epochs where the job asks for it. What fails is
// told and stops nothing.
func (v *viewRun) histograms(ctx context.Context) {
	r := v.replica
	if every := r.Spec.Histograms; every == 0 || r.At.Validated%every != 0 {
		return
	}
	h := metrics.Histograms{Epoch: r.At.Validated, Update: r.At.Done}
	var err error
	if h.Weights, err = r.Weights(ctx); err != nil {
		if ctx.Err() == nil {
			v.emit(metrics.Event{Kind: metrics.KindStory, Story: &metrics.Story{Topic: "histograms", Warning: true,
				Text: fmt.Sprintf("no histograms of epoch %d: %v", r.At.Validated, err), Advice: "training continues; --histograms 0 turns them off"}})
		}
		return
	}
	if v.pace.whole.Images > 0 { // the sum of the last update was made here
		sum, err := r.LastSum(ctx)
		if err != nil {
			return // the next step says why
		}
		for _, p := range r.Model.Params.Params() {
			at, n := r.Model.Params.Span(p)
			h.Gradients = append(h.Gradients, metrics.NewHistogram(p.Name, sum[at:at+n]))
		}
	}
	v.emit(metrics.Event{Kind: metrics.KindHistograms, Histograms: &h})
}
