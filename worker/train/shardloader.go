package train

import (
	"context"
	"fmt"
	"slices"

	"mp/data/loader"
	"mp/data/pack"
	"mp/internal/splitmix"
	"mp/ops"
	"mp/run/job"
)

// ShardLoader loads a worker's training shards, step after step, and skips those that are already computed.
// It can be reused in a later view that assigns the same shards: see CanContinue.
type ShardLoader struct {
	state   *State
	stepper *Stepper
	shards  []int            // in the order of loading
	loaders []*loader.Loader // one per view
	loading []*loader.Batch  // the views of the next shard that have arrived

	step   int // the step of the loader's next batch
	loaded int // number of that step's shards that the loader has returned

	cached     []*loader.Batch // batches that are kept for replays in free adversarial training, or by LoadAhead
	cachedStep int
}

// NewShardLoader starts to prefetch the given shards, from the current step to the end of the run. The caller must close it.
func NewShardLoader(sp *Stepper, shards []int) (*ShardLoader, error) {
	j := sp.state.Job
	device := sp.state.env.Device
	step := sp.state.Position.Step
	l := &ShardLoader{state: sp.state, stepper: sp, shards: shards, step: step}
	if len(shards) == 0 || step == j.TotalSteps() {
		return l, nil
	}
	recipe, err := augmentationRecipe(j)
	if err != nil {
		return nil, err
	}
	var images loader.Images = j.Data.Train
	if j.Spec.ExtraData != "" {
		if images, err = pack.Join(j.Data.Train, j.Data.Extra); err != nil {
			return nil, err
		}
	}
	c := loader.Config{
		Images: images, Sampler: j.Sampler, Recipe: recipe, Seed: j.Spec.Seed, Shards: j.ShardsAt(sp.state.Position), AssignedShards: shards,
		FirstEpoch: step / j.StepsPerEpoch(), FirstStep: step % j.StepsPerEpoch(), Epochs: j.Spec.Epochs,
		Size: j.Sizes.At, MaxSize: j.Sizes.Max(), Mean: j.Input.Mean, Std: j.Input.Std,
		Form: batchForm(device, images), Resident: residentKey(images), Stage: stagingMemory(device),
		BFloat16: j.Spec.Precision == job.BF16 && !j.isAdversarial() && j.method == nil, ChannelsLast: j.Spec.ChannelsLast,
	}
	for range j.views() {
		next, err := loader.New(c)
		if err != nil {
			l.Close()
			return nil, err
		}
		l.loaders = append(l.loaders, next)
		c.Seed = splitmix.Mix(c.Seed + splitmix.Gamma) // The sampler keeps its own seed, so only the augmentation changes.
	}
	return l, nil
}

// load returns the loaders' next shard with all its views, and its step. After an error it continues where it stopped.
func (l *ShardLoader) load(ctx context.Context) (b *loader.Batch, step int, err error) {
	for _, from := range l.loaders[len(l.loading):] {
		view, err := from.Next(ctx)
		if err != nil {
			return nil, 0, fmt.Errorf("load update %d: %w", l.step+1, err)
		}
		l.loading = append(l.loading, view)
	}
	b = l.loading[0]
	b.Views = l.loading[1:]
	l.loading = nil

	step = l.step
	l.loaded++
	if l.loaded == len(l.shards) {
		l.loaded = 0
		l.step++
	}
	return b, step, nil
}

// CanContinue reports whether l can supply the given shards of the current step. The loader cannot rewind, so every shard
// that it has already returned for this step must be computed or cached. l may be nil.
func (l *ShardLoader) CanContinue(shards []int) bool {
	if l == nil || !slices.Equal(l.shards, shards) {
		return false
	}
	var returned []int
	switch step := l.state.Position.Step; {
	case l.step == step:
		returned = shards[:l.loaded]
	case l.step == step+1 && l.loaded == 0:
		returned = shards
	default:
		return false
	}
	for _, shard := range returned {
		if l.isMissing(shard) && !l.isCached(shard) {
			return false
		}
	}
	return true
}

