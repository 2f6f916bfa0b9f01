package train

import (
	"context"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/attack/training"
	"mp/data"
	"mp/data/loader"
	"mp/model"
	"mp/ops"
	"mp/run/job"
)

// adversary runs the training attack on a shard. Its result depends only on the job, the state and
// the shard's samples. A nil adversary stands for natural (non-adversarial) training in the methods
// that check for it.
type adversary struct {
	state  *State
	backup *modelBackup // the running statistics and weights from before the shard, which are restored after it

	diagnostics attack.Diagnostics // since the last validation
	counts      torch.Tensor       // images with zero or non-finite gradients; on the device, not yet added to diagnostics
}

// Salts that give each use of a sample's random key an independent stream.
const (
	saltAttack uint64 = iota + 1
	saltClean
)

// attackPhase determines which kernels an adversarial update launches. It is the zero value in natural training.
type attackPhase struct {
	method          *training.Method
	started         bool         // the natural epochs of --adv-start are over
	perturbsImages  bool         // eps is above 0
	perturbsWeights bool         // adversarial weight perturbation (AWP) is active
	cache           torch.Tensor // a shard's buffer in the attackCache; undefined unless it is attacked ahead
}

func (p attackPhase) isFree() bool { return p.method != nil && p.method.Strategy == training.Free }

// currentAttack returns the current training attack, or nil in natural training. With --adv-watch
// pgd it is PGD after catastrophic overfitting.
func (st *State) currentAttack() *training.Method {
	if st.Job.Spec.AdvWatch == job.WatchPGD && st.History.Ledger.EverCollapsed() {
		return st.Job.pgdFallback
	}
	return st.Job.attackMethod
}

// attackFolding returns how the training attack folds the network.
func (j *Job) attackFolding() ops.Folding {
	return ops.Folding{IsEnabled: true, FP8: j.Spec.AdvPrecision == job.AdvFP8}
}

// updatesSinceStart returns the number of updates from --adv-start to p. It is negative before that epoch.
func (a *adversary) updatesSinceStart(p Position) int {
	j := a.state.Job
	return j.Updates(p) - j.Spec.AdvStart*j.StepsPerEpoch()
}

// eps returns the epsilon of the update at p: 0 before --adv-start, then rising linearly during --adv-warmup.
func (a *adversary) eps(p Position) float64 {
	j := a.state.Job
	eps := j.attackMethod.Eps
	updates := float64(a.updatesSinceStart(p))
	if updates < 0 {
		return 0
	}
	if warmup := j.Spec.AdvWarmup * float64(j.StepsPerEpoch()*j.Spec.Replays()); updates < warmup {
		eps *= updates / warmup
	}
	return eps
}

// phase returns the phase of the update at p, which is in the current epoch.
func (a *adversary) phase(p Position) attackPhase {
	if a == nil {
		return attackPhase{}
	}
	st := a.state
	j := a.state.Job
	started := a.updatesSinceStart(p) >= 0
	awpStarted := j.Spec.AdvAWP > 0 && p.Step >= j.Spec.AdvAWPStart*j.StepsPerEpoch()
	return attackPhase{method: st.currentAttack(), started: started, perturbsImages: a.eps(p) > 0, perturbsWeights: started && awpStarted}
}

// packInputs serializes the inputs of a shard's attack for unpackInputs. It returns nil if there is no attack.
func (a *adversary) packInputs(b *loader.Batch, p Position) ([]byte, error) {
	phase := a.phase(p)
	if phase.isFree() {
		return a.packFreeInputs(b), nil
	}
	if !phase.perturbsImages {
		return nil, nil
	}
	// A static attack keeps its varying arguments in tensors, so that a CUDA graph can capture it.
	static, err := phase.method.Attack(a.eps(p))
	if err != nil {
		return nil, err
	}
	keys := attack.StartKeys(attack.Keys(a.state.Job.Spec.Seed^saltAttack, uint64(a.state.Job.Updates(p)), b.Draws))
	return slices.Concat(ops.BytesOf(static.EpsAndStepSize()), ops.BytesOf(keys)), nil
}

// forward perturbs a shard's images, and with AWP the weights, and then computes the logits and loss.
func (a *adversary) forward(ctx context.Context, s *ops.Scope, in shardInputs) (result forwardResult) {
	if s.Err() != nil {
		return result
	}
	attacked := in.images
	if in.phase.isFree() {
		result.images, result.signs = a.applyFreePerturbation(s, in)
		attacked = result.images
	} else if in.phase.perturbsImages {
		attacked = s.Run(func(c *ops.Scope) torch.Tensor { return a.attackShard(ctx, c, in) })
	}
	if in.phase.perturbsWeights {
		a.perturbWeights(s, in, attacked)
	}
	result.logits, result.loss = a.computeLoss(s, in, attacked)
	return result
}

// computeLoss runs the model in training mode on the attacked images, and on the clean ones if the
// training method's loss uses both. It returns the logits of the attacked images, and the loss.
func (a *adversary) computeLoss(s *ops.Scope, in shardInputs, attacked torch.Tensor) (logits, loss torch.Tensor) {
	st := a.state
	mode := model.Mode{Train: true, Keys: in.keys}
	if !in.phase.started || !in.phase.method.NeedsCleanLogits() {
		logits = st.forward(s, attacked, mode)
		return logits, s.CrossEntropy(logits, in.targets, st.Job.lossSmoothing(), ops.ReduceMean)
	}
	var z training.Logits
	z.Clean = st.forward(s, in.images, mode)
	z.Attacked = st.forward(s, attacked, mode)
	return z.Attacked, in.phase.method.Loss(s, z, in.targets)
}

