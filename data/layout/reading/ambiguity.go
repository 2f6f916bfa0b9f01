package reading

import (
	"cmp"
	"fmt"
	"strings"

	"mp/data"
	"mp/data/layout/naming"
	"mp/internal/badinput"
	"mp/internal/plain"
	"mp/internal/shell"
	"mp/internal/table"
)

// AmbiguityError is the error of Open for a dataset that can be read in several ways. It matches
// data.ErrData.
type AmbiguityError struct {
	Dir          string
	Reason       string
	Alternatives []Alternative // the most likely first

	DoubtsClass bool // the question is whether a folder is a class
}

// Alternative is one reading of an ambiguous dataset. Its flags are added to those already given,
// and replace any of the same name.
type Alternative struct {
	Flags   []Flag
	Path    string // if set, open this path instead
	Meaning string
}

// Flag is a field of Choices by the name of its flag, without dashes.
type Flag struct{ Name, Value string }

// MaxAlternatives is the number of alternatives that an error prints.
const MaxAlternatives = 16

func (e *AmbiguityError) Unwrap() error { return data.ErrData }

func (e *AmbiguityError) Error() string {
	return fmt.Sprintf("open dataset %s: %s; choose an interpretation:\n%sor describe the dataset in %s (see `mp help images`)",
		plain.Escape(e.Dir), plain.Escape(e.Reason), e.formatAlternatives(Alternative.String), naming.DescriptionFile)
}

// WithoutFlags rewords e for a dataset to which flags do not apply, such as extra data.
func (e *AmbiguityError) WithoutFlags() error {
	return LabelsError{data.Errorf("open dataset %s: %s; write one of these lines to %s in its folder:\n%s",
		plain.Escape(e.Dir), plain.Escape(e.Reason), naming.DescriptionFile, strings.TrimSuffix(e.formatAlternatives(Alternative.yaml), "\n"))}
}

func (e *AmbiguityError) formatAlternatives(format func(Alternative) string) string {
	var rows [][]string
	for _, a := range e.Alternatives[:min(len(e.Alternatives), MaxAlternatives)] {
		rows = append(rows, []string{format(a), a.Meaning})
	}
	if more := len(e.Alternatives) - MaxAlternatives; more > 0 {
		rows = append(rows, []string{fmt.Sprintf("and %d more", more)})
	}
	return table.Align("  ", rows)
}

// String returns the arguments that select a, quoted for a shell.
func (a Alternative) String() string {
	if a.Path != "" {
		return shell.QuotePath(a.Path)
	}
	var words []string
	for _, f := range a.Flags {
		words = append(words, "--"+f.Name, shell.Quote(f.Value))
	}
	return strings.Join(words, " ")
}

// yaml returns the line of dataset.yaml that selects a.
func (a Alternative) yaml() string {
	var pairs []string
	for _, f := range a.Flags {
		pairs = append(pairs, f.Name+": "+quoteYAML(f.Value))
	}
	if len(pairs) > 1 {
		return "{" + strings.Join(pairs, ", ") + "}"
	}
	return cmp.Or(strings.Join(pairs, ""), a.String())
}

// Choose returns the alternative that one flag selects.
func Choose(flag, value, meaning string) Alternative {
	return Alternative{Flags: []Flag{{flag, value}}, Meaning: meaning}
}

// ErrLabels is wrapped by errors of Open for a folder that has images, but ambiguous or invalid
// labels or splits. Callers must not fall back to the folder's existing packs.
var ErrLabels = badinput.New("ambiguous or invalid labels")

// LabelsError makes an error match ErrLabels.
type LabelsError struct{ Err error }

func (e LabelsError) Error() string { return e.Err.Error() }

func (e LabelsError) Unwrap() []error { return []error{e.Err, ErrLabels} }