// Missing returns the number of non-empty shards of the current step that are not computed yet.
func (l *ShardLoader) Missing() (n int) {
	for _, shard := range l.shards {
		if l.isMissing(shard) {
			n++
		}
	}
	return n
}

func (l *ShardLoader) isMissing(shard int) bool {
	return l.state.Job.ShardSize(l.state.Position, shard) > 0 && !l.stepper.Buffers.IsComputed(shard)
}

func (l *ShardLoader) isCached(shard int) bool {
	return l.cachedStep == l.state.Position.Step && slices.ContainsFunc(l.cached, func(b *loader.Batch) bool { return b.Shard == shard })
}

func (l *ShardLoader) replaysBatches() bool { return l.state.Job.Spec.Replays() > 1 }

// Next returns the next missing shard of the current step, with the class weights applied to its
// targets. The caller must pass it to Release.
func (l *ShardLoader) Next(ctx context.Context) (*loader.Batch, error) {
	current := l.state.Position.Step
	l.setCachedStep(current)
	for _, b := range l.cached {
		// A staged shard has been handed to the CUDA graph, which launches it with the step's last
		// shard.
		if !l.stepper.Buffers.IsComputed(b.Shard) && !l.stepper.graph.isStaged(b.Shard) {
			return b, nil
		}
	}
	for {
		b, step, err := l.load(ctx)
		if err != nil {
			return nil, err
		}
		isCurrent := step == current && len(b.IDs) > 0
		missing := isCurrent && !l.stepper.Buffers.IsComputed(b.Shard)
		replayed := isCurrent && l.replaysBatches()
		if !missing && !replayed {
			b.Release()
			continue
		}
		l.state.Job.applyClassWeights(b)
		if replayed {
			l.cached = append(l.cached, b)
		}
		if missing {
			return b, nil
		}
	}
}

// LoadAhead returns all non-empty shards of a step, and keeps them for Next. Earlier steps must have no missing shard.
func (l *ShardLoader) LoadAhead(ctx context.Context, step int) ([]*loader.Batch, error) {
	l.setCachedStep(step)
	for l.step <= step {
		b, loadedStep, err := l.load(ctx)
		if err != nil {
			return nil, err
		}
		if loadedStep < step || len(b.IDs) == 0 {
			b.Release()
			continue
		}
		l.state.Job.applyClassWeights(b)
		l.cached = append(l.cached, b)
	}
	return l.cached, nil
}

// setCachedStep releases the cached batches of any other step.
func (l *ShardLoader) setCachedStep(step int) {
	if l.cachedStep == step {
		return
	}
	for _, b := range l.cached {
		b.Release()
	}
	l.cached = nil
	l.cachedStep = step
}

// Release returns a batch from Next to the loader, unless it is cached.
func (l *ShardLoader) Release(b *loader.Batch) {
	if !slices.Contains(l.cached, b) {
		b.Release()
	}
}

// Close stops prefetching. l may be nil.
func (l *ShardLoader) Close() {
	if l == nil {
		return
	}
	for _, from := range l.loaders {
		from.Close()
	}
}

// batchForm selects where images are preprocessed. A GPU with our gather kernel, which crops and
// augments images, does it itself, from records that are cached on it or uploaded with each batch.
// Otherwise the loader's goroutines do it.
func batchForm(d *ops.Device, images loader.Images) loader.Form {
	switch {
	case d == nil || d.IsCPU() || !d.CanGather():
		return loader.FormNormalized // batches have preprocessed images
	case d.IsResident(residentKey(images)):
		return loader.FormIndices // batches have indices into the pack on the GPU
	}
	return loader.FormRecords // batches have raw records
}

// residentKey returns the hash under which a device may cache images. It is zero unless they are a
// single pack.
func residentKey(images loader.Images) ops.RecordsKey {
	if p, ok := images.(*pack.Pack); ok {
		return p.Hash()
	}
	return ops.RecordsKey{}
}

// stagingMemory returns the memory from which records are uploaded to a GPU, or nil for a CPU.
func stagingMemory(d *ops.Device) loader.Stage {
	if d == nil || d.IsCPU() {
		return nil
	}
	return d.Stage()
}
