package report

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"mp/internal/lists"
	"mp/internal/quantity"
	"mp/run/checkpoint"
	"mp/run/result"
)

// shownAttack is an attack or a worst case, with what a report needs to present it.
type shownAttack struct {
	result.Attack

	combined   []shownAttack  // the attacks of a worst case; see worstcase.go
	threats    []shownAttack  // the worst cases in a union, which has no Eps of its own
	key        string         // stored.Attack.RepetitionKey; empty if no worst case can include it
	sheet      result.Picture // zero without one
	dataset    string         // empty for the run's own
	conditions string         // see stored.Run.SelectConditions
	variant    string         // the settings that distinguish it from similar rows of its run

	isHeldOut bool // measured during training
}

// showAttack removes this machine's paths from an attack of a record, and moves the warnings in its settings to its own.
func (r *Run) showAttack(a result.Attack, record result.Record) shownAttack {
	a.Checkpoint = stripDirectory(a.Checkpoint)
	if text, err := encodePortably(a.Settings); err == nil {
		a.Settings = nil
		_ = json.Unmarshal(text, &a.Settings) // it was just encoded
	}

	a.Warnings = slices.Concat(a.Settings.ListWarnings(), a.Warnings)
	a.Settings = maps.Clone(a.Settings)
	delete(a.Settings, "warnings")
	if a.Settings.Get("step_size") == "" { // 0 stands for the default
		delete(a.Settings, "step_size")
	}
	return shownAttack{Attack: a, dataset: r.nameOtherDataset(record)}
}

// label identifies the row in a sentence.
func (a shownAttack) label() string {
	return fmt.Sprintf("%s, eps %s, %s", a.title(), a.formatEps(), quantity.Count(a.Steps, "step"))
}

// nameConditions sets the conditions of the run's attacks.
func (r *Run) nameConditions() {
	rows := lists.Map(r.attacks, func(a shownAttack) result.Attack { return a.Attack })
	for i, settings := range r.source.SelectConditions(rows) {
		r.attacks[i].conditions = formatSettings(settings)
	}
}

// nameVariants sets the variant of the rows that would otherwise look alike.
func nameVariants(rows []shownAttack) {
	similar := map[string][]shownAttack{}
	identify := func(a shownAttack) string { return fmt.Sprint(a.label(), a.Images) }
	for _, row := range rows {
		similar[identify(row)] = append(similar[identify(row)], row)
	}
	for i, row := range rows {
		rows[i].variant = row.formatSettingsExcept(findCommonSettings(similar[identify(row)]))
	}
}

// findCommonSettings returns the settings that are equal in all of at least one row.
func findCommonSettings(rows []shownAttack) result.Settings {
	common := maps.Clone(rows[0].Settings)
	for _, row := range rows[1:] {
		maps.DeleteFunc(common, func(name string, value json.RawMessage) bool { return !bytes.Equal(row.Settings[name], value) })
	}
	return common
}

func (a shownAttack) formatSettingsExcept(omitted result.Settings) string {
	rest := maps.Clone(a.Settings)
	for name := range omitted {
		delete(rest, name)
	}
	return formatSettings(rest)
}

// modelSettings are the settings that may differ between comparable results of two models.
var modelSettings = []string{"checkpoint_sha256", "weights", "averaged", "epoch", "mean", "std", "resize", "interpolation",
	"search_precision",                             // The predictions are in fp32 with and without it.
	"eps_size", "original_size", "enlarged_images"} // These three follow from size, original_pixels and the images.

