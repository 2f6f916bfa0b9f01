package job

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"mp/internal/share"
)

// Validate reports everything in s that is impossible or contradictory, each with what to do, in one error that wraps
// ErrConfig; nil if there is nothing. It does not check whether files and devices exist.
func (s Spec) Validate() error {
	var found []string
	report := func(format string, args ...any) { found = append(found, fmt.Sprintf(format, args...)) }
	s.checkWords(report)
	s.checkNumbers(report)
	s.checkContradictions(report)
	s.checkSchedule(report)
	s.checkSizes(report)
	s.checkInput(report)
	s.checkBalance(report)
	s.checkAugmentation(report)
	s.checkAdversarial(report)
	switch len(found) {
	case 0:
		return nil
	case 1:
		return fmt.Errorf("%w: %s", ErrConfig, found[0])
	}
	return fmt.Errorf("%w, %d problems:\n  - %s", ErrConfig, len(found), strings.Join(found, "\n  - "))
}

func (s Spec) checkWords(report func(string, ...any)) {
	for _, o := range Options() {
		if v := o.Value(s); !o.allows(v) {
			report("--%s %q: must be one of %s", o.Name, v, o.choices())
		}
	}
	if Exported(s.Model) && s.Graph == "" {
		report("--model %s: the job does not include the model's graph: submit it with the exported file", s.Model)
	}
	if s.Data == "" {
		report("no dataset given: pass a folder of images or packs as DATA; `mp data synth DIR` generates a synthetic one")
	}
	if !fitsFileName(s.Name) {
		report("--name %q: use up to 64 letters, digits, dots, dashes and underscores, starting with a letter or digit", s.Name)
	}
	if n, err := strconv.Atoi(s.Device); s.Device != DeviceAuto && s.Device != DeviceCPU && (err != nil || n < 0) {
		report("--device %q: must be auto, cpu or a GPU index", s.Device)
	}
	if n, err := strconv.Atoi(s.StoreSize); s.StoreSize != StoreAuto && (err != nil || n < 16 || n > 1024) {
		report("--store-size %q: must be auto, or 16 to 1024 pixels", s.StoreSize)
	}
	if _, err := share.ParseAllowance(s.SkipBad); err != nil {
		report("--skip-bad %v", err)
	}
	if v, err := share.Parse(s.ValSplit); err != nil || v == 1 {
		report("--val-split %q: must be a fraction between 0 and 1, such as 0.1 or 10%%, or none", s.ValSplit)
	}
}

// fitsFileName says whether a run's name may end its directory's name on any file system.
func fitsFileName(name string) bool {
	for i, r := range name {
		letter := 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9'
		if !letter && (i == 0 || !strings.ContainsRune("._-", r)) {
			return false
		}
	}
	return len(name) <= 64
}

// limit is the range of a number; the upper end is included unless below is set.
type limit struct {
	option    string
	value     float64
	low, high float64
	below     bool
}

func (s Spec) checkNumbers(report func(string, ...any)) {
	for _, l := range []limit{
		{option: "epochs", value: float64(s.Epochs), low: 1, high: 100_000},
		{option: "batch-size", value: float64(s.BatchSize), low: 1, high: 65_536},
		{option: "shards", value: float64(s.Shards), low: 1, high: 65_536},
		{option: "early-stop", value: float64(s.EarlyStop), low: 0, high: 100_000},
		{option: "lr", value: s.LR, low: 0, high: 1000},
		{option: "warmup-lr", value: s.WarmupLR, low: 0, high: 1000},
		{option: "min-lr", value: s.MinLR, low: 0, high: 1000},
		{option: "warmup", value: s.Warmup, low: 0, high: 100_000},
		{option: "momentum", value: s.Momentum, low: 0, high: 1, below: true},
		{option: "weight-decay", value: s.WeightDecay, low: 0, high: 1},
		{option: "clip-grad", value: s.ClipGrad, low: 0, high: 1e9},
		{option: "ema", value: s.EMA, low: 0, high: 1, below: true},
		{option: "head-lr-factor", value: s.HeadLRFactor, low: 0, high: 1e6},
		{option: "layer-decay", value: s.LayerDecay, low: 0, high: 1},
		{option: "label-smoothing", value: s.LabelSmoothing, low: 0, high: 1, below: true},
		{option: "mixup", value: s.Mixup, low: 0, high: 100},
		{option: "cutmix", value: s.Cutmix, low: 0, high: 100},
		{option: "bn-momentum", value: s.BNMomentum, low: 0, high: 1},
		{option: "step-factor", value: s.StepFactor, low: 0, high: 1, below: true},
		{option: "min-momentum", value: s.MinMomentum, low: 0, high: 1, below: true},
		{option: "pad-crop", value: float64(s.PadCrop), low: 0, high: 512},
		{option: "crop-scale", value: s.CropScale, low: 0, high: 1},
		{option: "rand-augment", value: s.RandAugment, low: 0, high: 10},
		{option: "erase", value: s.Erase, low: 0, high: 1},
		{option: "noise", value: s.Noise, low: 0, high: 10},
		{option: "extra-fraction", value: s.ExtraFraction, low: 0, high: 1, below: true},
		{option: "adv-awp-start", value: float64(s.AdvAWPStart), low: 0, high: 100_000},
		{option: "adv-beta", value: s.AdvBeta, low: 0, high: 1000},
		{option: "adv-start", value: float64(s.AdvStart), low: 0, high: 100_000},
		{option: "adv-warmup", value: s.AdvWarmup, low: 0, high: 100_000},
		{option: "adv-clean", value: s.AdvClean, low: 0, high: 1, below: true},
		{option: "adv-awp", value: s.AdvAWP, low: 0, high: 1, below: true},
		{option: "adv-watch-images", value: float64(s.AdvWatchImages), low: 0, high: 1e9},
		{option: "val-batch", value: float64(s.ValBatch), low: 1, high: 65_536},
		{option: "threads", value: float64(s.Threads), low: 0, high: 4096},
		{option: "print-freq", value: float64(s.PrintFreq), low: 1, high: 1e9},
		{option: "checkpoint-every", value: float64(s.CheckpointEvery), low: 0, high: 1e9},
		{option: "histograms", value: float64(s.Histograms), low: 0, high: 1e6},
		{option: "keep-checkpoints", value: float64(s.KeepCheckpoints), low: 1, high: 1e6},
	} {
		switch {
		case !(l.value >= l.low && l.value <= l.high), l.below && l.value == l.high: // not NaN either
			format := "--%s %.10g: must be %.10g to %.10g"
			if l.below {
				format = "--%s %.10g: must be at least %.10g and less than %.10g"
			}
			report(format, l.option, l.value, l.low, l.high)
		}
	}
	if d, err := time.ParseDuration(cmp.Or(s.CheckpointInterval, "0")); err != nil || d < 0 {
		report("--checkpoint-interval %q: expected a duration such as 90s or 1h, or 0 for no limit", s.CheckpointInterval)
	}
	if s.LR == 0 {
		report("--lr 0: the learning rate must be positive; use `mp evaluate` to measure a model without training")
	}
}

