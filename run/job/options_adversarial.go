package job

// This file has the option table's rows for adversarial training.

func adversarialOptions() []Option {
	return inGroup(groupAdversarial, []Option{
		{
			Name: "adversarial", Field: func(s *Spec) any { return &s.Adversarial },
			Help: "adversarial training method; free replays each batch --adv-steps times, so divide the paper's epochs by that " +
				"number",
			Choices: []string{
				AdversarialNone, AdversarialPGD, AdversarialAPGD, AdversarialFGSMRS,
				AdversarialNFGSM, AdversarialFree, AdversarialTRADES, AdversarialMART,
			},
			replaces: "adv-steps adv-step-size adv-beta adv-init adv-keep", display: displayUnmarked, traits: AffectsMethod | InSummary,
		},
		{
			Name: "adv-eps", Field: func(s *Spec) any { return &s.AdvEps },
			Help: "maximum perturbation, for pixel values in [0, 1]; default: 8/255, 128/255 with --adv-norm l2, 3/255 with " +
				"--recipe robust, or 7/255 with robust32",
			applies: appliesIf(Spec.MeasuresRobustness), traits: InSummary,
		},
		{
			Name: "adv-norm", Field: func(s *Spec) any { return &s.AdvNorm }, Optional: true,
			Help:     "norm in which --adv-eps and --adv-step-size are measured; default: linf",
			Choices:  []string{AdvLinf, AdvL2},
			applies:  appliesIf(func(s Spec) bool { return s.hasIterativeAttack() || s.hasMethod() && s.MeasuresRobustness() }),
			replaces: "adv-eps adv-step-size", traits: AffectsMethod | InSummary,
		},
		{
			Name: "adv-step-size", Field: func(s *Spec) any { return &s.AdvStepSize },
			Help:    "attack step size; default: as in the method's paper, scaled by --adv-eps",
			applies: appliesIf(Spec.hasSeparateAttack), traits: AffectsMethod,
		},
		{
			Name: "adv-steps", Field: func(s *Spec) any { return &s.AdvSteps },
			Help:    "attack steps, or replays per batch with free; default: as in the method's paper",
			bounds:  between(1, 1000),
			applies: appliesIf(func(s Spec) bool { return s.IsAdversarial() && !s.hasSingleStepAttack() }), traits: AffectsMethod,
		},
		{
			Name: "adv-init", Field: func(s *Spec) any { return &s.AdvInit }, Optional: true,
			Help:    "random start of the attack; default: as in the method's paper",
			Choices: []string{InitNone, InitUniform, InitNormal}, applies: appliesIf(Spec.hasIterativeAttack), traits: AffectsMethod,
		},
		{
			Name: "adv-keep", Field: func(s *Spec) any { return &s.AdvKeep }, Optional: true,
			Help:    "attack step to train on; best has the highest loss; default: last, or best with apgd",
			Choices: []string{KeepLast, KeepBest}, applies: appliesIf(Spec.hasIterativeAttack), traits: AffectsMethod,
		},
		{
			Name: "adv-beta", Field: func(s *Spec) any { return &s.AdvBeta },
			Help:   "weight of the robust loss term; default: 6 for trades, 5 for mart",
			bounds: between(0, 1000), applies: appliesIf(Spec.hasRobustLossTerm), traits: AffectsMethod,
		},
		{
			Name: "adv-start", Field: func(s *Spec) any { return &s.AdvStart },
			Help:   "epochs of standard training before adversarial training starts",
			bounds: between(0, 100_000), applies: appliesIf(Spec.hasSeparateAttack), traits: KeptWhenExtended,
		},
		{
			Name: "adv-warmup", Field: func(s *Spec) any { return &s.AdvWarmup },
			Help:   "epochs after --adv-start over which eps ramps up from 0",
			bounds: between(0, 100_000), applies: appliesIf(Spec.IsAdversarial), traits: KeptWhenExtended,
		},
		{
			Name: "adv-clean", Field: func(s *Spec) any { return &s.AdvClean },
			Help:   "fraction of images that are not attacked, chosen at random",
			bounds: below(0, 1), applies: appliesIf(Spec.IsAdversarial), traits: AffectsMethod,
		},
		{
			Name: "adv-awp", Field: func(s *Spec) any { return &s.AdvAWP },
			Help:   "size of the adversarial weight perturbation (AWP), relative to the weight norm, such as 0.005; 0 disables AWP",
			bounds: below(0, 1), applies: appliesIf(Spec.IsAdversarial), replaces: "adv-awp-start", traits: AffectsMethod,
		},
		{
			Name: "adv-awp-start", Field: func(s *Spec) any { return &s.AdvAWPStart }, Optional: true,
			Help:   "epochs before AWP starts; 0 starts it with the attacks",
			bounds: between(0, 100_000), applies: appliesIf(Spec.IsAdversarial),
		},
		{
			Name: "adv-batch-norm", Field: func(s *Spec) any { return &s.AdvBatchNorm },
			Help: "batch norm mode during the attack; eval uses running statistics, train uses batch statistics, update also " +
				"updates the running statistics with them",
			Choices: []string{NormEval, NormTrain, NormUpdate}, applies: appliesIf(Spec.IsAdversarial), traits: ToleratedIfUnused,
		},
		{
			Name: "adv-ahead", Field: func(s *Spec) any { return &s.AdvAhead }, Optional: true,
			Help: "attack the next batch while the gradients are summed, with weights that are one update old; hides the time of a " +
				"slow network (see mp help scaling)",
			applies: appliesIf(Spec.hasIterativeAttack),
		},
		{
			Name: "adv-precision", Field: func(s *Spec) any { return &s.AdvPrecision },
			Help: "precision of the attack; same follows --precision; fp8 is bf16 with FP8 convolutions on an H100 or H200, which a CPU simulates; " +
				"mp bench attack --training --adv-precision measures which is faster on this device",
			Choices: []string{AdvSame, BF16, AdvFP8}, applies: appliesIf(Spec.IsAdversarial),
		},
		{
			Name: "adv-watch", Field: func(s *Spec) any { return &s.AdvWatch },
			Help: "action on catastrophic overfitting; tell only warns, stop ends the run, rollback restores the best weights, pgd " +
				"switches to --adversarial pgd",
			Choices: []string{WatchWarn, WatchStop, WatchRollback, WatchPGD}, applies: appliesIf(Spec.IsAdversarial),
			traits: ToleratedIfUnused,
		},
		{
			Name: "adv-watch-images", Field: func(s *Spec) any { return &s.AdvWatchImages },
			Help: "training images to hold out and attack with PGD-10 after each epoch, to select the best checkpoint; 0 keeps " +
				"the last weights; default: 500 in adversarial training, 300 with the recipes robust and robust32, or 10% of a small dataset",
			bounds: between(0, 1e9), applies: appliesIf(Spec.MeasuresRobustness),
			traits: DefaultFromMachine | AffectsMetric | AffectsBatches,
		},
	})
}
