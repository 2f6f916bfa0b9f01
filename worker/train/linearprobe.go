package train

import (
	"context"
	"fmt"
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/data/loader"
	"mp/model"
	"mp/ops"
	"mp/run/job"
	"mp/run/metrics/score"
)

// LinearProbe fits the model's head to frozen features, in place of the first steps of a run. The features of those steps'
// images are computed once, without augmentation and shard by shard, so they do not depend on which worker computes them.
// Every worker then fits the same head to all features.
type LinearProbe struct {
	state *State
	cache map[int][]float32 // features of the computed shards, by their first row; kept across views until Commit
}

// steps returns the number of steps that the probe replaces.
func (p *LinearProbe) steps() int { return p.state.Job.Spec.ProbeSteps(p.state.Job.StepsPerEpoch()) }

// images returns the number of images that the head is fitted to.
func (p *LinearProbe) images() int {
	j := p.state.Job
	last := p.steps() - 1
	return last*j.Spec.BatchSize + j.BatchSize(last)
}

// averagesFlips reports whether each image's features are averaged with those of its horizontal flip. That doubles the
// cost and helps only on small datasets. It did not help DINOv2, so it is disabled for models without batch norm.
func (p *LinearProbe) averagesFlips() bool {
	j := p.state.Job
	trainsWithFlips := j.Spec.Flip && j.Spec.Augment != job.AugmentNone
	return trainsWithFlips && j.Data.Train.Len() < job.SmallDataset && model.HasBatchNorm(j.Spec.Model, p.state.Model.Graph())
}

// findHeadParams returns the head's weight and bias. Each is nil if it is missing or frozen.
func (p *LinearProbe) findHeadParams() (weight, bias *ops.Param) {
	heads := p.state.Model.HeadLayers()
	if len(heads) == 0 {
		return nil, nil
	}
	return findParam(p.state.Model.Params, heads[0].Weight), findParam(p.state.Model.Params, heads[0].Bias)
}

// Features returns the float32 bits of the features [N D]. Only the rows of the given shards are set, so the integer sum
// over all workers is exact. onShard is called with the number of images of each finished shard.
func (p *LinearProbe) Features(ctx context.Context, shards []int, onShard func(images int)) ([]int32, error) {
	j := p.state.Job
	head, _ := p.findHeadParams()
	if head == nil {
		return nil, fmt.Errorf("%s has no trainable linear head: use --linear-probe=false: %w", j.Spec.Model, model.ErrConfig)
	}
	width := int(ops.Numel(head.Shape[1:]))
	steps := p.steps()
	bits := make([]int32, width*p.images())
	if len(shards) == 0 {
		return bits, nil
	}
	c := evalLoaderConfig(p.state)
	c.sampler = j.Sampler
	c.Shards = shards
	l, err := NewEvalLoader(j.Data.Train, c)
	if err != nil {
		return nil, err
	}
	defer l.Close()
	if p.cache == nil {
		p.cache = map[int][]float32{}
	}
	averageFlips := p.averagesFlips()
	err = ForEachBatch(ctx, l, func(b *loader.Batch) error {
		if b.Step >= steps {
			return loader.ErrEnd
		}
		if len(b.IDs) == 0 {
			return nil
		}
		row := b.Step * j.Spec.BatchSize
		for shard := range b.Shard {
			row += j.Sampler.Size(b.Step, shard, j.Spec.Shards)
		}
		if p.cache[row] == nil {
			features, err := p.computeFeatures(ctx, b, averageFlips)
			if err != nil {
				return err
			}
			if len(features) != width*len(b.IDs) {
				return fmt.Errorf("the head of %s is not linear in its pooled features: use --linear-probe=false: %w", j.Spec.Model, model.ErrConfig)
			}
			p.cache[row] = features
		}
		for i, v := range p.cache[row] {
			bits[row*width+i] = int32(math.Float32bits(v))
		}
		onShard(len(b.IDs))
		return nil
	})
	if err != nil && err != loader.ErrEnd {
		return nil, err
	}
	return bits, nil
}

