package train

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"mp/data/augment"
	"mp/data/input"
	"mp/model"
	"mp/model/network"
	"mp/model/optim"
	"mp/ops/pixel"
	"mp/run/job"
)

// This file translates a job's options into the configurations of other packages.

// ModelOptions returns the options of a job's model for a dataset with the given number of classes.
func ModelOptions(s job.Spec, classes int) (model.Options, error) {
	o := model.Options{
		Classes: cmp.Or(s.ParseOutputs().Count, classes), Seed: s.Seed, ChannelsLast: s.ChannelsLast, FrozenStats: s.FreezeStats, NormMomentum: s.BNMomentum,
		Kernels: network.SelectKernels(s, network.ForTraining),
	}
	if s.Graph != "" {
		var err error
		if o.Graph, err = model.ReadGraph(s.Graph); err != nil {
			return o, fmt.Errorf("%s: %w", s.Model, err)
		}
		if err := checkHeadOptions(s, o.Graph); err != nil {
			return o, err
		}
		if s.DropPath > 0 {
			if o.Graph, err = o.Graph.WithDropPath(s.DropPath); err != nil {
				return o, err
			}
		}
	}
	if s.Freeze == "" {
		return o, nil
	}
	if o.Graph.HasStructure() {
		return withFrozenTensors(o, s)
	}
	layers, head, err := model.ListLayers(s.Model, o)
	if err == nil {
		o.Frozen, err = s.FrozenLayers(layers, head)
	}
	return o, err
}

// withFrozenTensors applies --freeze to the options of a graph with a structure.
func withFrozenTensors(o model.Options, s job.Spec) (_ model.Options, err error) {
	var tensors []job.TensorInfo
	for _, t := range o.Graph.ListTensors() {
		tensors = append(tensors, job.TensorInfo(t))
	}
	if o.FrozenTensors, err = s.FrozenTensors(tensors); err != nil {
		return o, err
	}
	isAsExported := slices.Contains(s.FreezePatterns(), job.FreezeAsExported)
	for _, head := range o.Graph.Structure.Heads {
		if isAsExported && o.Classes != o.Graph.Classes && o.FrozenTensors[head.Weight] {
			return o, fmt.Errorf("%w: %s has %d classes and the dataset %d, but its head is frozen, so a new one would stay random: "+
				"export it with the dataset's classes, or with requires_grad=True for %s", job.ErrConfig, s.Model, o.Graph.Classes, o.Classes, head.Weight)
		}
	}
	return o, nil
}

// noHead says why model.HasLinearHead is false for an exported network.
const noHead = "does not end with a plain linear layer or convolution (a final step such as logits / T hides it)"

// checkHeadOptions rejects the options that need the classifier head, if an exported network has none.
func checkHeadOptions(s job.Spec, g *model.Graph) error {
	if s.LinearProbe && !model.HasLinearHead(s.Model, g) {
		return fmt.Errorf("%w: %s %s, so the linear probe has no head to fit: export it without that step, or add --linear-probe=false",
			job.ErrConfig, s.Model, noHead)
	}
	// With a structure, backbone may name a module.
	if g.HasStructure() || !slices.Contains(s.FreezePatterns(), job.FreezeBackbone) || model.Head(s.Model, g) != "" {
		return nil
	}
	return fmt.Errorf("%w: %s %s, so --freeze backbone would freeze every layer: export it without that step, or name the layers to freeze",
		job.ErrConfig, s.Model, noHead)
}

// ScheduleOf returns the learning rate schedule of a job with the given number of steps per epoch.
func ScheduleOf(s job.Spec, steps int) (optim.Schedule, error) {
	drops, err := s.MilestoneEpochs()
	if err != nil {
		return optim.Schedule{}, fmt.Errorf("%w: %w", job.ErrConfig, err)
	}
	schedule, err := optim.NewSchedule(optim.ScheduleConfig{
		Kind: s.Schedule, Base: s.LR, Warmup: s.Warmup, Epochs: s.Epochs, Steps: steps * s.Replays(), Clock: s.ScheduleClock,
		First: s.WarmupLR, Last: s.MinLR, Milestones: drops, Factor: cmp.Or(s.StepFactor, 0.1),
		MaxMomentum: s.Momentum, MinMomentum: s.MinMomentum,
	})
	if err != nil {
		return schedule, fmt.Errorf("%w: %w", job.ErrConfig, err)
	}
	// The linear probe replaces the first steps, so the schedule is compressed into the remaining
	// updates.
	return schedule.After(s.ProbeSteps(steps) * s.Replays()), nil
}

