package train

import (
	"context"
	"errors"
	"fmt"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/attack/training"
	"mp/data"
	"mp/job"
	"mp/model"
	"mp/ops"
)

// adversary attacks the images of a shard before the network learns from them. What it does is a function of the job, the
// state and the shard's samples: see DESIGN.md.
type adversary struct {
	r    *Replica
	ways [2]*training.Recipe // the job's; after a collapse, where the job asks for it, PGD

	gradients attack.Diagnostics // of the attacks since the last validation
	counts    torch.Tensor       // those that gradients does not include yet, on the device; undefined: none
}

// Purposes of keys, so that two uses for the same sample share nothing.
const (
	keyAttack uint64 = iota + 1
	keyClean
)

// way is how the replica trains now.
func (a *adversary) way() *training.Recipe {
	if a.r.Spec.AdvWatch == job.WatchPGD && EverCollapsed(a.r.Epochs) {
		return a.ways[1]
	}
	return a.ways[0]
}

// sinceStart is the number of updates since the attacks began; negative in the natural epochs before.
func (a *adversary) sinceStart() int {
	return a.r.Updates(a.r.At) - a.r.Spec.AdvStart*a.r.Steps()
}

// eps is the radius of the next update: 0 in natural epochs, then growing while the job says so.
func (a *adversary) eps() float64 {
	r, eps, done := a.r, a.ways[0].Eps, float64(a.sinceStart())
	if done < 0 {
		return 0
	}
	if warm := r.Spec.AdvWarmup * float64(r.Steps()*r.Spec.Replays()); done < warm {
		eps *= done / warm
	}
	return eps
}

// Net is the replica's network as attacks see it. mode is that of its layers.
func (r *Replica) Net(mode model.Mode) *attack.Net {
	n := &attack.Net{Mean: r.InputSpec.Mean, Std: r.InputSpec.Std, Forward: func(s *ops.Scope, z torch.Tensor) torch.Tensor {
		r.Beat()
		return r.Model.Forward(s, z, mode)
	}}
	if r.Spec.Precision == job.BF16 {
		n.DType = ops.BFloat16
	}
	return n
}

// forward attacks a shard's images and runs the network on them; before, where the job asks for it, the weights are moved
// against that loss (see settle).
func (a *adversary) forward(ctx context.Context, s *ops.Scope, b *data.Batch) forwardResult {
	x := Images(s, b) // [N 3 S S], normalised
	var seen forwardResult
	attacked := x
	if a.ways[0].Strategy == training.Free {
		seen, attacked = a.replayed(s, b, x)
	} else {
		attacked = a.Attacked(ctx, s, b, x)
	}
	if a.r.Spec.AdvAWP > 0 && a.sinceStart() >= 0 {
		a.moveWeights(s, b, x, attacked)
	}
	l := a.learn(s, b, x, attacked)
	seen.logits, seen.loss = l.logits, l.loss
	return seen
}

// learn runs the network in training mode on normalised images, and on the clean ones too where the loss compares both.
func (a *adversary) learn(s *ops.Scope, b *data.Batch, clean, attacked torch.Tensor) forwardResult {
	r, way := a.r, a.way()
	forward := func(x torch.Tensor) torch.Tensor {
		if r.Spec.Precision == job.BF16 {
			x = s.To(x, ops.BFloat16)
		}
		return r.Model.Forward(s, x, model.Mode{Train: true, Keys: s.Keys(b.Keys)})
	}
	var z training.Logits
	natural := a.sinceStart() < 0
	if way.Weighs() && !natural {
		z.Clean = forward(clean)
	}
	z.Attacked = forward(attacked)
	if natural || b.Soft != nil { // soft targets are of weighted classes, which no strategy that weighs has
		return forwardResult{logits: z.Attacked, loss: s.CrossEntropy(z.Attacked, targets(s, b), r.smoothing(), ops.ReduceMean)}
	}
	return forwardResult{logits: z.Attacked, loss: way.Loss(s, z, b.Labels)}
}

// CleanRows are the images of a batch that stay as they are, chosen by their own keys.
func (a *adversary) CleanRows(b *data.Batch) (clean, attacked []int) {
	for i, key := range b.Keys {
		if share := a.r.Spec.AdvClean; share > 0 && data.NewRand(key, keyClean).Float64() < share {
			clean = append(clean, i)
		} else {
			attacked = append(attacked, i)
		}
	}
	return clean, attacked
}

