package job

// This file has the option table's rows for the optimizer, the learning rate schedule and fine-tuning.

func updateOptions() []Option {
	return inGroup(groupUpdate, []Option{
		{
			Name: "optimizer", Field: func(s *Spec) any { return &s.Optimizer },
			Help:    "optimizer; muon orthogonalizes the updates of convolution and linear weights, and uses SGD for the rest",
			Choices: []string{SGD, AdamW, Muon}, replaces: "lr momentum nesterov weight-decay",
			traits: TunedForBest | InSummary,
		},
		{
			Name: "lr", Field: func(s *Spec) any { return &s.LR },
			Help:   "peak learning rate",
			bounds: between(0, 1000), check: checkLR, traits: TunedForBest | InSummary,
		},
		{
			Name: "schedule", Field: func(s *Spec) any { return &s.Schedule },
			Help: "learning rate schedule after warmup; triangular and one-cycle are PyTorch's CyclicLR and OneCycleLR, with the " +
				"peak at the end of --warmup",
			Choices:  []string{ScheduleCosine, ScheduleLinear, ScheduleOneCycle, ScheduleConstant, ScheduleStep, ScheduleTriangular},
			replaces: "schedule-clock", traits: TunedForBest | InSummary,
		},
		{
			Name: "milestones", Field: func(s *Spec) any { return &s.Milestones }, Optional: true,
			Help: "epochs after which --schedule step lowers the learning rate, such as 100,150; default: after 50% and 75% of " +
				"--epochs",
			applies: requires("--schedule step", Spec.hasStepSchedule), display: displayOwnLine, traits: InSummary | AcceptsList,
		},
		{
			Name: "step-factor", Field: func(s *Spec) any { return &s.StepFactor }, Optional: true,
			Help:   "learning rate multiplier at each of --milestones; 0 uses 0.1",
			bounds: below(0, 1), applies: requires("--schedule step", Spec.hasStepSchedule),
		},
		{
			Name: "schedule-clock", Field: func(s *Spec) any { return &s.ScheduleClock }, Optional: true,
			Help: "when the schedule is evaluated; ahead uses the next step's value, epoch keeps one value per epoch, interpolated " +
				"is linear between the epochs' values; default: step",
			Choices: []string{ClockStep, ClockAhead, ClockEpoch, ClockInterpolated},
		},
		{
			Name: "min-lr", Field: func(s *Spec) any { return &s.MinLR }, Optional: true,
			Help:    "learning rate at the end of --schedule cosine; 0 uses 1e-8",
			bounds:  between(0, 1000),
			applies: requires("--schedule cosine", func(s Spec) bool { return s.Schedule == ScheduleCosine }),
		},
		{
			Name: "warmup", Field: func(s *Spec) any { return &s.Warmup },
			Help:   "learning rate warmup, in epochs",
			bounds: between(0, 100_000), traits: TunedForBest | InSummary,
		},
		{
			Name: "warmup-lr", Field: func(s *Spec) any { return &s.WarmupLR }, Optional: true,
			Help:   "learning rate at the start of the warmup, as in timm",
			bounds: between(0, 1000),
			applies: requires("--warmup above 0, and a schedule other than triangular and one-cycle",
				func(s Spec) bool { return s.Warmup > 0 && !s.hasCyclicSchedule() }),
		},
		{
			Name: "momentum", Field: func(s *Spec) any { return &s.Momentum },
			Help:   "momentum factor of SGD and Muon",
			bounds: below(0, 1), applies: requires("--optimizer sgd or muon", Spec.hasMomentum), traits: TunedForBest,
		},
		{
			Name: "min-momentum", Field: func(s *Spec) any { return &s.MinMomentum }, Optional: true,
			Help: "momentum at the peak learning rate of --schedule triangular or one-cycle; it cycles from --momentum to this and " +
				"back; 0 keeps it constant",
			bounds: below(0, 1),
			applies: requires("--optimizer sgd, and --schedule triangular or one-cycle",
				func(s Spec) bool { return s.Optimizer == SGD && s.hasCyclicSchedule() }),
		},
		{
			Name: "betas", Field: func(s *Spec) any { return &s.Betas }, Optional: true,
			Help:  "decay rates of AdamW's two moments; default: 0.9,0.999",
			check: checkBetas, applies: requires("--optimizer adamw", func(s Spec) bool { return s.Optimizer == AdamW }),
			display: displayOwnLine,
		},
		{
			Name: "nesterov", Field: func(s *Spec) any { return &s.Nesterov },
			Help:    "use Nesterov momentum with SGD or Muon",
			applies: requires("--optimizer sgd or muon", Spec.hasMomentum), traits: TunedForBest,
		},
		{
			Name: "ns-steps", Field: func(s *Spec) any { return &s.NSSteps },
			Help:   "Newton-Schulz iterations per Muon update; recipes other than fast use 5",
			bounds: between(1, 99), applies: requires("--optimizer muon", Spec.usesMuon),
		},
		{
			Name: "aux-lr-factor", Field: func(s *Spec) any { return &s.AuxLRFactor },
			Help: "learning rate multiplier for the parameters that Muon leaves to SGD, which are biases, norms, embeddings and the " +
				"last layer; other recipes and models use 2",
			bounds: between(1e-6, 1e6), applies: requires("--optimizer muon", Spec.usesMuon),
		},
		{
			Name: "weight-decay", Field: func(s *Spec) any { return &s.WeightDecay },
			Help:   "weight decay coefficient; decoupled from the gradient with AdamW and Muon",
			bounds: between(0, 1), traits: TunedForBest,
		},
		{
			Name: "decay-all", Field: func(s *Spec) any { return &s.DecayAll },
			Help:   "also apply weight decay to normalization layers and biases",
			traits: TunedForBest,
		},
		{
			Name: "clip-grad", Field: func(s *Spec) any { return &s.ClipGrad },
			Help:   "maximum gradient norm; 0 disables gradient clipping",
			bounds: between(0, 1e9), traits: TunedForBest,
		},
		{
			Name: "ema", Field: func(s *Spec) any { return &s.EMA },
			Help: "decay rate per step of the exponential moving average (EMA) of the weights, which validation uses; 0 disables " +
				"EMA",
			bounds: below(0, 1),
		},
		{
			Name: "ema-warmup", Field: func(s *Spec) any { return &s.EMAWarmup }, Optional: true,
			Help: "how the EMA starts; ramp raises its decay from 0.1, none uses --ema from the first step, copy follows the " +
				"weights until --warmup ends; default: ramp, or none with --linear-probe",
			Choices: []string{EMARamp, EMANone, EMACopy}, applies: requires("--ema above 0", Spec.hasEMA),
		},
		{
			Name: "ema-stats", Field: func(s *Spec) any { return &s.EMAStats }, Optional: true,
			Help:    "batch norm statistics of the EMA; copy uses those of the current weights; default: average",
			Choices: []string{EMAAverage, EMACopy}, applies: requires("--ema above 0", Spec.hasEMA),
		},
		{
			Name: "freeze", Field: func(s *Spec) any { return &s.Freeze },
			Help: "comma-separated layers to freeze, including their batch norm statistics, such as stem,layer1; backbone freezes " +
				"all but the last layer, or an exported network's module of that name; as-exported freezes what was frozen in PyTorch; default: none",
			display: displayOwnLine, traits: AcceptsList,
		},
		{
			Name: "head-lr-factor", Field: func(s *Spec) any { return &s.HeadLRFactor },
			Help:   "learning rate multiplier for the last layer; useful for a new head on pretrained --init weights",
			bounds: between(0, 1e6), check: checkPositive, traits: TunedForBest,
		},
		{
			Name: "layer-decay", Field: func(s *Spec) any { return &s.LayerDecay },
			Help: "layer-wise learning rate decay; the layers before the head form 12 groups, each with this factor times the " +
				"learning rate of the next; 0 disables it",
			bounds: between(0, 1), traits: TunedForBest,
		},
		{
			Name: "linear-probe", Field: func(s *Spec) any { return &s.LinearProbe },
			Help: "use the first epoch to fit the head to cached features of the initial weights",
		},
		{
			Name: "freeze-stats", Field: func(s *Spec) any { return &s.FreezeStats },
			Help: "keep batch norm in evaluation mode, with the initial running statistics; its weights are still trained",
		},
		{
			Name: "class-weights", Field: func(s *Spec) any { return &s.ClassWeights },
			Help: "per-class loss weights; balanced (inverse class frequency), or a file with one line per class, such as \"beach " +
				"1.5\"; default: equal weights",
			display: displayOwnLine, format: Spec.formatClassWeights,
		},
	})
}
