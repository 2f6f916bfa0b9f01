package reading

import (
	"cmp"
	"path/filepath"

	"mp/internal/fspath"
)

// Choices are the flags that override how a dataset's labels and splits are found. Paths are
// relative to the dataset, or absolute. A table is a text file with a row per image, such as a CSV
// file.
type Choices struct {
	ValData     string // a folder, archive or table of validation images, or none
	Labels      string // folders, parent, a table, or a regular expression for file names
	LabelColumn string // a title or a 1-based position; several one-hot columns are separated by commas
	ImageColumn string
	SplitColumn string // "none" disables the split column
	GroupColumn string // images with the same value in it stay in one split
	SplitValues string // the splits that the values of the split column stand for: 0=val,*=train
	Filter      string // conditions that select images: suffix!=mask;site=a,b
	Ignore      string // fields and tables that have no role, separated by commas
}

// flags returns the fields of c by the names of their flags.
func (c *Choices) flags() map[string]*string {
	return map[string]*string{
		"val-data": &c.ValData, "labels": &c.Labels, "label-column": &c.LabelColumn, "image-column": &c.ImageColumn,
		"split-column": &c.SplitColumn, "group-column": &c.GroupColumn, "split-values": &c.SplitValues, "filter": &c.Filter, "ignore": &c.Ignore,
	}
}

// With returns c with the flags of an Alternative set.
func (c Choices) With(flags ...Flag) Choices {
	for _, f := range flags {
		*c.flags()[f.Name] = f.Value
	}
	return c
}

// WithDefaults returns c with its empty fields taken from other.
func (c Choices) WithDefaults(other Choices) Choices {
	defaults := other.flags()
	for name, value := range c.flags() {
		*value = cmp.Or(*value, *defaults[name])
	}
	return c
}

// withPaths returns c with change applied to the fields that are paths.
func (c Choices) withPaths(change func(path string) string) Choices {
	if c.ValData != "" && c.ValData != None {
		c.ValData = change(c.ValData)
	}
	if IsTable(c.Labels) {
		c.Labels = change(c.Labels)
	}
	return c
}

// WithAbsolutePaths converts the paths that exist relative to the working directory to absolute paths.
func (c Choices) WithAbsolutePaths() Choices { return c.withPaths(AbsoluteIfExists) }

func AbsoluteIfExists(path string) string {
	if absolute, err := filepath.Abs(path); err == nil && fspath.Exists(path) {
		return absolute
	}
	return path
}

// RelativeTo makes the paths inside the dataset dir relative to it, so that they stay valid when it
// moves. A relative path that does not exist in the dataset is resolved against the working
// directory.
func (c Choices) RelativeTo(dir string) Choices {
	return c.withPaths(func(path string) string {
		if !fspath.Exists(filepath.Join(dir, path)) {
			path = AbsoluteIfExists(path)
		}
		if relative, err := filepath.Rel(AbsoluteIfExists(dir), path); err == nil && filepath.IsLocal(relative) {
			return relative
		}
		return filepath.Clean(path)
	})
}

// WithoutExternalPaths returns c without the paths outside the dataset.
func (c Choices) WithoutExternalPaths() Choices {
	return c.withPaths(func(path string) string {
		if filepath.IsLocal(path) {
			return path
		}
		return ""
	})
}

// Portable returns the choices to try, in order, when a run's model is applied to another dataset:
// c without paths outside the run's dataset, and the defaults. The defaults come first if c.Labels
// is a rule, such as folders, which could match any dataset.
func (c Choices) Portable() []Choices {
	c = c.WithoutExternalPaths()
	if c.Labels != "" && !IsTable(c.Labels) {
		return []Choices{{}, c}
	}
	return []Choices{c, {}}
}