func (s Spec) checkContradictions(report func(string, ...any)) {
	if s.Shards > 0 && s.BatchSize > 0 && s.BatchSize%s.Shards != 0 {
		report("--batch-size %d cannot be split into %d equal shards: use a multiple of --shards", s.BatchSize, s.Shards)
	}
	if s.Nesterov && s.Optimizer == AdamW {
		report("--nesterov requires --optimizer sgd or muon")
	}
	if s.Nesterov && s.Optimizer != AdamW && s.Momentum == 0 {
		report("--nesterov requires --momentum above 0")
	}
	if s.Momentum > 0 && s.Optimizer == AdamW {
		report("--momentum requires --optimizer sgd or muon")
	}
	switch {
	case s.Optimizer != Muon && (s.NSSteps != 0 || s.AuxLRFactor != 0):
		report("--ns-steps and --aux-lr-factor require --optimizer muon")
	case s.Optimizer != Muon:
	case s.NSSteps < 1 || s.NSSteps > 99:
		report("--ns-steps %d: must be 1 to 99", s.NSSteps)
	case !(s.AuxLRFactor >= 1e-6 && s.AuxLRFactor <= 1e6):
		report("--aux-lr-factor %g: must be 1e-06 to 1e+06", s.AuxLRFactor)
	}
	if s.Warmup > float64(s.Epochs) && s.Epochs > 0 {
		report("--warmup %g is longer than --epochs %d: lower --warmup", s.Warmup, s.Epochs)
	}
	if s.Conv == ConvOwn && FindModel(s.Model).Transformer {
		report("--conv own requires a convolutional model: use --model %s", convolutional())
	}
	if s.Resume != "" && s.Init != "" {
		report("--resume and --init cannot be used together: --resume continues a run, --init starts a new one")
	}
	if s.InitPartial && s.Init == "" {
		report("--init-partial requires --init FILE")
	}
}

// checkBalance reports what does not go with options for unbalanced data and for fine-tuning.
func (s Spec) checkBalance(report func(string, ...any)) {
	if s.HeadLRFactor == 0 {
		report("--head-lr-factor 0: must be positive")
	}
	if s.ClassWeights == WeightsBalanced && s.Sampling == SamplingBalanced {
		report("--class-weights balanced and --sampling balanced cannot be used together: both correct for class imbalance")
	}
	if file := s.ClassWeightsFile(); file != "" {
		report("--class-weights %q: must be %s, or a file with one line per class", file, WeightsBalanced)
	} else if s.ClassWeights != "" && s.ClassWeights != WeightsBalanced {
		if _, err := parseClassWeights(s.ClassWeights); err != nil {
			report("--class-weights: %v", err)
		}
	}
	if s.ClassWeights != "" && (s.Adversarial == AdversarialTRADES || s.Adversarial == AdversarialMART) {
		report("--class-weights cannot be used with --adversarial %s: use --sampling balanced instead", s.Adversarial)
	}
}

func (s Spec) checkSizes(report func(string, ...any)) {
	if s.ImageSize == Auto {
		return
	}
	sizes, err := ParseSizes(s.ImageSize)
	if err != nil {
		report("--%v", err)
		return
	}
	only := FindModel(s.Model).ImageSize
	for _, r := range sizes {
		if only != 0 && r.size != only {
			report("--image-size %s: %s supports only %d px images: remove --image-size", s.ImageSize, s.Model, only)
			return
		}
	}
	if last := sizes[len(sizes)-1]; s.Epochs > 0 && last.first >= s.Epochs {
		report("--image-size %s: %d px would start at epoch %d, but the last of %d epochs is %d: change --epochs or --image-size",
			s.ImageSize, last.size, last.first, s.Epochs, s.Epochs-1)
	}
}