// differingSettings returns the names of the settings that make two results of the same attack
// incomparable.
func (a shownAttack) differingSettings(b shownAttack) []string {
	names := map[string]bool{}
	for _, s := range []result.Settings{a.Settings, b.Settings} {
		for name := range s {
			if !slices.Contains(modelSettings, name) && a.Settings.Get(name) != b.Settings.Get(name) {
				names[strings.ReplaceAll(name, "_", " ")] = true
			}
		}
	}

	names["steps"] = a.Steps != b.Steps
	names["number of images"] = a.Images != b.Images
	names["attacked checkpoint"] = a.Checkpoint != "" || b.Checkpoint != "" // it may be of another run
	names["attacks"] = !slices.EqualFunc(a.combined, b.combined, func(x, y shownAttack) bool { return x.Algorithm() == y.Algorithm() && x.Norm == y.Norm })
	for i := range min(len(a.combined), len(b.combined)) {
		for _, name := range a.combined[i].differingSettings(b.combined[i]) {
			names[name] = true
		}
	}

	maps.DeleteFunc(names, func(_ string, differs bool) bool { return !differs })
	return slices.Sorted(maps.Keys(names))
}

// title returns the attack's name, with whatever distinguishes it from a plain attack on the best weights.
func (a shownAttack) title() string {
	text := a.Algorithm() + a.describeCourseOptions()
	switch goal := a.Settings.Get("goal"); goal {
	case "", "untargeted":
	case "random", "least-likely":
		text += ", " + goal + " target"
	default:
		text += ", target " + goal
	}

	if a.Settings.Get("surrogate_sha256") != "" {
		text += ", transferred from a surrogate model"
	}
	if a.Checkpoint != "" {
		text += ", on " + a.Checkpoint
	}
	if a.Settings.Get("weights") == checkpoint.WeightsLast {
		text += ", last weights"
	}

	if split := a.Settings.Get("split"); split != "" && split != "val" {
		text += ", split " + split
	}
	if a.dataset != "" {
		text += ", images of " + a.dataset
	}
	if a.conditions != "" {
		text += ", " + a.conditions
	}
	if a.variant != "" {
		text += " (" + a.variant + ")"
	}
	return text
}

// describeCourseOptions returns a suffix for the options of the course's attack that are not its defaults.
func (a shownAttack) describeCourseOptions() (suffix string) {
	options := a.Settings.Get("course")
	names := map[string]string{"target most": ", most likely target", "fixed true": ", fixed target", "ascend true": ", ascending"}
	for option := range strings.SplitSeq(options, ", ") {
		suffix += names[option]
	}
	return suffix
}

// digestPrefixLen is the number of characters shown of a digest.
const digestPrefixLen = 12

// formatSettings lists settings, sorted by name.
func formatSettings(settings result.Settings) string {
	var out []string
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		var decoded any
		_ = json.Unmarshal(settings[name], &decoded) // it was decoded before
		value := fmt.Sprint(decoded)
		switch v := decoded.(type) {
		case float64:
			value = fmt.Sprintf("%.4g", v)
			if v == math.Trunc(v) {
				value = string(settings[name])
			}
		case map[string]any:
			var nested result.Settings
			_ = json.Unmarshal(settings[name], &nested) // it is an object
			value = "(" + formatSettings(nested) + ")"
		}
		if plain, isDigest := strings.CutSuffix(name, "_sha256"); isDigest && len(value) > digestPrefixLen {
			name = plain
			value = value[:digestPrefixLen]
		}
		out = append(out, strings.ReplaceAll(name, "_", " ")+" "+value)
	}
	return strings.Join(out, ", ")
}

// formatEps formats eps with its unit and, if the images were enlarged, its resolution.
func (a shownAttack) formatEps() string { return a.formatEpsUnit() + a.Settings.Resolution().Suffix() }

// formatEpsUnit formats eps with its unit.
func (a shownAttack) formatEpsUnit() string {
	text := result.FormatEps(a.Eps)
	switch {
	case a.isUnion():
		return a.formatUnionEps()
	case a.Unit == "area": // eps is a fraction of the image's area
		return text + " of the image"
	case a.Unit == "normalised" || a.impliesNormalizedUnit(): // eps applies to the network's normalized input
		return text + ", normalised"
	case a.Norm == "l2" || a.Norm == "l1":
		return text + " (" + a.Norm + ")"
	}
	return text
}