// computeFeatures returns the pooled features [N D] of a batch.
func (p *LinearProbe) computeFeatures(ctx context.Context, b *loader.Batch, averageFlips bool) (values []float32, err error) {
	st := p.state
	err = st.env.Device.DoWithOOMRetry(ctx, func(s *ops.Scope) error {
		s.NoGrad(func() {
			x := s.To(Images(s, b), st.dtype())
			features, _ := st.Model.Features(s, x)
			if averageFlips {
				flipped, _ := st.Model.Features(s, s.Flip(x, 3))
				features = s.Scale(s.Add(features, flipped), 0.5)
			}
			values = ops.Values[float32](s, s.Contiguous(features))
		})
		return s.Err()
	})
	return values, WithAdvice(err)
}

// labels returns the labels of the probe's images, and the sum of their fingerprints for the
// ledger.
func (p *LinearProbe) labels() (labels []int64, hash uint64) {
	j := p.state.Job
	for step := range p.steps() {
		for _, id := range j.Sampler.Batch(0, step) {
			labels = append(labels, int64(j.Data.Train.Label(int(id))))
		}
		hash += SumFingerprints(j.Sampler.AppendShardDraws(nil, 0, step, 0, 1)) + j.hashDroppedDraws(step)
	}
	return labels, hash
}

// Commit fits the head to the sum of all workers' Features, and advances the position past the steps
// that the probe replaces. It returns the head's metrics on those images. It also restarts the EMA,
// and starts the ledger with those steps.
func (p *LinearProbe) Commit(features []int32) (score.BatchMetrics, error) {
	st := p.state
	j := p.state.Job
	labels, hash := p.labels()
	n := int64(len(labels))
	k := int64(len(j.Data.Train.Classes()))
	targets := make([]float32, n*k)
	weights := make([]float32, n)
	var weightSum float32
	for i, label := range labels {
		targets[int64(i)*k+label] = 1
		weights[i] = 1
		if j.classWeights != nil {
			weights[i] = j.classWeights[label]
		}
		weightSum += weights[i]
	}
	smoothing := 0.0
	if n < job.SmallDataset { // Only a small dataset is separated with a wide margin.
		smoothing = j.Spec.LabelSmoothing
	}
	_, bias := p.findHeadParams()
	var tally score.BatchMetrics
	err := st.env.Device.Do(context.Background(), func(s *ops.Scope) error {
		problem := regression{
			x:       s.ViewAs(ops.From(s, features, n, int64(len(features))/n), ops.Float32),
			targets: ops.From(s, targets, n, k),
			weights: s.Scale(ops.From(s, weights, n, 1), 1/float64(weightSum)),
			hasBias: bias != nil, smoothing: smoothing,
		}
		w, b := fitLinear(s, problem, st.env.OnProgress)
		logits := ops.Values[float32](s, s.Linear(problem.x, w, b))
		if s.Err() != nil {
			return s.Err()
		}
		if tally = score.Evaluate(logits, labels); tally.NonFinite > 0 {
			return fmt.Errorf("the features of %s contain NaN or Inf: check the initial weights, or use --precision fp32: %w", j.Spec.Model, model.ErrConfig)
		}
		st.Valid = false // until the head is complete
		// The features of two heads are the mean of their inputs, so both get the same weights.
		for _, head := range st.Model.HeadLayers() {
			for name, fitted := range map[string]torch.Tensor{head.Weight: w, head.Bias: b} {
				if param := findParam(st.Model.Params, name); param != nil {
					st.Model.Params.WriteParam(s, param, ops.BytesOf(ops.Values[float32](s, fitted)))
				}
			}
		}
		st.resetWeightCopies(s)
		return s.Err()
	})
	if err != nil {
		return tally, WithAdvice(err)
	}
	tally.Hash = hash
	p.cache = nil
	// Origin records that the state has changed since it was initialized.
	st.Valid = true
	st.Origin.Advanced = true
	st.Origin.WeightsModified = true
	st.Position.Step = p.steps()
	st.History.Ledger = Ledger{{To: p.steps(), Images: tally.Images, Hash: hash, Running: RunningMetrics{Epoch: tally}}}
	return tally, nil
}
