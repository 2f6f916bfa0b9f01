package cli

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"mp/internal/job"
)

// This file has the rules for flag values that hold in every command, by the flag's name or type.
// Flags of pflag's slice types and RepeatedString add up without a rule.

// ListSeparators returns the string flags whose repeated values add up, with the separator that
// joins them.
func ListSeparators() map[string]string {
	return map[string]string{
		"extra-data": job.PathSeparator, "job": job.PathSeparator,
		"filter": ";", "ignore": ",",
		"freeze": ",", "hyperparameters": ",", "peers": ",", "points": ",", "with": ",",
	}
}

// SingleInputs returns the string flags that name an input of which a command can use only one.
// A second one is an error, since dropping it would give a result on other data than intended.
func SingleInputs() []string {
	return append(RunFlags(), "class-weights", "corruptions-from", "image-list", "labels", "on", "serve-data", "teacher", "training-method", "val-data")
}

// ApplyFlagRules makes the flags of c accept days in durations and PyTorch's device names, and
// decides what repeating them means.
func (e *Env) ApplyFlagRules(c *cobra.Command) {
	c.Flags().VisitAll(func(f *pflag.Flag) {
		if _, isList := f.Value.(pflag.SliceValue); isList {
			return
		}
		v := &ruledValue{Value: f.Value}
		switch {
		case f.Value.Type() == "duration":
			v.canonical = job.CanonicalDuration
		case slices.Contains([]string{"device", "compute", "gpu", "gpus"}, f.Name):
			v.canonical = canonicalDevices
		}
		if f.Value.Type() == "string" {
			v.separator, v.isSingle = ListSeparators()[f.Name], slices.Contains(SingleInputs(), f.Name)
		}
		// Scripts and manifests override these by appending the flag, but users may expect them to add up.
		if f.Value.Type() == "string" && slices.Contains([]string{"data", "gpus", "milestones"}, f.Name) {
			v.onReplace = func(earlier, text string) {
				fmt.Fprintf(e.Stderr, "warning: --%s was given twice: using %q instead of %q\n", f.Name, text, earlier)
			}
		}
		if v.canonical != nil || v.separator != "" || v.isSingle || v.onReplace != nil {
			f.Value = v
		}
	})
}

func canonicalDevices(text string) string {
	devices := strings.Split(text, ",")
	for i, device := range devices {
		devices[i] = job.CanonicalDevice(device)
	}
	return strings.Join(devices, ",")
}

// ruledValue applies the rules to each occurrence of a flag, and passes the result on.
type ruledValue struct {
	pflag.Value
	canonical func(string) string // may be nil
	separator string              // of a list
	isSingle  bool
	onReplace func(earlier, text string) // may be nil
	given     []string
}

// Set handles one occurrence. An empty value discards the earlier ones, so that a command line can
// override those of an alias or script.
func (v *ruledValue) Set(text string) error {
	if v.canonical != nil {
		text = v.canonical(text)
	}
	switch {
	case text == "":
		v.given = nil
	case v.isSingle && len(v.given) > 0 && v.given[0] != text:
		return RepeatError{fmt.Errorf("was given as %q and as %q, but takes only one value", v.given[0], text)}
	case v.onReplace != nil && len(v.given) > 0 && v.given[0] != text:
		v.onReplace(v.given[0], text)
		v.given[0] = text
	case !slices.Contains(v.given, text):
		v.given = append(v.given, text)
	}
	if v.separator != "" {
		text = strings.Join(v.given, v.separator)
	}
	return v.Value.Set(text)
}

// RepeatError reports a second value of one of SingleInputs. Its text follows the flag's name.
type RepeatError struct{ error }

// IsRepeatError reports whether err is a RepeatError.
func IsRepeatError(err error) bool { return errors.As(err, new(RepeatError)) }

// PlainValue returns the value of f as its command declared it, without the rules.
func PlainValue(f *pflag.Flag) pflag.Value {
	if v, ok := f.Value.(*ruledValue); ok {
		return v.Value
	}
	return f.Value
}
