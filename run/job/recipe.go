package job

import (
	"cmp"
	"fmt"

	"mp/data/input"
)

// This file computes a recipe's defaults. The recipes are course, fast, best, robust, robust32 and finetune, and the
// published ones in recipes/, which reproduce other authors' results.

// muonLR is Muon's learning rate where no recipe is tuned for it, as in its reference implementation.
const muonLR = 0.02

// courseBase returns the model-independent defaults of the recipe course.
func courseBase() Spec {
	return Spec{
		Recipe: RecipeCourse, BatchSize: 256, Shards: 1, ImageSize: Auto,
		Schedule: ScheduleCosine, Warmup: 5, DecayAll: true,
		Augment:   AugmentCourse,
		StoreSize: StoreAuto, Store: StoreAuto, SkipBad: DefaultSkipBad,
		ValSplit: "0.1", ValBatch: 100, Scale: Auto, Interpolation: "random",
		HeadLRFactor: 1, Sampling: SamplingUniform,
		Device: DeviceAuto, Precision: FP32,
		PrintFreq: 10, KeepCheckpoints: 2, Pictures: true,
	}
}

// bestBase returns the model-independent defaults of the recipe best. The other recipes except
// course start from them.
func bestBase() Spec {
	return Spec{
		Recipe: RecipeBest, BatchSize: 64, Shards: 1, ImageSize: Auto,
		Schedule: ScheduleCosine, Warmup: 4, Nesterov: true,
		Augment: AugmentBest, LabelSmoothing: 0.1,
		StoreSize: StoreAuto, Store: StoreAuto, SkipBad: DefaultSkipBad,
		ValSplit: "0.1", ValBatch: 100, Scale: ScaleNone, Interpolation: "bilinear",
		HeadLRFactor: 1, Sampling: SamplingUniform,
		Device: DeviceAuto, Precision: FP32, ChannelsLast: true,
		PrintFreq: 10, KeepCheckpoints: 2, Pictures: true,
	}
}