// attackedRows returns the rows of a batch that --adv-clean does not exempt. Each sample's own key decides.
func (a *adversary) attackedRows(b *loader.Batch) (rows []int64) {
	cleanFraction := a.state.Job.Spec.AdvClean
	for i, key := range b.Keys {
		staysClean := cleanFraction > 0 && data.NewRand(key, saltClean).Float64() < cleanFraction
		if !staysClean {
			rows = append(rows, int64(i))
		}
	}
	return rows
}

// attackShard returns the attacked images [N C S S] of the current update. The running statistics change only with
// --adv-batch-norm update.
func (a *adversary) attackShard(ctx context.Context, s *ops.Scope, in shardInputs) torch.Tensor {
	st := a.state
	if st.previous != nil {
		return a.findOrRepeatAttack(ctx, s, in)
	}
	attacked := a.perturbImages(ctx, s, in)
	if st.Job.Spec.AdvBatchNorm == job.NormTrain {
		s.CopyInto(st.Model.Buffers.Buffer(), a.backup.statistics)
	}
	return attacked
}

// perturbImages returns a shard's normalized images [N C S S] after the attack. --adv-batch-norm
// selects the model's mode during the attack. It also counts zero and non-finite gradients for the diagnostics.
func (a *adversary) perturbImages(ctx context.Context, s *ops.Scope, in shardInputs) torch.Tensor {
	st := a.state
	spec := &a.state.Job.Spec
	n := in.n
	static, err := in.phase.method.Attack(in.phase.method.Eps) // The update's eps is an input.
	if err != nil {
		s.Fail(err)
		return torch.Tensor{}
	}
	var index torch.Tensor // the attacked rows; undefined if all are attacked
	if spec.AdvClean > 0 {
		rows := a.attackedRows(in.batch)
		if n = len(rows); n == 0 {
			return in.images
		}
		if n < in.n {
			index = ops.From(s, rows, int64(n))
		}
	}
	selectRows := func(t torch.Tensor) torch.Tensor {
		if ops.Defined(index) {
			return s.Rows(t, index)
		}
		return t
	}
	net := st.AttackTarget(model.Mode{Train: spec.AdvBatchNorm != job.NormEval, Keys: selectRows(in.keys), Folding: st.Job.attackFolding()})
	if spec.AttacksInBF16() {
		net.DType = ops.BFloat16
	}
	if st.scaler != nil { // Match the logit gradient of a misclassified sample in the training pass.
		net.Scaling.Scale = s.Scale(st.scaler.DeviceScale(), 1/float64(spec.BatchSize))
	}
	batch := attack.StaticBatch{X: net.Denormalize(s, selectRows(in.images)), Labels: selectRows(in.labels), Keys: selectRows(in.attack.keys), EpsAndStepSize: in.attack.epsAndStepSize}
	mixesLabels := spec.Mixup > 0 || spec.Cutmix > 0 // With class weights alone, an image still has one label.
	if in.classes > 0 && mixesLabels {
		batch.Soft = selectRows(in.targets)
		batch.Smoothing = st.Job.lossSmoothing()
	}
	result, err := static.Perturb(ctx, s, net, batch)
	if err != nil {
		s.Fail(err)
		return torch.Tensor{}
	}
	// Each image's largest absolute input gradient.
	peaks := result.GradientPeak
	if st.scaler != nil { // An attack that overflowed is weaker, so its update is skipped.
		peaks = st.scaler.Check(s, peaks, 1)
	}
	a.countGradients(s, peaks, n)

	attacked := net.Normalize(s, result.X)
	if !ops.Defined(index) {
		return attacked
	}
	all := s.Scale(in.images, 1)
	s.PutRows(all, index, attacked)
	return all
}

// perturbWeights applies AWP: it moves the weights along the gradient of this shard's loss, until the backup is restored.
func (a *adversary) perturbWeights(s *ops.Scope, in shardInputs, attacked torch.Tensor) {
	st := a.state
	spec := &a.state.Job.Spec
	c := s.Child()
	defer c.Close()
	grads := c.Call("zeros_like", st.Model.Params.Buffer())
	statistics := a.backup.statistics
	if spec.AdvBatchNorm == job.NormUpdate {
		statistics = c.Scale(st.Model.Buffers.Buffer(), 1)
	}
	_, loss := a.computeLoss(c, in, attacked)
	if st.scaler == nil {
		c.GradInto(loss, st.Model.Params, grads, nil)
	} else { // Only the gradient's direction is used, so it need not be unscaled.
		c.GradInto(c.Scale(st.scaler.Scaled(c, loss), in.weight), st.Model.Params, grads, nil)
		grads = st.scaler.Check(c, grads, 0)
	}
	c.CopyInto(st.Model.Buffers.Buffer(), statistics)
	a.backup.saveWeights(c)
	training.PerturbWeights(c, st.Model.Params, grads, spec.AdvAWP)
	s.SetWeightCache(nil) // It stays valid for the next shard, which starts from the restored weights.
	st.env.OnProgress()
}
