package cli

import (
	"path/filepath"

	"github.com/spf13/pflag"

	"mp/data/layout/reading"
	"mp/internal/shell"
	"mp/run/job"
)

// AddDatasetFlags declares the job options that control how a dataset is read, for commands that
// start no job. It stores their values in c, the overrides of the dataset's detected layout, such
// as the label column.
func AddDatasetFlags(f *pflag.FlagSet, c *reading.Choices) {
	var s job.Spec
	for _, o := range job.Options() {
		if o.Group == job.GroupDataset {
			f.Var(&datasetFlag{o, &s, c}, o.Name, o.Help)
			f.Lookup(o.Name).Annotations = map[string][]string{FlagGroup: {o.Group}}
		}
	}
}

// FlagGroup is the annotation with the job.Option group of a flag.
const FlagGroup = "mp_group"

// FlagChoices is the annotation with the values that a shell completes for a flag.
const FlagChoices = "mp_choices"

// datasetFlag is a pflag.Value that parses a job option and copies it to choices, the overrides of
// a dataset's detected layout.
type datasetFlag struct {
	option  job.Option
	spec    *job.Spec
	choices *reading.Choices
}

func (f *datasetFlag) String() string { return f.option.Value(*f.spec) }
func (f *datasetFlag) Type() string   { return "string" }

func (f *datasetFlag) Set(text string) error {
	err := f.option.Set(f.spec, text)
	*f.choices = reading.Choices(f.spec.DatasetOverrides).WithAbsolutePaths()
	return err
}

// ChoiceFlags returns the flags that reproduce c for the dataset in dir, for a suggested command.
func ChoiceFlags(dir string, c reading.Choices) shell.Flags {
	var flags shell.Flags
	s := job.Spec{DatasetOverrides: job.DatasetOverrides(c.RelativeTo(filepath.Clean(dir)))}
	for _, o := range job.Options() {
		if value := o.Value(s); o.Group == job.GroupDataset && value != "" {
			flags.Add(o.Name, value)
		}
	}
	return flags
}
