package launch

import (
	"context"

	"mp/model"
	"mp/model/network"
	"mp/ops"
	"mp/run/job"
	"mp/worker/train"
)

// DryRunInfo computes what --dry-run prints for a local plan. It measures the model's memory on the CPU,
// with tiny batches.
func (p Plan) DryRunInfo(ctx context.Context) (job.DryRunInfo, error) {
	s := p.Spec
	images := p.trainImages()
	f := job.DryRunInfo{ValImages: p.countValImages(), HeldOut: s.AdvWatchImages, Features: train.CountFeatures(s)}
	sampler, err := newSampler(s, images)
	if err != nil {
		return f, err
	}
	f.TrainImages = sampler.Images()
	f.StepsPerEpoch = sampler.Steps()
	f.Classes = len(images.Classes())

	sizes, err := job.ParseSizes(s.ImageSize)
	if err != nil {
		return f, err
	}
	schedule, err := train.ScheduleOf(s, f.StepsPerEpoch)
	if err != nil {
		return f, err
	}
	for epoch := range s.Epochs {
		step := epoch * f.StepsPerEpoch
		lr := schedule.LR(step * s.Replays())
		f.Schedule = append(f.Schedule, job.SchedulePoint{Epoch: epoch + 1, Step: step, LR: lr, Size: sizes.At(epoch)})
	}

	options, err := train.ModelOptions(s, len(images.Classes()))
	if err != nil {
		return f, err
	}
	summary, err := summarizeModel(ctx, s, options, sizes.Max())
	if err != nil {
		return f, err
	}
	f.Parameters = summary.Params
	isFrozen := options.FindFrozenLayers()
	for _, r := range summary.Rows {
		frozen := r.Params > 0 && isFrozen(r.Name)
		l := job.LayerInfo{Name: r.Name, Kind: r.Kind, Parameters: r.Params, MACs: r.MACs, Frozen: frozen}
		for _, d := range r.Shape {
			l.Output = append(l.Output, int(d))
		}
		f.Layers = append(f.Layers, l)
	}

	imageBytes := int64(ops.SizeOf(network.DType(s.Precision))) * 3 * int64(sizes.Max()*sizes.Max())
	f.Memory = []job.MemoryEstimate{
		{Name: "weights and statistics", Bytes: summary.ParamBytes + summary.BufferBytes},
		{Name: "gradients", Bytes: summary.GradientBytes},
		{Name: "optimizer and averages", Bytes: summary.OptimizerBytes},
		{Name: "activations of a shard", Bytes: summary.ActivationBytes},
		{Name: "images of a batch, prefetched", Bytes: 4 * imageBytes * int64(s.BatchSize)},
	}
	return f, nil
}

// summarizeModel measures the model's layers and memory for one shard.
func summarizeModel(ctx context.Context, s job.Spec, options model.Options, size int) (summary *model.Summary, err error) {
	device, err := openCPU()
	if err != nil {
		return nil, err
	}
	defer device.Close()

	tensorsPerParam := int64(1) // of the optimizer, the EMA and the previous weights
	if s.Optimizer != job.SGD {
		tensorsPerParam = 2
	}
	if s.EMA > 0 {
		tensorsPerParam++
	}
	if s.AdvAhead {
		tensorsPerParam++
	}

	err = device.Do(ctx, func(scope *ops.Scope) error {
		m, err := model.New(scope, s.Model, options)
		if err != nil {
			return err
		}
		defer m.Free()
		summary, err = m.Summarize(scope, model.SummaryConfig{
			Batch: int64((s.BatchSize + s.Shards - 1) / s.Shards), Size: int64(size), DType: network.DType(s.Precision), OptimizerSlots: tensorsPerParam,
		})
		return err
	})
	return summary, err
}
