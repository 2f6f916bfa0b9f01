package worker

import (
	"context"
	"fmt"

	"mp/run/metrics"
	"mp/worker/train"
)

// emitHistograms emits histograms of the weights and gradients every --histograms epochs. An error does not stop training.
func (v *viewRun) emitHistograms(ctx context.Context) {
	st := v.replica.State
	pos := v.position()
	if every := v.spec().Histograms; every == 0 || pos.Epoch%every != 0 {
		return
	}
	weights, err := train.WeightHistograms(ctx, st)
	if err != nil {
		if ctx.Err() == nil {
			v.emitMessage(metrics.Message{
				Topic: "histograms", Warning: true, Text: fmt.Sprintf("no histograms of epoch %d: %v", pos.Epoch, err),
				Advice: "training continues; --histograms 0 turns them off",
			})
		}
		return
	}
	h := metrics.Histograms{Epoch: pos.Epoch, Update: pos.Step, Weights: weights}
	if v.meter.epochTally.Images > 0 { // This process ran the last update, so it still has the gradients.
		sum, err := v.buffers().ReadSum(ctx)
		if err != nil {
			return // The next step reports the device's error.
		}
		for _, p := range st.Model.Params.Params() {
			// The parameter's range in the flat buffer.
			offset, n := st.Model.Params.Span(p)
			h.Gradients = append(h.Gradients, metrics.NewHistogram(p.Name, sum[offset:offset+n]))
		}
	}
	v.emit(metrics.Event{Kind: metrics.KindHistograms, Histograms: &h})
}
