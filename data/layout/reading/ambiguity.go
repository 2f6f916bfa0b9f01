package reading

import (
	"cmp"
	"fmt"
	"slices"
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
	Alternatives []Alternative

	IsOpen bool // any other source of labels or splits may answer it too, so package propose adds those

	IsComplete bool     // the alternatives have been tried
	Advice     string   // lines to print if there is no alternative
	FollowUps  []string // the reasons of further questions, which the alternatives answer too
	Failure    error    // of the first alternative that was removed because it fails; may be nil
}

// Alternative is one reading of an ambiguous dataset. Its flags are added to those already given,
// and replace any of the same name.
type Alternative struct {
	Flags   []Flag
	Path    string // if set, open this path instead
	Keys    string // YAML to add to dataset.yaml, for what no flag can express
	Command string // writes the complete dataset.yaml; empty if it has not been tried
	Meaning string
	Outcome []string // lines about the images and classes that it gives; empty if it has not been tried
}

// Flag is a field of Choices by the name of its flag, without dashes.
type Flag struct{ Name, Value string }

// MaxAlternatives is the number of alternatives that an error prints.
const MaxAlternatives = 16

func (e *AmbiguityError) Unwrap() error { return data.ErrData }

func (e *AmbiguityError) Error() string {
	if len(e.Alternatives) == 0 {
		return e.formatUnanswerable()
	}
	return fmt.Sprintf("open dataset %s: %s; choose an interpretation:\n%sor describe the dataset in %s (see `mp help datasets`)",
		plain.Escape(e.Dir), e.formatReasons(), e.formatAlternatives(Alternative.String), naming.DescriptionFile)
}

func (e *AmbiguityError) formatUnanswerable() string {
	if e.Advice != "" {
		return fmt.Sprintf("open dataset %s: %s\n%s", plain.Escape(e.Dir), e.formatReasons(), e.Advice)
	}
	text := fmt.Sprintf("open dataset %s: %s; correct the files, or describe the dataset in %s (see `mp help datasets`)",
		plain.Escape(e.Dir), e.formatReasons(), naming.DescriptionFile)
	if e.Failure != nil {
		text += fmt.Sprintf("\nthe first answer fails: %v", e.Failure)
	}
	return text
}

// WithoutFlags rewords e for a dataset to which flags do not apply, such as extra data.
func (e *AmbiguityError) WithoutFlags() error {
	if !slices.ContainsFunc(e.Alternatives, func(a Alternative) bool { return a.Command != "" }) {
		return LabelsError{data.Errorf("open dataset %s: %s; describe it in %s in its folder (see `mp help datasets`)",
			plain.Escape(e.Dir), e.formatReasons(), naming.DescriptionFile)}
	}
	commands := e.formatAlternatives(func(a Alternative) string { return cmp.Or(a.Command, a.Path) })
	return LabelsError{data.Errorf("open dataset %s: %s; run one of these commands:\n%s",
		plain.Escape(e.Dir), e.formatReasons(), strings.TrimSuffix(commands, "\n"))}
}

func (e *AmbiguityError) formatReasons() string {
	text := plain.Escape(e.Reason)
	for _, reason := range e.FollowUps {
		text += ";\nalso, " + plain.Escape(reason)
	}
	return text
}

func (e *AmbiguityError) formatAlternatives(format func(Alternative) string) string {
	if slices.ContainsFunc(e.Alternatives, func(a Alternative) bool { return a.Outcome != nil }) {
		var b strings.Builder
		for _, a := range e.Alternatives {
			if format(a) == "" {
				continue
			}
			b.WriteString(table.Align("  ", [][]string{{format(a), a.Meaning}}))
			for _, line := range a.Outcome {
				fmt.Fprintf(&b, "      %s\n", plain.Escape(line))
			}
		}
		return b.String()
	}

	var rows [][]string
	for _, a := range e.Alternatives[:min(len(e.Alternatives), MaxAlternatives)] {
		rows = append(rows, []string{format(a), a.Meaning})
	}
	if more := len(e.Alternatives) - MaxAlternatives; more > 0 {
		rows = append(rows, []string{fmt.Sprintf("and %d more", more)})
	}
	return table.Align("  ", rows)
}

// String returns the arguments that select a, quoted for a shell, or the command that does.
func (a Alternative) String() string {
	if a.Keys != "" {
		return cmp.Or(a.Command, strings.ReplaceAll(strings.TrimSpace(a.Keys), "\n", ", "))
	}

	var words []string
	if a.Path != "" {
		words = append(words, shell.QuotePath(a.Path))
	}
	for _, f := range a.Flags {
		words = append(words, "--"+f.Name, shell.Quote(f.Value))
	}
	return strings.Join(words, " ")
}

// ChooseKey returns the alternative that one key of dataset.yaml selects.
func ChooseKey(key string, values []string, meaning string) Alternative {
	return Alternative{Keys: formatKeys([]yamlKey{{key, &values}}, quoteYAML)[0] + "\n", Meaning: meaning}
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
