package train

import (
	"context"
	"errors"
	"fmt"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/attack/training"
	"mp/data"
	"mp/data/loader"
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
	counts    torch.Tensor       // those that gradients does not include yet, on the device: see observe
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

// regime is what decides the kernels of the next update in adversarial training. In natural training it is the zero value.
type regime struct {
	way     *training.Recipe
	started bool // the natural epochs are over
	attacks bool // eps is above 0
	awp     bool // the weights are perturbed too
}

func (a *adversary) regime() regime {
	if a == nil {
		return regime{}
	}
	r, started := a.r, a.sinceStart() >= 0
	return regime{way: a.way(), started: started, attacks: a.eps() > 0, awp: started && r.Spec.AdvAWP > 0 && r.At.Done >= r.Spec.AdvAWPStart*r.Steps()}
}

func (g regime) isFree() bool { return g.way != nil && g.way.Strategy == training.Free }

// pack returns the inputs of a shard's attack, for unpack; nothing if there is none.
func (a *adversary) pack(b *loader.Batch) ([]byte, error) {
	switch g := a.regime(); {
	case g.isFree():
		return a.packFree(b), nil
	case !g.attacks:
		return nil, nil
	}
	static, err := a.way().Attack(a.eps())
	if err != nil {
		return nil, err
	}
	keys := attack.StartKeys(attack.Keys(a.r.Spec.Seed^keyAttack, uint64(a.r.Updates(a.r.At)), b.Draws))
	return slices.Concat(ops.BytesOf(static.Sizes()), ops.BytesOf(keys)), nil
}

// Net is the replica's network as attacks see it. mode is that of its layers.
func (r *Replica) Net(mode model.Mode) *attack.Net {
	n := &attack.Net{Mean: r.InputSpec.Mean, Std: r.InputSpec.Std, Forward: func(s *ops.Scope, z torch.Tensor) torch.Tensor {
		r.Beat()
		return r.Model.Forward(s, z, mode)
	}}
	n.DType, n.Scaling.Coupled = r.dtype(), mode.Train
	return n
}

// forward attacks a shard's images and runs the network on them; before, where the job asks for it, the weights are moved
// against that loss.
func (a *adversary) forward(ctx context.Context, s *ops.Scope, in inputs) forwardResult {
	var seen forwardResult
	attacked := in.images
	switch {
	case s.Err() != nil:
		return seen
	case in.isFree():
		seen.images, seen.signs = a.replayed(s, in)
		attacked = seen.images
	case in.attacks:
		attacked = s.Run(func(c *ops.Scope) torch.Tensor { return a.attack(ctx, c, in) })
	}
	if in.awp {
		a.moveWeights(s, in, attacked)
	}
	l := a.learn(s, in, attacked)
	seen.logits, seen.loss = l.logits, l.loss
	return seen
}

// learn runs the network in training mode on normalised images, and on the clean ones too where the loss compares both.
func (a *adversary) learn(s *ops.Scope, in inputs, attacked torch.Tensor) forwardResult {
	r := a.r
	forward := func(x torch.Tensor) torch.Tensor {
		return r.Model.Forward(s, r.cast(s, x), model.Mode{Train: true, Keys: in.keys})
	}
	var z training.Logits
	if in.way.Weighs() && in.started {
		z.Clean = forward(in.images)
	}
	z.Attacked = forward(attacked)
	if !in.started || !in.way.Weighs() {
		return forwardResult{logits: z.Attacked, loss: s.CrossEntropy(z.Attacked, in.targets, r.smoothing(), ops.ReduceMean)}
	}
	return forwardResult{logits: z.Attacked, loss: in.way.Loss(s, z, in.targets)}
}

// CleanRows are the images of a batch that stay as they are, chosen by their own keys.
func (a *adversary) CleanRows(b *loader.Batch) (clean, attacked []int) {
	for i, key := range b.Keys {
		if share := a.r.Spec.AdvClean; share > 0 && data.NewRand(key, keyClean).Float64() < share {
			clean = append(clean, i)
		} else {
			attacked = append(attacked, i)
		}
	}
	return clean, attacked
}

// attack returns the images [N 3 S S] with all but the clean ones attacked. The job specifies the network's mode, and whether
// its running statistics keep what the attack's passes add.
func (a *adversary) attack(ctx context.Context, s *ops.Scope, in inputs) torch.Tensor {
	r, n := a.r, in.n
	static, err := in.way.Attack(a.eps())
	if err != nil {
		s.Fail(err)
		return torch.Tensor{}
	}
	var index torch.Tensor // of the attacked images; undefined: all
	if r.Spec.AdvClean > 0 {
		_, rows := a.CleanRows(in.batch)
		if n = len(rows); n == 0 {
			return in.images
		}
		if n < in.n {
			index = ops.From(s, wide(rows), int64(n))
		}
	}
	some := func(t torch.Tensor) torch.Tensor {
		if ops.Defined(index) {
			return s.Rows(t, index)
		}
		return t
	}
	mode := model.Mode{Train: r.Spec.AdvBatchNorm != job.NormEval, Keys: some(in.keys)}
	net := r.Net(mode)
	if r.Spec.AdvPrecision == job.BF16 {
		net.DType = ops.BFloat16
	}
	if r.scaler != nil { // as large as the logit gradient of a misclassified sample in the update
		net.Scaling.Scale = s.Scale(r.scaler.DeviceScale(), 1/float64(r.Spec.BatchSize))
	}
	batch := attack.StaticBatch{X: net.Pixels(s, some(in.images)), Labels: some(in.labels), Keys: some(in.attackKeys), Sizes: in.attackSizes}
	if in.classes > 0 && (r.Spec.Mixup > 0 || r.Spec.Cutmix > 0) { // with class weights alone, an image still has one label
		batch.Soft, batch.Smoothing = some(in.targets), r.smoothing()
	}
	found, err := static.Perturb(ctx, s, net, batch)
	if err != nil {
		s.Fail(err)
		return torch.Tensor{}
	}
	peaks := found.GradientPeak
	if r.scaler != nil { // an attack that overflowed is weaker, so its update is skipped
		peaks = r.scaler.Check(s, peaks, 1)
	}
	a.observe(s, peaks, n)
	if r.Spec.AdvBatchNorm == job.NormTrain {
		s.CopyInto(r.Model.Buffers.Buffer(), r.Before)
	}
	moved := net.Normalise(s, found.X)
	if !ops.Defined(index) {
		return moved
	}
	all := s.Scale(in.images, 1)
	s.PutRows(all, index, moved)
	return all
}

func wide(rows []int) []int64 {
	out := make([]int64, len(rows))
	for i, r := range rows {
		out[i] = int64(r)
	}
	return out
}

// moveWeights moves the weights along the gradient of this shard's own loss, until restore.
func (a *adversary) moveWeights(s *ops.Scope, in inputs, attacked torch.Tensor) {
	r := a.r
	c := s.Child()
	defer c.Close()
	grads, statistics := c.Call("zeros_like", r.Model.Params.Buffer()), r.Before
	if r.Spec.AdvBatchNorm == job.NormUpdate {
		statistics = c.Scale(r.Model.Buffers.Buffer(), 1)
	}
	if loss := a.learn(c, in, attacked).loss; r.scaler == nil {
		c.GradInto(loss, r.Model.Params, grads, nil)
	} else { // only the gradient's direction is used
		c.GradInto(c.Scale(r.scaler.Scaled(c, loss), in.weight), r.Model.Params, grads, nil)
		grads = r.scaler.Check(c, grads, 0)
	}
	c.CopyInto(r.Model.Buffers.Buffer(), statistics)
	if !ops.Defined(r.unmoved) { // in an eager step, so it is no memory of a graph
		r.unmoved = c.Release(c.Call("zeros_like", r.Model.Params.Buffer()))
	}
	c.CopyInto(r.unmoved, r.Model.Params.Buffer())
	r.weightsMoved = c.Err() == nil
	training.MoveWeights(c, r.Model.Params, grads, r.Spec.AdvAWP)
	r.Beat()
}

// newAdversary returns what the replica's job asks for, nil for none.
func newAdversary(r *Replica) (*adversary, error) {
	spec := r.Spec
	if !spec.Attacked() {
		return nil, nil
	}
	c := training.Config{Strategy: spec.Adversarial, Steps: spec.AdvSteps, Beta: spec.AdvBeta, Smoothing: spec.LabelSmoothing, PlainLoss: spec.Legacy().PlainAttackLoss}
	c.KeepBest = spec.KeepsBest()
	c.Start = map[string]attack.Start{job.InitUniform: attack.StartUniform, job.InitNormal: attack.StartNormal}[spec.AttackInit()]
	if spec.AdvNorm == job.AdvL2 {
		c.Norm = attack.L2
	}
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
