package job

import "cmp"

// This file defines the recipe robust: the recipe best with the settings that gave the highest robust accuracy in the
// same time. See model/DESIGN.md.

// The recipe trains at 1.5 times the eps of the threat.
const robustEps, robustThreatEps = "3/255", "2/255"

// robustHeldOutImages suffice to notice catastrophic overfitting.
const robustHeldOutImages = 300

// EvaluationEps returns the eps at which to evaluate the job's model: that of training, unless that
// is a recipe's default for another threat.
func (s Spec) EvaluationEps() string {
	switch linf := s.AdvNorm != AdvL2; {
	case linf && s.Recipe == RecipeRobust && s.AdvEps == robustEps:
		return robustThreatEps
	case linf && s.Recipe == RecipeRobust32 && s.AdvEps == robust32Eps:
		return robust32ThreatEps
	}
	return s.AdvEps
}

// setRobustAttack sets the attack and eps if they are unset.
func setRobustAttack(s *Spec) {
	s.Adversarial = cmp.Or(s.Adversarial, AdversarialNFGSM)
	s.AdvEps = cmp.Or(s.AdvEps, robustEps)
}

// robustSettings returns the recipe's default options and hyperparameters for model m. They are
// those of the recipe best, adapted to twice the batch size, which halves the cost of optimizer
// steps and all-reduces.
func robustSettings(m Model) (Spec, hyperparameters) {
	d := bestBase()
	hyper := m.best
	d.Recipe = RecipeRobust
	d.BatchSize = 128
	d.Warmup = 2
	hyper.ema = 0.996
	if m.Name == ModelSceneNet {
		hyper.epochs = 27
		hyper.lr = 0.15
	}
	return d, hyper
}

// setRobustSchedule sets the start and warmup of the attacks, and the number of held-out images, in
// the defaults d of job s. A randomly initialized model trains without attacks for a third of the
// epochs.
func setRobustSchedule(d *Spec, s Spec) {
	if !d.IsAdversarial() {
		return
	}
	if s.Init == "" && d.Adversarial != AdversarialFree { // Init names pretrained weights
		d.AdvStart = d.Epochs / 3
	}
	d.AdvWarmup = min(2, float64(max(0, d.Epochs-cmp.Or(s.AdvStart, d.AdvStart)))/4)
	d.AdvWatchImages = robustHeldOutImages
}
