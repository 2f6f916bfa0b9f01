package launch

import (
	"fmt"
	"slices"
	"strings"

	"mp/data/input"
	"mp/model"
	"mp/run/job"
)

// readingOptions act while a dataset's files are read.
const readingOptions = "val-split val-data labels label-column image-column split-column group-column split-values filter ignore skip-bad"

// warnOfUnusedOptions reports the options that the user named and that have no effect. These are not errors, because
// released versions accepted them.
func (b *builder) warnOfUnusedOptions() {
	s := b.Spec
	flags := b.Request.Flags.Values
	onCPU := s.Device == job.DeviceCPU || slices.Contains(b.Devices.Workers, job.DeviceCPU)
	namesResumed := s.Resume != "" && flags.Resume != resumeAuto // --resume auto repeats the command that started the run
	keepsOtherWeights := namesResumed && !isSamePretrained(flags.Pretrained, s.Pretrained)

	for _, rule := range []struct {
		options  string
		isUnused bool
		reason   string
	}{
		{"recipe", b.overridesRepeatedRecipe(), b.repeatedFile + " is a run's job file, which sets every option of a recipe"},
		{"init init-partial", namesResumed && s.Init == "" && !b.Request.Flags.Set["init"], "the weights come from --resume"},
		{"resume pretrained", flags.Init != "" && flags.Resume == "" && flags.Pretrained == "", "the weights come from --init"},
		{"pretrained", keepsOtherWeights, "the weights come from --resume"},
		{readingOptions + " store-size", !b.hasDataset(),
			"without DATA, the job uses the packs that the cluster has; pass DATA, or give the flag to the process that serves the dataset"},
		{readingOptions, b.PacksOnly && !b.keepsImages(), s.Data + " has only packs, whose images, labels and splits were fixed by `mp data pack`"},
		{"interpolation", b.Explicit.Interpolation == input.Random && s.Interpolation != input.Random,
			"random is for the course's images of 128 px, so the run uses " + s.Interpolation},
		{"adv-batch-norm adv-watch adv-precision", !s.IsAdversarial(), "the run has no --adversarial attack"},
		{"flip", s.Flip && s.Augment == job.AugmentNone, "--augment none mirrors no image"},
		{"decay-all", s.DecayAll && s.WeightDecay == 0, "--weight-decay is 0"},
		{"bn-momentum", s.BNMomentum > 0 && s.FreezeStats, "--freeze-stats keeps the running statistics"},
		{"bn-momentum freeze-stats", (s.BNMomentum > 0 || s.FreezeStats) && lacksBatchNorm(s), s.Model + " has no batch norm"},
		{"gpu-layers", onCPU && s.GPULayers != "", "the run trains on the CPU, whose kernels --layers selects"},
		{"precision", onCPU && s.Precision == job.TF32, "a CPU computes tf32 as fp32"},
	} {
		for name := range strings.FieldsSeq(rule.options) {
			if rule.isUnused && b.named[name] {
				b.host.warn(fmt.Sprintf("--%s has no effect: %s", name, rule.reason))
			}
		}
	}
}

// isSamePretrained reports whether a value of --pretrained describes the weights that a job has recorded.
func isSamePretrained(value, recorded string) bool {
	if recorded == "" {
		return value == "false"
	}
	return value == "true" || strings.HasPrefix(recorded, value)
}

// overridesRepeatedRecipe reports whether a new job has another recipe than the run that it repeats.
func (b *builder) overridesRepeatedRecipe() bool {
	if b.repeatedFile == "" || b.previous != nil {
		return false
	}
	file, err := Request{JobFiles: []string{b.repeatedFile}}.ReadExplicit()
	return err == nil && file.Recipe != b.Spec.Recipe
}

func lacksBatchNorm(s job.Spec) bool {
	if s.Graph == "" {
		return !model.HasBatchNorm(s.Model, nil)
	}
	graph, err := model.ReadGraph(s.Graph)
	return err == nil && !model.HasBatchNorm(s.Model, graph)
}
