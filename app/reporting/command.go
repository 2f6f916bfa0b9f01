package reporting

import (
	"reflect"
	"slices"

	"mp/data/imagenet"
	"mp/internal/shell"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/report"
)

// TrainCommand returns a command line that reproduces a job. It omits most options that have their default. It returns ""
// for a job that only its job file reproduces.
func TrainCommand(s job.Spec) string {
	if needsJobFile(s) {
		return ""
	}
	recipe, recipeErr := job.Default(job.Spec{Recipe: s.Recipe, Model: s.Model})
	derived, derivedErr := job.Default(s) // the defaults that follow from all options of s
	recipe = recipe.WithSizesOf(s)
	derived = derived.WithSizesOf(s)
	hasDefaults := recipeErr == nil && derivedErr == nil

	if s.Pretrained != "" {
		s.Init = "" // a file in this machine's cache
		if job.IsExported(s.Model) {
			s.Model = s.Pretrained
			s.Pretrained = ""
		}
	}

	var flags shell.Flags
	for _, o := range job.Options() {
		if o.Hidden || o.Name == "resume" { // the command trains from the start
			continue
		}
		defaults := derived
		if selectsDefaults(o) {
			defaults = recipe
		}
		value := o.Value(s)
		isDefault := hasDefaults && value == o.Value(defaults)
		// Omitting an option that the user set would let the dataset or the model decide it.
		isChosen := s.IsExplicit(o.Name) && value != ""
		if isDefault && !isChosen && !isAlwaysShown(o, s) {
			continue
		}

		if on, isBool := o.Field(&s).(*bool); isBool {
			flags.Add(o.Name, *on)
		} else if o.Name == "pretrained" {
			flags.AddJoined(o.Name, value)
		} else {
			flags.Add(o.Name, value)
		}
	}
	return shell.Command("mp train {} {...}", s.Data, flags)
}

// listFlags returns the flags that are set and that select the weights, the images or their labels.
func (o Options) listFlags() []report.Flag {
	all := []report.Flag{
		{Name: "split", Value: string(o.Split)},
		{Name: "weights", Value: o.Weights},
		{Name: "val-size", Value: o.Size},
		{Name: "val-data", Value: o.Choices.ValData},
		{Name: "labels", Value: o.Choices.Labels},
		{Name: "label-column", Value: o.Choices.LabelColumn},
		{Name: "image-column", Value: o.Choices.ImageColumn},
		{Name: "split-column", Value: o.Choices.SplitColumn},
		{Name: "group-column", Value: o.Choices.GroupColumn},
		{Name: "split-values", Value: o.Choices.SplitValues},
		{Name: "filter", Value: o.Choices.Filter},
		{Name: "ignore", Value: o.Choices.Ignore},
		{Name: "indexed-labels", Value: o.IndexedLabels},
		{Name: "images", Value: o.Images, ReportOnly: true},
		{Name: "no-compute", Value: o.NoCompute, ReportOnly: true},
	}
	return slices.DeleteFunc(all, func(f report.Flag) bool { return reflect.ValueOf(f.Value).IsZero() })
}

// findImplicitOrientation returns the orientation of a run whose job file has none, or "" if that is the default
// or the run has no checkpoint. On ImageNet, the releases up to b4f0a12 used exif.
func findImplicitOrientation(runDir string) string {
	path, _, err := checkpoint.Latest(runDir)
	if err != nil {
		return ""
	}
	state, err := checkpoint.Read(path)
	if err != nil {
		return "" // The evaluation reports it.
	}

	images := state.Meta.Images
	if imagenet.AreClasses(images.Classes) {
		return images.EffectiveOrientation()
	}
	return images.Orientation
}

// needsJobFile reports whether flags cannot describe s: it changed its shards, or started from files that may
// have changed since, and of which the run has its own copies.
func needsJobFile(s job.Spec) bool {
	startsFromFile := s.Pretrained == "" && (s.Init != "" || job.IsExported(s.Model))
	return s.ShardChanges != "" || s.TrainingMethod != "" || startsFromFile
}

// selectsDefaults reports whether the defaults of other options depend on o.
func selectsDefaults(o job.Option) bool {
	return slices.Contains([]string{"conv", "optimizer", "augment", "adversarial"}, o.Name)
}

// isAlwaysShown reports whether o identifies the job, or affects its weights and has a machine-dependent default.
func isAlwaysShown(o job.Option, s job.Spec) bool {
	if o.Name == "adv-eps" || o.Name == "adv-steps" {
		return s.IsAdversarial()
	}
	return slices.Contains([]string{"model", "recipe", "epochs", "shards", "threads"}, o.Name)
}