// Default returns the recipe's defaults. They depend on these options of s: recipe, model, conv, optimizer,
// augmentation, adversarial training, epochs and scale-batch. If unset, the recipe is best, conv is library, and the model is
// the recipe's or scenenet. The error wraps ErrConfig if the recipe, model or conv is unknown.
func Default(s Spec) (Spec, error) {
	if s.Recipe == "" {
		s.Recipe = RecipeBest
	}
	info := FindRecipe(s.Recipe)
	s.Model = cmp.Or(s.Model, info.Model(), ModelSceneNet)
	if s.Conv == "" {
		s.Conv = ConvLibrary
	}
	for _, o := range Options() {
		if o.Name == "recipe" || o.Name == "model" || o.Name == "conv" {
			if err := o.Set(&s, o.Value(s)); err != nil {
				return Spec{}, fmt.Errorf("%w: %w", ErrConfig, err)
			}
		}
	}

	usesMethod := (s.hasMethod() || info.HasMethod()) && !s.IsAdversarial() // Validate rejects a job with both
	if usesMethod {
		s.Adversarial = "" // start from the recipe with its attack, which setMethodDefaults removes
	}

	m := FindModel(s.Model)
	d := bestBase()
	hyper := m.best
	switch s.Recipe {
	case RecipeRobust:
		setRobustAttack(&s)
		d, hyper = robustSettings(m)
	case RecipeRobust32:
		setRobust32Attack(&s)
		d, hyper = robust32Settings(m, s)
	case RecipeFast:
		d, hyper = fastSettings(m, s)
	case RecipeFinetune:
		d, hyper = finetuneSettings(s.Optimizer)
	case RecipeCourse:
		d = courseBase()
		hyper = m.course
		if s.Conv == ConvOwn && m.ownConvEpochs > 0 {
			hyper.epochs = m.ownConvEpochs
		}
	}
	if info.isPublished() {
		d, hyper = info.baseSettings(&s)
	}

	d.ValSize = Auto
	d.ValFrom = ValFromFiles
	d.Flip = true
	d.Antialias = true
	d.Fit = input.Crop
	d.Background = input.White
	d.PixelRange = Auto
	d.setNormalization(input.Default(0))
	d.Model = s.Model
	d.Graph = s.Graph
	d.Conv = s.Conv
	d.Epochs = hyper.epochs
	if IsExported(m.Name) {
		d.Layers = cmp.Or(d.Layers, LayersPacked)
	}
	if m.SupportsFusedLayers() {
		d.Layers = cmp.Or(d.Layers, LayersFused)
	}
	d.Layers = cmp.Or(d.Layers, LayersLibrary)

	d.Optimizer = hyper.optimizer
	d.LR = hyper.lr
	d.Momentum = hyper.momentum
	d.WeightDecay = hyper.weightDecay
	d.ClipGrad = hyper.clipGrad
	d.EMA = hyper.ema
	switch {
	case s.Optimizer == AdamW && hyper.optimizer != AdamW:
		d.Optimizer = AdamW
		d.LR = 0.002
		d.Momentum = 0
		d.WeightDecay = 0.05
	case s.Optimizer == SGD && hyper.optimizer != SGD:
		d.Optimizer = SGD
		d.LR = 0.1
		d.Momentum = 0.9
		d.WeightDecay = 1e-4
	case s.Optimizer == Muon && hyper.optimizer != Muon:
		d.Optimizer = Muon
		d.LR = muonLR
		d.Momentum = 0.9
		d.WeightDecay = 0.02
	}

	keepsRecipeLR := d.Recipe == RecipeFinetune || d.Recipe == RecipeCourse
	if d.Optimizer == AdamW && !keepsRecipeLR && s.hasPretrainedWeights() {
		d.LR = 1e-4 // the default for random weights would destroy pretrained ones
	}
	if d.Optimizer == Muon {
		d.NSSteps = cmp.Or(d.NSSteps, 5)         // Newton-Schulz iterations
		d.AuxLRFactor = cmp.Or(d.AuxLRFactor, 2) // multiplier for the SGD parameters
	}
	d.Nesterov = d.Nesterov && d.Optimizer != AdamW
	if s.Augment == AugmentStrong {
		d.Mixup = 0.2
		d.Cutmix = 1
	}

	setAdversarialDefaults(&d, s)
	if s.Epochs > 0 {
		d.Epochs = s.Epochs
	}
	d.TiesByLoss = true
	d.StopOnPlateau = d.Recipe == RecipeFinetune && s.EarlyStop > 0
	if d.Recipe != RecipeCourse {
		d.Warmup = min(d.Warmup, float64(d.Epochs)/5) // a longer warm-up would take too much of a short run
	}
	if s.Schedule == ScheduleTriangular {
		d.Warmup = float64(d.Epochs) / 2
	}

	switch d.Recipe {
	case RecipeRobust:
		setRobustSchedule(&d, s)
	case RecipeRobust32:
		setRobust32Schedule(&d, s)
	}
	if info.isPublished() {
		info.applyOptions(&d, s)
	}
	if usesMethod {
		setMethodDefaults(&d, s)
	}
	d.ScaleBatch = s.ScaleBatch
	return d.withScaledBatch(d.BatchScale()), nil
}

// AdaptBatchSize adapts the default batch size of a new job to the number of training images. It applies only to
// the recipes fast and finetune, and only if every shard still gets an image.
func (s *Spec) AdaptBatchSize(images int) {
	size := map[string]int{RecipeFast: fastBatchFor(images), RecipeFinetune: finetuneBatchFor(images)}[s.Recipe]
	size = scaleBatchSize(size, s.BatchScale())
	isDefault := s.Resume == "" && !s.IsExplicit("batch-size")
	if size > 0 && isDefault && size >= s.Shards {
		s.BatchSize = size
	}
}
