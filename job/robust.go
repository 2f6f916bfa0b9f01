package job

import "cmp"

// This file is the recipe robust: best, with what model/DESIGN.md has found to resist most in the same time.

// robustChoices fills in the choices that the recipe makes where s has none. Training has half again the radius at which it is measured, 2/255.
func robustChoices(s *Spec) {
	s.Adversarial, s.AdvEps = cmp.Or(s.Adversarial, AdversarialNFGSM), cmp.Or(s.AdvEps, "3/255")
}

// robustSettings are those of best for batches of twice the size, in which the update and the sum between workers cost half as much.
func robustSettings(m Model) (Spec, settings) {
	d, r := bestBase(), m.best
	d.Recipe, d.BatchSize, d.Warmup = RecipeRobust, 128, 2
	r.ema = 0.996
	if m.Name == ModelSceneNet {
		r.epochs, r.lr = 27, 0.15
	}
	return d, r
}

// robustSchedule divides the epochs of d. A network that starts at random trains naturally for a third of them.
func robustSchedule(d *Spec, s Spec) {
	if !d.Attacked() {
		return
	}
	if s.Init == "" && d.Adversarial != AdversarialFree {
		d.AdvStart = d.Epochs / 3
	}
	d.AdvWarmup = min(2, float64(max(0, d.Epochs-cmp.Or(s.AdvStart, d.AdvStart)))/4)
	d.AdvWatchImages = 300
}
