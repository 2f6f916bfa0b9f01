package job

import (
	"slices"
	"strings"
	"sync"
)

// Option is a row of the option table. It defines a flag, its MP_* variable and its key in job
// files, and holds every rule that concerns this option alone. Rules about combinations of options
// are in Spec.Validate.
type Option struct {
	Name  string // the flag without its dashes, and the key in a job file
	Short string // one-letter flag; may be empty
	Group string // section of the help
	Help  string // meaning and unit, in one line

	// Field returns a pointer to the value in s: a *string, *int, *uint64, *float64 or *bool.
	Field func(s *Spec) any

	// Hidden options are set by mp or by an argument, and have no flag.
	Hidden bool
	// Optional options may always be zero, and are then omitted from job files and from printed
	// configurations. New options must be optional, so that existing runs keep their meaning.
	Optional bool

	Choices    []string                 // allowed values; nil allows any
	alsoAllows func(value string) bool  // accepts values besides Choices; may be nil
	bounds     *bounds                  // of a number; may be nil
	check      func(value string) error // the error follows "--name "; may be nil

	applies applicability // when the option has an effect
	// replaces lists, separated by spaces, the options of a published recipe (one that reproduces a
	// paper) that no longer apply when the user overrides this one.
	replaces string

	display display
	format  func(Spec) string // abbreviates the value for display; may be nil

	traits Trait
}

// Groups are the sections of the help.
const (
	groupRun         = "run"
	groupLength      = "length"
	groupUpdate      = "update"
	groupImages      = "images"
	groupAdversarial = "adversarial training"
	groupValidation  = "validation"
	groupMachine     = "machine"
	groupStart       = "start"
	groupReport      = "report"

	// GroupDataset has the options that override dataset detection.
	GroupDataset = "dataset"
)

// optionTable is built once, because every start of mp reads it hundreds of times.
var optionTable = sync.OnceValue(func() []Option {
	return slices.Concat(runOptions(), datasetOptions(), lengthOptions(), shardOptions(), updateOptions(), imageOptions(),
		adversarialOptions(), methodOptions(), validationOptions(), machineOptions(), startOptions(), reportOptions())
})

// optionIndex has the position of each option in optionTable, by name.
var optionIndex = sync.OnceValue(func() map[string]int {
	index := map[string]int{}
	for i, o := range Options() {
		index[o.Name] = i
	}
	return index
})

// Options returns the option table, in the order of printed configurations. The rows are in
// options_*.go. The caller must not modify them.
func Options() []Option { return slices.Clip(optionTable()) }

// inGroup sets the Group of all rows and returns them.
func inGroup(group string, rows []Option) []Option {
	for i := range rows {
		rows[i].Group = group
	}
	return rows
}

// Trait is a set of an option's properties.
type Trait uint32

// Traits that decide what happens when a run is resumed or a submission is repeated. An option
// without them keeps its value, is reported when it changes, and is part of the job's identity.
const (
	// NamesFile marks a path, which may be spelled in several ways.
	NamesFile Trait = 1 << iota
	// NotInFingerprint omits the option from Spec.Fingerprint, the job's hash. It is for paths
	// whose content is hashed instead, and for bookkeeping.
	NotInFingerprint
	// NotAChange omits the option from Spec.Changes, the list of differences between two jobs.
	NotAChange

	// DefaultFromMachine, DefaultFromInput and DefaultFromData mark defaults that depend on the
	// devices, on the model's input or the images, and on the dataset's size. Unless the user set
	// them, they may differ between two resolutions of the same job.
	DefaultFromMachine
	DefaultFromInput
	DefaultFromData
	// FormerlyFromMachine marks a default that depended on the devices in earlier versions. Their runs are recognized
	// as for DefaultFromMachine.
	FormerlyFromMachine
	// AddedToRecipe marks an option that a published recipe sets, but that its runs of earlier versions lack.
	AddedToRecipe

	// AffectsMetric means that validation results before and after a change are not comparable.
	AffectsMetric
	// AffectsMethod means that a change starts another training method; see Spec.MethodStart.
	AffectsMethod
	// AffectsPacking means that a change may need another pack.
	AffectsPacking
	// AffectsBatches means that a change divides an epoch into other steps.
	AffectsBatches
	// KeptWhenExtended keeps a derived value when an adversarial run gets more epochs, so that
	// attacks that have started are not postponed.
	KeptWhenExtended
)