// emaConfig returns the settings of the exponential moving average of the weights.
func emaConfig(j *Job) optim.EMAConfig {
	s := &j.Spec
	c := optim.EMAConfig{Decay: s.EMA, Warmup: s.RampsEMA(), CopyStatistics: s.EMAStats == job.EMACopy}
	if s.EMAWarmup == job.EMACopy { // The ramp starts with the last update of the learning rate warm-up (Gowal et al., 2020).
		c.Start = max(j.Schedule.Warmup-1, 0)
	}
	return c
}

// layerDecayGroups is the number of learning rates below the head's, with --layer-decay.
const layerDecayGroups = 12

// optimizerConfig returns the optimizer's settings, including the learning rate factor of each
// parameter.
func optimizerConfig(s job.Spec, m *model.Model) optim.Config {
	c := optim.DefaultConfig(s.Optimizer)
	c.Momentum = s.Momentum
	c.Nesterov = s.Nesterov
	c.WeightDecay = s.WeightDecay
	c.Beta1, c.Beta2, _ = s.AdamBetas() // The job has been validated.
	// Settings of Muon: Newton-Schulz iterations, the learning rate factor of the parameters that
	// use SGD instead, and custom CPU kernels. Matrix selects the parameters that Muon
	// orthogonalizes.
	c.Iterations = s.NSSteps
	c.AuxFactor = s.AuxLRFactor
	c.Tuned = m.Kernels().TunedProducts
	c.Matrix = func(name string) bool { return !m.NoDecay(name) && !m.InHead(name) }
	if s.HeadLRFactor != 1 || s.LayerDecay != 0 {
		c.Factor = func(name string) float64 {
			if m.InHead(name) {
				return s.HeadLRFactor
			}
			return math.Pow(cmp.Or(s.LayerDecay, 1), float64(m.Depth(name, layerDecayGroups)))
		}
	}
	return c
}

// augmentationRecipe returns the augmentation of the training images.
func augmentationRecipe(j *Job) (augment.Recipe, error) {
	return newAugmentation(j.Spec, j.Input, j.Data.Train)
}

// storedImages describes the records of a pack.
type storedImages interface {
	HasWholeImages() bool
	ImageSize() int
}

// newAugmentation returns the preset of --augment, adjusted by the other options.
func newAugmentation(s job.Spec, in input.Spec, images storedImages) (augment.Recipe, error) {
	r, err := augment.NewRecipe(s.Augment)
	r.Mixup = s.Mixup
	r.Cutmix = s.Cutmix
	r.NoFlip = !s.Flip
	r.PadCrop = s.PadCrop
	r.Reflect = s.PadMode == job.PadReflect
	r.CropScale = s.CropScale
	r.RandAugment = s.RandAugment
	r.Erase = cmp.Or(s.Erase, r.Erase)
	r.ColorJitter = s.ColorJitter
	r.Lighting = s.Lighting
	r.MixPerShard = s.MixMode == job.MixShard
	if s.EraseMode == job.EraseNoise && r.Erase > 0 {
		r.EraseNoise = new(pixel.OutSpec{}.Normalized(in.Mean, in.Std))
	}
	r.Bicubic = s.Augment == job.AugmentCrop && s.Interpolation == input.Bicubic
	if images.HasWholeImages() || s.Antialiases(images.ImageSize()) {
		r.Antialias = pixel.SmoothBilinear
		if s.Interpolation == input.Bicubic {
			r.Antialias = pixel.SmoothBicubic
		}
	}
	return r, err
}
