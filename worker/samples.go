package worker

import (
	"context"
	"fmt"

	"mp/run/metrics"
	"mp/worker/train"
)

// emitSamples emits sample images of the last epoch: augmented training images, saliency maps and adversarial examples.
// They do not affect the weights. It fails only if the EMA weights cannot be swapped in or out; other errors are logged.
func (v *viewRun) emitSamples(ctx context.Context) error {
	st := v.replica.State
	isDue := v.spec().ShowsSamplesAfter(st.Position.Epoch, st.Job.Sizes.Max()) || st.Finished(st.Position)
	if !v.spec().Pictures || !isDue {
		return nil
	}
	if err := st.SwapEMA(ctx); err != nil {
		return err
	}
	samples, err := train.ComputeSamples(ctx, st)
	if swapErr := st.SwapEMA(context.Background()); swapErr != nil {
		return swapErr
	}
	var pictures []metrics.SampleImage
	if err == nil {
		pictures, err = samples.Render()
	}
	if err != nil && ctx.Err() == nil {
		v.emitMessage(metrics.Message{
			Topic: "picture", Warning: true, Text: fmt.Sprintf("no pictures of epoch %d: %v", st.Position.Epoch, err),
			Advice: "training continues; --pictures=false turns them off",
		})
	}
	for _, p := range pictures {
		v.emit(metrics.Event{Kind: metrics.KindSampleImage, SampleImage: &p})
	}
	return nil
}