// Traits for parsing, defaults and display.
const (
	// AcceptsList allows a YAML list in job files.
	AcceptsList Trait = 1 << (16 + iota)
	// TunedForBest makes the recipe best the default, instead of fast, if the user sets the option.
	TunedForBest
	// ToleratedIfUnused allows an adversarial option in natural training.
	ToleratedIfUnused

	// InSummary, InDeviceSummary and InInputLine mark options that have a fixed place in
	// Spec.Summary, in its device line, or in the input line of Spec.Table.
	InSummary
	InDeviceSummary
	InInputLine

	// DescribesInput marks a record about the job's input that has no effect on training. Spec.ListValues omits it.
	DescribesInput
)

// Has reports whether the option has any of the traits.
func (o Option) Has(t Trait) bool { return o.traits&t != 0 }

// bounds is the allowed range of a number.
type bounds struct {
	low, high   float64
	excludeHigh bool
}

// between is the range [low, high].
func between(low, high float64) *bounds { return &bounds{low: low, high: high} }

// below is the range [low, high).
func below(low, high float64) *bounds { return &bounds{low: low, high: high, excludeHigh: true} }

// contains is false for NaN.
func (b bounds) contains(v float64) bool {
	if b.excludeHigh {
		return b.low <= v && v < b.high
	}
	return b.low <= v && v <= b.high
}

// applicability is the condition under which an option has an effect. The zero value means always.
// A resumed run resets the options that stop applying.
type applicability struct {
	holds       func(Spec) bool
	requirement string // completes "--name requires "; empty if Spec.Validate has a more specific error
}

// requires makes it an error to set the option in a job for which holds is false.
func requires(text string, holds func(Spec) bool) applicability { return applicability{holds, text} }

// appliesIf is like requires, but leaves the error to Spec.Validate's rules for combinations.
func appliesIf(holds func(Spec) bool) applicability { return applicability{holds: holds} }

// appliesTo reports whether the option has an effect in s.
func (o Option) appliesTo(s Spec) bool { return o.applies.holds == nil || o.applies.holds(s) }

// display is how Spec.Table prints an option.
type display int

const (
	displayMarked   display = iota // in a column, with a mark if it differs from the recipe's default
	displayUnmarked                // in a column; recipes have no default for it
	displayOwnLine                 // on a separate line, omitted if empty; for a path or free text
)

// displayValue returns the value for the summary and the table.
func (o Option) displayValue(s Spec) string {
	if o.format != nil {
		return o.format(s)
	}
	return o.Value(s)
}

// allows reports whether value is one of the option's choices.
func (o Option) allows(value string) bool {
	isUnset := o.Optional && value == ""
	if o.Choices == nil || isUnset || slices.Contains(o.Choices, value) {
		return true
	}
	return o.alsoAllows != nil && o.alsoAllows(value)
}

// describeChoices lists the allowed values for an error message.
func (o Option) describeChoices() string {
	text := strings.Join(o.Choices, ", ")
	if o.alsoAllows != nil {
		text += ", a wide ResNet such as wrn-28-10, a Hugging Face model such as timm/resnet50.a1_in1k, " +
			"or a .safetensors file written by mp_trainer.export (see `mp help own-networks`)"
	}
	return text
}

// copyOptions copies the options that have a trait from one job to another.
func copyOptions(t Trait, to *Spec, from Spec) {
	for _, o := range Options() {
		if o.Has(t) {
			o.copy(to, from)
		}
	}
}
