package job

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"

	"mp/data/input"
)

// This file migrates the jobs of earlier versions. A missing option gets the value that those versions used, and
// Legacy names the behaviours that have changed since.

// Legacy lists the behaviours of the versions without val-size. Their jobs keep them, so that they resume and verify bit for bit.
type Legacy struct {
	ValSizeFromPack      bool // validation uses Sizes.LegacyValSize, or 128 pixels outside a run, and ignores the model's input
	ResizeWithoutPillow  bool // validation resizes with the training loader's filter
	TiesCountAsCorrect   bool // every class that ties for the highest logit counts as a prediction
	PlainAttackLoss      bool // PGD maximizes the unmodified loss; see attack.Options.PlainLoss
	BestOfAnyEpsilon     bool // the best checkpoint may be from before eps has reached its final value
	UnrecordedReplayStop bool // a stop between the replays of a batch was logged as if it were before that batch
	ImplicitInputOptions bool // the job does not record which preprocessing options the user set
}

// Legacy returns the behaviours that a job keeps. Setting val-size on resume clears all of them.
func (s Spec) Legacy() Legacy {
	old := s.ValSize == ""
	return Legacy{old, old, old, old, old, old, old}
}

// LegacyValSize is the validation size of Legacy.ValSizeFromPack, for a pack with images of the stored size.
func (s Sizes) LegacyValSize(stored int) int {
	return max(input.MiniPlacesSize, min(stored, s.Max()))
}

// UnmarshalJSON reads a job of any version. An option that is missing from text and unset in s gets the value that
// earlier versions used.
func (s *Spec) UnmarshalJSON(text []byte) error {
	type fields Spec
	f := fields(*s)
	f.Layers = cmp.Or(f.Layers, LayersLibrary)
	f.Sampling = cmp.Or(f.Sampling, SamplingUniform)
	f.HeadLRFactor = cmp.Or(f.HeadLRFactor, 1)
	f.StoreSize = cmp.Or(f.StoreSize, StoreAuto)
	f.Store = cmp.Or(f.Store, StoreAuto)
	f.SkipBad = cmp.Or(f.SkipBad, DefaultSkipBad)
	f.ValSplit = cmp.Or(f.ValSplit, "0.1")
	if f.Channels == 0 {
		(*Spec)(&f).setNormalization(input.Default(0))
	}
	f.ValFrom = cmp.Or(f.ValFrom, ValFromPack)
	f.Fit = cmp.Or(f.Fit, input.Crop)
	f.Flip = true

	if err := json.Unmarshal(text, &f); err != nil {
		return err
	}
	if f.Adversarial == adversarialByMethod {
		f.Adversarial = AdversarialNone
	}
	f.Conv = RemoveGuard(f.Conv)
	*s = Spec(f)
	return nil
}

// RunFile returns the Layer of the job.yaml that a run of any version wrote. Unlike File, it
// defaults to --layers library.
func RunFile(name string, content []byte) Layer {
	file := File(name, content)
	return func(s *Spec) error {
		s.Layers = LayersLibrary
		return file(s)
	}
}

// LeavesGPULayersOpen reports whether layers leave --gpu-layers to the default for the devices. The job of an
// earlier run does not: if it lacks the option, the run used libtorch's layers.
func LeavesGPULayersOpen(layers ...Layer) (bool, error) {
	s := Spec{GPULayers: Auto}
	for _, layer := range layers {
		if err := layer(&s); err != nil {
			return false, err
		}
	}
	return s.GPULayers == Auto, nil
}

// fillMissingKeys prepares s for a job file that a run wrote. Such a file lists every option of its
// version, so a missing one gets the value that earlier versions used, not the recipe's default.
func (s *Spec) fillMissingKeys(hasValSize bool) {
	s.Fit = input.Crop
	s.Background = ""
	s.PixelRange = ""
	s.Flip = true
	for _, o := range Options() {
		if o.Optional { // an option that job files omit while it is zero
			reflect.ValueOf(o.Field(s)).Elem().SetZero()
		}
	}
	if !hasValSize {
		s.ValSize = ""
		s.ValFrom = ValFromPack
		s.Antialias = false
		s.setNormalization(input.Default(0))
	}
}

