package launch

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"mp/internal/sharding"
	"mp/run/job"
)

// checkBatchScaleIsKept rejects another --scale-batch for a resumed or repeated run, which leaves no default to scale.
func (b *builder) checkBatchScaleIsKept() error {
	k := b.Spec.BatchScale()
	if p := b.previous; p != nil {
		if k == p.spec.BatchScale() {
			return nil
		}
		return fmt.Errorf("%w: --scale-batch %g: a resumed run keeps its factor of %g: set --batch-size and --lr instead, or start a new run with --init",
			job.ErrConfig, k, p.spec.BatchScale())
	}
	if b.repeatedFile == "" {
		return nil
	}

	file, err := Request{JobFiles: []string{b.repeatedFile}}.ReadExplicit()
	if err != nil || k == file.BatchScale() {
		return err
	}
	return fmt.Errorf("%w: --scale-batch %g scales a recipe's defaults, but %s is a run's job file, which overrides them all: "+
		"set --batch-size and --lr instead, or use --recipe %s without that file", job.ErrConfig, k, b.repeatedFile, file.Recipe)
}

// warnOfScaledBatch reports where --scale-batch may not give a new job the result of its recipe.
func (b *builder) warnOfScaledBatch() {
	k := b.Spec.BatchScale()
	if k == 1 || b.previous != nil {
		return
	}
	if k > job.MaxSafeBatchScale {
		b.host.warn(fmt.Sprintf("--scale-batch %g: factors above %d may cost accuracy; compare with a smaller one", k, job.MaxSafeBatchScale))
	}
	if b.hasDataset() {
		b.host.warn(describeFewUpdates(b.Spec, b.trainImages().Len()))
	}

	plain := b.computeDefaults(1)
	if kept := b.listUnscaledOptions(plain, b.computeDefaults(k)); kept != nil {
		b.host.warn(fmt.Sprintf("--scale-batch %g scales only the recipe's defaults, so these stay as set: %s", k, strings.Join(kept, ", ")))
	}
	b.host.warn(b.describeEnlargedShards(plain.BatchSize))
}

// describeFewUpdates returns a warning if a scaled batch leaves too few updates on a split of the given size, or "".
func describeFewUpdates(s job.Spec, images int) string {
	epoch := sharding.Epoch{SplitImages: images, HeldOut: s.AdvWatchImages, Batch: s.BatchSize, DropLast: s.DropLast}
	updates := s.Epochs * epoch.Updates()
	if updates >= job.MinScaledUpdates {
		return ""
	}
	return fmt.Sprintf("--scale-batch %g leaves only %d updates, which can cost several points of accuracy: train for more epochs, or use a smaller factor",
		s.ScaleBatch, updates)
}

// computeDefaults returns the defaults of the job's recipe on its dataset, with --scale-batch k.
func (b *builder) computeDefaults(k float64) job.Spec {
	s := b.Spec
	s.ScaleBatch = k
	defaults, _ := job.Default(s) // the job is valid
	if b.hasDataset() {
		defaults.AdaptBatchSize(b.trainImages().Len())
	}
	return defaults
}

// listUnscaledOptions returns the flags and values with which the user overrides scaled defaults.
func (b *builder) listUnscaledOptions(plain, scaled job.Spec) (flags []string) {
	overridden := job.ListDifferences(scaled, b.Spec)
	for _, name := range job.ListDifferences(plain, scaled) {
		isRepeatedBatch := name == "batch-size" && b.repeatedFile != "" // the factor may have been edited into the file
		isSet := b.named[name] || isRepeatedBatch
		if isSet && slices.Contains(overridden, name) {
			o, _ := job.FindOption(name)
			flags = append(flags, "--"+name+" "+o.Value(b.Spec))
		}
	}
	return flags
}

// describeEnlargedShards returns a warning if batch norm may see more images than the recipe's whole batch, or "".
func (b *builder) describeEnlargedShards(recipeBatch int) string {
	s := b.Spec
	hasOwnWarning := job.FindRecipe(s.Recipe).GPUBatch > 0 // see Spec.ShardWarning
	if hasOwnWarning || s.FreezeStats || lacksBatchNorm(s) {
		return ""
	}

	shards := s.Shards
	condition := ""
	if b.Request.Cluster != nil && b.Explicit.Shards == 0 {
		shards = 1
		condition = " if the job starts with few workers"
	}
	needed := int(math.Ceil(float64(s.BatchSize) / float64(recipeBatch)))
	if shards >= needed {
		return ""
	}
	text := fmt.Sprintf("--scale-batch %g makes shards larger than the recipe's batch of %d%s; they need more memory, and batch norm statistics are per shard",
		s.ScaleBatch, recipeBatch, condition)
	return fmt.Sprintf("%s: use --shards %d or more", text, needed)
}
