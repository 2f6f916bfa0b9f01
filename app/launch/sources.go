package launch

import (
	"cmp"
	"slices"
	"strings"

	"mp/run/job"
)

// The values of job.Sources, or their first words.
const (
	sourceFlag        = "flag"
	sourceArgument    = "argument"
	sourceVariable    = "variable"
	sourceJobFile     = "job file"
	sourceRun         = "resumed run"
	sourceCheckpoint  = "resumed checkpoint"
	sourceModel       = "model file"
	sourceMethod      = "training method"
	sourceDataset     = "dataset"
	sourceDevices     = "devices"
	sourceCoordinator = "coordinator"
	sourceRecipe      = "recipe"
	sourceDefault     = "default"
)

// recordSources sets b.Sources, b.named and b.repeatedFile once the options are resolved.
func (b *builder) recordSources() error {
	b.Sources = job.Sources{}
	b.named = map[string]bool{}
	if b.previous != nil {
		b.recordResumedSources()
	} else if err := b.recordDefaultSources(); err != nil {
		return err
	}

	for _, f := range b.jobFiles {
		if f.isRunFile {
			b.repeatedFile = f.path
			clear(b.named) // it also resets the options that it omits
		}
		for _, name := range f.keys {
			b.Sources[name] = sourceJobFile + " " + f.path
			b.named[name] = !f.isRunFile
		}
	}

	flags := b.Request.Flags
	for _, o := range job.Options() {
		switch {
		case o.Name == "data" && b.Request.Data != "":
			b.Sources[o.Name] = sourceArgument
		case o.Hidden && o.Name != "data":
			delete(b.Sources, o.Name)
		case flags.Variables[o.Name] != "":
			b.Sources[o.Name] = sourceVariable + " " + flags.Variables[o.Name]
			b.named[o.Name] = true
		case flags.Set[o.Name]:
			b.Sources[o.Name] = sourceFlag
			b.named[o.Name] = true
		}
	}
	return nil
}

// recordResumedSources attributes every option to the resumed job, except the defaults that were derived again.
func (b *builder) recordResumedSources() {
	source := sourceRun
	if b.previous.checkpoint != nil {
		source = sourceCheckpoint
	}
	differing := job.ListDifferences(b.previous.spec, b.Spec)
	for _, o := range job.Options() {
		b.Sources[o.Name] = source
		if slices.Contains(differing, o.Name) && !o.Has(job.NotAChange) {
			b.Sources[o.Name] = b.describeRecipeSource([]string{"the changed options"})
		}
	}
}

// recordDefaultSources attributes every option of a new job to the recipe, the model's file or the dataset.
func (b *builder) recordDefaultSources() error {
	explicit := b.Explicit
	s := b.Spec
	explicit.Recipe = s.Recipe
	explicit.Model = s.Model
	explicit.Init = s.Init
	explicit.Pretrained = s.Pretrained
	defaults, err := job.Default(explicit)
	if err != nil {
		return err
	}

	causes := job.TraceDefaults(explicit)
	differing := job.ListDifferences(defaults, s)
	for _, o := range job.Options() {
		isModelOfWeights := o.Name == "model" && b.Explicit.Init+b.Explicit.Pretrained != ""
		switch {
		case o.Group == job.GroupDataset:
			b.Sources[o.Name] = sourceDataset
		case isModelOfWeights, slices.Contains(differing, o.Name) && cmp.Or(s.Init, s.Resume) != "":
			b.Sources[o.Name] = sourceModel
		case o.Name == "recipe", o.Name == "data", o.Name == "model" && job.FindRecipe(s.Recipe).Model() == "":
			b.Sources[o.Name] = sourceDefault
		default:
			b.Sources[o.Name] = b.describeRecipeSource(causes[o.Name])
		}
	}
	return nil
}

func (b *builder) describeRecipeSource(causes []string) string {
	text := sourceRecipe + " " + b.Spec.Recipe
	if len(causes) > 0 {
		text += ", adapted to " + strings.Join(causes, " ")
	}
	return text
}

// recordStage attributes the options that differ from before to source, which is that of a stage of Prepare.
func (b *builder) recordStage(before job.Spec, source string) {
	for _, name := range job.ListDifferences(before, b.Spec) {
		switch {
		case source == "" || b.Sources[name] == "":
		case b.named[name]: // such as auto
			b.Sources[name] += ", resolved by the " + source
		default:
			b.Sources[name] = source
		}
	}
}

// recordOpenOptions attributes the options that a cluster job leaves open.
func (b *builder) recordOpenOptions() {
	open := b.Open
	if b.Request.Cluster != nil && b.Explicit.Shards == 0 {
		open = append(slices.Clone(open), "shards")
	}
	for _, name := range open {
		if b.Sources[name] != "" {
			b.Sources[name] = sourceCoordinator
		}
	}
}