// omitKeysForDowngrade removes the keys that earlier versions reject from the YAML of s, if they have no
// effect. A run can then resume after a downgrade.
func (s Spec) omitKeysForDowngrade(text []byte) []byte {
	lines := []string{"fit: crop", "flip: true"}
	if s.Recipe != RecipeRobust && s.Recipe != RecipeRobust32 {
		lines = append(lines, "adv-start: 0")
	}
	if s.Recipe != RecipeFinetune {
		lines = append(lines, "linear-probe: false", "freeze-stats: false", "layer-decay: 0.0")
	}
	if !FindModel(s.Model).SupportsFusedLayers() && s.Recipe != RecipeFast && s.Recipe != RecipeRobust32 {
		lines = append(lines, "layers: library")
	}
	for _, line := range lines {
		text = bytes.Replace(text, []byte("\n"+line+"\n"), []byte("\n"), 1)
	}
	return text
}

// RecommendedValSize returns the validation size that a legacy job would get as a new job, and 0 for
// other jobs.
func (s Spec) RecommendedValSize(d input.DatasetInfo) int {
	sizes, err := ParseSizes(s.ImageSize)
	if err != nil || !s.Legacy().ValSizeFromPack { // ValSizeFromPack is true for every legacy job
		return 0
	}
	return sizes.valSize(d.MiniPlaces || s.ImageSize == s.defaultImageSize(input.MiniPlacesSize))
}

// ValSizeWarning returns a warning if a legacy job was validated at a size other than RecommendedValSize.
// Otherwise it returns "".
func (s Spec) ValSizeWarning(validated int, d input.DatasetInfo) string {
	recommended := s.RecommendedValSize(d)
	if recommended == 0 || recommended == validated {
		return ""
	}
	return fmt.Sprintf("the run trains at %d px but validates at %d px, so the reported accuracy may be misleading: use --val-size %[1]d",
		recommended, validated)
}

// HasLegacySum reports whether the job of an existing run would round differently with CoarseSum.
func (s Spec) HasLegacySum() bool { return !s.CoarseSum && s.hasManyShards() }

// KeepsLegacySum reports whether one of layers is the job of a run for which HasLegacySum is true.
func KeepsLegacySum(layers ...Layer) (bool, error) {
	for _, layer := range layers {
		s := Spec{CoarseSum: true} // Only a run's job resets the options that it lacks.
		if err := layer(&s); err != nil || s.HasLegacySum() {
			return err == nil, err
		}
	}
	return false, nil
}

// HasBiasedSum reports whether the job rounds its narrow sum to nearest, as releases up to a38c6559 did.
func (s Spec) HasBiasedSum() bool { return !s.UnbiasedSum && (s.SumBits == 16 || s.SumBits == 8) }

// ChooseNarrowRounding sets UnbiasedSum, unless one of layers is the job of a biased run with the same --sum-bits.
func (s *Spec) ChooseNarrowRounding(layers ...Layer) error {
	s.UnbiasedSum = s.HasNarrowSum()
	for _, layer := range layers {
		run := Spec{UnbiasedSum: true} // Only a run's job resets the options that it lacks.
		if err := layer(&run); err != nil {
			return err
		}
		if run.HasBiasedSum() && run.SumBits == s.SumBits {
			s.UnbiasedSum = false
		}
	}
	return nil
}

// BiasedSumWarning returns a warning if the job's rounding erases the classifier's small gradients, and otherwise "".
func (s Spec) BiasedSumWarning(classes int) string {
	const manyClasses, manyShards = 100, 16
	shards := s.RecordedShardChanges().Most(s.Shards)
	if !s.HasBiasedSum() || classes < manyClasses || shards < manyShards {
		return ""
	}
	return fmt.Sprintf("this job keeps the earlier rounding of --sum-bits %d, which is biased with %d classes and %d shards, and can raise the loss; "+
		"a new run is unbiased (see mp help upgrading)", s.SumBits, classes, shards)
}

// adversarialByMethod is the value of Adversarial with which earlier releases submitted a job with a training method.
const adversarialByMethod = "training-method (upgrade the cluster)"

// WrongGPUGradients explains why a run for which MayMeetLibtorchBugs is true may not be reproducible.
const WrongGPUGradients = "the release that trained it could compute wrong gradients for such a network on a GPU; see `mp help upgrading`"

// MayMeetLibtorchBugs reports whether a GPU job can reach a bug that the releases up to b4f0a12 did not avoid. Those
// releases recorded no version of libtorch. Built-in networks reach only the one in libtorch's bfloat16 batch norm.
func (s Spec) MayMeetLibtorchBugs() bool {
	hasOwnOperations := IsExported(s.Model) || s.TrainingMethod != ""
	usesLibtorchNorm := !s.ChannelsLast || cmp.Or(s.GPULayers, LayersLibrary) == LayersLibrary
	usesBF16Norm := s.Precision == BF16 && usesLibtorchNorm
	return hasOwnOperations || usesBF16Norm
}
