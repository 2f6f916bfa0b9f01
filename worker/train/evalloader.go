package train

import (
	"context"

	"mp/data"
	"mp/data/augment"
	"mp/data/loader"
	"mp/ops"
	"mp/run/job"
)

// EvalLoaderConfig configures a loader for evaluation.
type EvalLoaderConfig struct {
	BatchSize    int                   // per shard
	View         augment.EvalTransform // the preprocessing of the images; unrelated to a cluster's views
	BFloat16     bool                  // otherwise float32
	ChannelsLast bool
	Device       *ops.Device // that consumes the images; if nil, the loader preprocesses them on the host
	Shards       []int       // the shards to load; nil means all
	FirstStep    int

	totalShards int           // a step has BatchSize*totalShards images; 0 means 1
	ids         []int32       // the images to load, in this order; nil means all
	sampler     *data.Sampler // if set, it determines the order and the batches instead
}

// evalLoaderConfig returns the configuration for the validation that is due.
func evalLoaderConfig(st *State) EvalLoaderConfig {
	spec := &st.Job.Spec
	return EvalLoaderConfig{
		BatchSize: spec.ValBatch, totalShards: st.Job.ShardsAt(st.Position),
		View:     augment.EvalTransform{Input: st.Job.Input, Seed: spec.Seed, Epoch: st.Position.Epoch},
		BFloat16: spec.Precision == job.BF16, ChannelsLast: spec.ChannelsLast, Device: st.env.Device,
	}
}

// NewSampler returns the sampler that the loader uses for a dataset of n images.
func (c EvalLoaderConfig) NewSampler(n int) (*data.Sampler, error) {
	if c.sampler != nil {
		return c.sampler, nil
	}
	batchSize := c.BatchSize * max(c.totalShards, 1)
	if c.ids == nil {
		return data.NewSequentialSampler(n, batchSize)
	}
	return data.NewSubsetSampler(c.ids, n, batchSize)
}

// NewEvalLoader returns a loader that makes one pass over images. The last batch may be partial. The caller must close it.
func NewEvalLoader(images loader.Images, c EvalLoaderConfig) (*loader.Loader, error) {
	recipe, err := c.View.Recipe()
	if err != nil {
		return nil, err
	}
	sampler, err := c.NewSampler(images.Len())
	if err != nil {
		return nil, err
	}
	size := c.View.Input.Size
	return loader.New(loader.Config{
		Size: func(int) int { return size }, MaxSize: size, Mean: c.View.Input.Mean, Std: c.View.Input.Std,
		Images: images, Sampler: sampler, Recipe: recipe, Seed: c.View.Seed, Shards: max(c.totalShards, 1), AssignedShards: c.Shards,
		// Form selects preprocessing on the host or the GPU, Resident identifies a pack that may be
		// cached on the GPU, and Stage is the memory for uploads.
		Form: batchForm(c.Device, images), Resident: residentKey(images), Stage: stagingMemory(c.Device),
		FirstEpoch: c.View.Epoch, FirstStep: c.FirstStep, Epochs: c.View.Epoch + 1,
		BFloat16: c.BFloat16, ChannelsLast: c.ChannelsLast,
	})
}

// ForEachBatch calls f for each batch of l and then releases the batch. It stops at the first error.
func ForEachBatch(ctx context.Context, l *loader.Loader, f func(*loader.Batch) error) error {
	for {
		b, err := l.Next(ctx)
		if err == loader.ErrEnd {
			return nil
		}
		if err != nil {
			return err
		}
		err = f(b)
		b.Release()
		if err != nil {
			return err
		}
	}
}