// Attacked returns x [N 3 S S] with all but the clean images attacked. The network is in the mode that the job says, and its
// running statistics are left as they were.
func (a *adversary) Attacked(ctx context.Context, s *ops.Scope, b *data.Batch, x torch.Tensor) torch.Tensor {
	r, eps := a.r, a.eps()
	clean, rows := a.CleanRows(b)
	if eps == 0 || len(rows) == 0 {
		return x
	}
	attackBy, err := a.way().Attack(eps)
	if err != nil {
		s.Fail(err)
		return torch.Tensor{}
	}
	batch, keys := attack.Batch{}, []uint64(nil)
	mode := model.Mode{Train: r.Spec.AdvBatchNorm == job.NormTrain}
	seeds := attack.Keys(r.Spec.Seed^keyAttack, uint64(r.Updates(r.At)), b.Draws)
	for _, i := range rows {
		batch.Labels, batch.Keys = append(batch.Labels, b.Labels[i]), append(batch.Keys, seeds[i])
		keys = append(keys, b.Keys[i])
	}
	mode.Keys = s.Keys(keys)
	net := r.Net(mode)
	if r.Spec.AdvPrecision == job.BF16 {
		net.DType = ops.BFloat16
	}
	c := s.Child()
	defer c.Close()
	some := x
	if len(clean) > 0 {
		some = c.Rows(x, ops.From(c, wide(rows), int64(len(rows))))
	}
	batch.X = net.Pixels(c, some)
	found, err := attackBy.Perturb(ctx, c, net, batch)
	if err != nil {
		c.Fail(err)
		return torch.Tensor{}
	}
	a.observe(c, found.GradientPeak, len(rows))
	if mode.Train {
		c.CopyInto(r.Model.Buffers.Buffer(), r.Before)
	}
	moved := net.Normalise(c, found.X)
	if len(clean) > 0 {
		all := c.Scale(x, 1)
		c.PutRows(all, ops.From(c, wide(rows), int64(len(rows))), moved)
		moved = all
	}
	if c.Err() != nil {
		return torch.Tensor{}
	}
	return s.Adopt(c.Release(moved))
}

func wide(rows []int) []int64 {
	out := make([]int64, len(rows))
	for i, r := range rows {
		out[i] = int64(r)
	}
	return out
}

// moveWeights moves the weights along the gradient of this shard's own loss, until settle.
func (a *adversary) moveWeights(s *ops.Scope, b *data.Batch, clean, attacked torch.Tensor) {
	r := a.r
	c := s.Child()
	defer c.Close()
	grads := c.Zeros(ops.Float32, r.Model.Params.Len())
	c.GradInto(a.learn(c, b, clean, attacked).loss, r.Model.Params, grads, nil)
	c.CopyInto(r.Model.Buffers.Buffer(), r.Before)
	if c.Err() != nil {
		return
	}
	r.unmoved = c.Release(c.Scale(r.Model.Params.Buffer(), 1))
	training.MoveWeights(c, r.Model.Params, grads, r.Spec.AdvAWP)
	r.Beat()
}

// settle puts the weights back where they were before a shard moved them.
func (r *Replica) settle() error {
	if !ops.Defined(r.unmoved) {
		return nil
	}
	err := r.Device.Do(context.Background(), func(s *ops.Scope) error {
		r.Model.Params.CopyFrom(s, r.unmoved)
		ops.Free(r.unmoved)
		r.unmoved = torch.Tensor{}
		return s.Err()
	})
	if err != nil {
		r.Whole = false
		return fmt.Errorf("put the weights back: %w", err)
	}
	return nil
}

// newAdversary returns what the replica's job asks for, nil for none.
func newAdversary(r *Replica) (*adversary, error) {
	spec := r.Spec
	if !spec.Attacked() {
		return nil, nil
	}
	c := training.Config{Strategy: spec.Adversarial, Steps: spec.AdvSteps, Beta: spec.AdvBeta, Smoothing: spec.LabelSmoothing, PlainLoss: spec.Released()}
	var err, stepErr error
	c.Eps, err = job.ParseAmount(spec.AdvEps)
	c.StepSize, stepErr = job.ParseAmount(spec.AdvStepSize)
	if err := errors.Join(err, stepErr); err != nil {
		return nil, fmt.Errorf("%w: --adv-eps and --adv-step-size: %w", job.ErrConfig, err)
	}
	a := &adversary{r: r}
	if a.ways[0], err = training.New(c); err != nil {
		return nil, fmt.Errorf("%w: %w", job.ErrConfig, err)
	}
	c.Strategy, c.Steps, c.StepSize, c.Beta = training.PGD, 7, c.Eps/4, 0 // as Madry et al. train
	if a.ways[1], err = training.New(c); err != nil {
		return nil, fmt.Errorf("%w: %w", job.ErrConfig, err)
	}
	return a, nil
}
