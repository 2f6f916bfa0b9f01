package train

import (
	"context"
	"fmt"

	"mp/attack"
	"mp/attack/training"
	"mp/data/loader"
	"mp/model"
	"mp/ops"
	"mp/run/job"
	"mp/run/metrics"
	"mp/run/metrics/score"
)

// The attack on the held-out images.
const (
	// HeldOutAttackSteps is the number of PGD steps.
	HeldOutAttackSteps   = 10
	heldOutTotalStepSize = 2.5 // sum of the step sizes, as a multiple of eps
	heldOutAttackName    = "PGD-10"
)

// HeldOutMetrics are the metrics of the held-out images, without and with the attack.
type HeldOutMetrics struct{ Clean, Robust score.BatchMetrics }

// event returns m for a validation event, or nil if no image was attacked.
func (m HeldOutMetrics) event(spec *job.Spec) *metrics.Robust {
	clean := m.Clean.Score()
	robust := m.Robust.Score()
	if robust.Images == 0 {
		return nil
	}
	return &metrics.Robust{
		Attack: heldOutAttackName, Norm: spec.AttackNorm(), Eps: spec.AdvEps,
		Images: robust.Images, Top1: robust.Top1, Top5: robust.Top5, Loss: metrics.Value(robust.Loss), CleanTop1: &clean.Top1,
	}
}

// HeldOutImages returns the images to attack in the validation that is due. It returns nil after an epoch before --adv-start.
func (v *Validator) HeldOutImages() []int32 {
	if v.state.Position.Epoch < v.state.Job.Spec.AdvStart {
		return nil
	}
	return v.state.Job.HeldOut
}

// heldOutAttackConfig returns the training attack, or with a training method only --adv-norm and --adv-eps.
func heldOutAttackConfig(j *Job) (c training.Config, err error) {
	if j.isAdversarial() {
		return j.attackMethod.Config, nil
	}
	if j.Spec.AdvNorm == job.AdvL2 {
		c.Norm = attack.L2
	}
	if j.Spec.MeasuresRobustness() {
		c.Eps, err = job.ParseDistance(j.Spec.AdvEps)
	}
	return c, err
}

// heldOutAttackOptions returns the options of PGD, with the norm and final eps of the training attack.
func (j *Job) heldOutAttackOptions() attack.Options {
	return attack.Options{
		Norm: j.heldOutAttack.Norm, Eps: j.heldOutAttack.Eps, Start: attack.StartUniform, EarlyStop: true,
		Steps: HeldOutAttackSteps, StepSize: heldOutTotalStepSize * j.heldOutAttack.Eps / HeldOutAttackSteps,
	}
}

// evalRobustBatch evaluates a batch of held-out images, without and with the attack.
func (v *Validator) evalRobustBatch(ctx context.Context, b *loader.Batch) (EvalResult, error) {
	st := v.state
	options := v.state.Job.heldOutAttackOptions()
	pgd, err := attack.New("pgd", options)
	if err != nil {
		return EvalResult{}, err
	}
	net := st.AttackTarget(model.Mode{})
	batch := attack.Batch{Labels: b.Labels, Keys: attack.Keys(st.Job.Spec.Seed, 0, b.IDs)} // the same random starts in every epoch
	var out EvalResult
	err = st.env.Device.Do(ctx, func(s *ops.Scope) error {
		st.keyNoise(s, batch.Keys)
		batch.X = net.Denormalize(s, Images(s, b))
		result, err := pgd.Perturb(ctx, s, net, batch)
		if err != nil {
			return err
		}
		trial := attack.Trial{Name: "pgd", Options: options, Batch: batch, Result: result}
		s.NoGrad(func() {
			trial.Clean = net.Logits(s, batch.X)
			trial.Attacked = net.Logits(s, result.X)
		})
		if out.Diagnostics.HeldOut, err = attack.Diagnose(ctx, s, trial); err != nil {
			return err
		}
		clean := ops.Values[float32](s, s.To(trial.Clean, ops.Float32))
		attacked := ops.Values[float32](s, s.To(trial.Attacked, ops.Float32))
		if err := s.Err(); err != nil {
			return err
		}
		out.HeldOut = HeldOutMetrics{Clean: score.Evaluate(clean, b.Labels), Robust: score.Evaluate(attacked, b.Labels)}
		out.Diagnostics.Clean = attack.DiagnosePredictions(clean, b.Labels)
		return nil
	})
	return out, err
}

// checkHeldOutUnseen fails if the ledger shows that an epoch was trained on images that the job holds out.
func (j *Job) checkHeldOutUnseen(ledger Ledger) error {
	if j.HeldOut == nil {
		return nil
	}
	images := uint64(j.Sampler.Images() - len(j.Sampler.DroppedDraws(0)))
	hash := j.Sampler.Hash()
	for _, e := range ledger {
		differentImages := e.Images == images && e.Hash != hash
		if e.Images > images || differentImages {
			return fmt.Errorf("in epoch %d it was trained on images that --adv-watch-images %d holds out; specify the value that it was trained with (--adv-watch-images 0: nothing was held out), or start from its weights with --init: %w",
				e.Epoch+1, j.Spec.AdvWatchImages, job.ErrConfig)
		}
	}
	return nil
}
