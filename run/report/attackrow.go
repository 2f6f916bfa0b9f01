package report

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"strings"

	"mp/run/checkpoint"
	"mp/run/result"
)

// attackRow is a row of `mp attack --json`. Its settings are untyped, because they differ between versions.
type attackRow struct {
	result.AttackRow
	Warnings []string       `json:"warnings"`
	Settings map[string]any `json:"settings,omitempty"` // all other settings that affect the results

	combined []attackRow    // the attacks of a worst case; see worstcase.go
	threats  []attackRow    // the worst cases in a union, which has no Eps of its own
	key      string         // see experiment.IdentifyAttack
	sheet    result.Picture // zero without one
	dataset  string         // empty for the run's own
	variant  string         // the settings that distinguish it from similar rows of its run
}

// decodeAttackRow removes this machine's paths.
func decodeAttackRow(text json.RawMessage) (row attackRow, err error) {
	err = json.Unmarshal(text, &row)
	row.Checkpoint = stripDirectory(row.Checkpoint)
	stripPathsInJSON(row.Settings)
	return row, err
}

// label identifies the row in a sentence.
func (a attackRow) label() string {
	return fmt.Sprintf("%s, eps %s, %s", a.title(), a.formatEps(), formatCount(a.Steps, "step"))
}

// nameVariants sets the variant of the rows that would otherwise look alike.
func nameVariants(rows []attackRow) {
	similar := map[string][]attackRow{}
	identify := func(a attackRow) string { return fmt.Sprint(a.label(), a.Images) }
	for _, row := range rows {
		similar[identify(row)] = append(similar[identify(row)], row)
	}
	for i, row := range rows {
		rows[i].variant = row.formatSettingsExcept(findCommonSettings(similar[identify(row)]))
	}
}

// findCommonSettings returns the settings that are equal in all of at least one row.
func findCommonSettings(rows []attackRow) map[string]any {
	common := maps.Clone(rows[0].Settings)
	for _, row := range rows[1:] {
		maps.DeleteFunc(common, func(name string, value any) bool { return !reflect.DeepEqual(row.Settings[name], value) })
	}
	return common
}

func (a attackRow) formatSettingsExcept(omitted map[string]any) string {
	rest := maps.Clone(a.Settings)
	for name := range omitted {
		delete(rest, name)
	}
	return attackRow{Settings: rest}.formatSettings()
}

// modelSettings are the settings that may differ between comparable results of two models.
var modelSettings = []string{"checkpoint_sha256", "weights", "averaged", "epoch", "mean", "std", "resize", "interpolation", "warnings",
	"eps_size", "original_size", "enlarged_images"} // These three follow from size, original_pixels and the images.

// differingSettings returns the names of the settings that make two results of the same attack
// incomparable.
func (a attackRow) differingSettings(b attackRow) []string {
	names := map[string]bool{}
	for _, s := range []map[string]any{a.Settings, b.Settings} {
		for name := range s {
			if !slices.Contains(modelSettings, name) && !reflect.DeepEqual(a.Settings[name], b.Settings[name]) {
				names[strings.ReplaceAll(name, "_", " ")] = true
			}
		}
	}
	names["steps"], names["number of images"] = a.Steps != b.Steps, a.Images != b.Images
	names["attacked checkpoint"] = a.Checkpoint != "" || b.Checkpoint != "" // it may be of another run
	names["attacks"] = !slices.EqualFunc(a.combined, b.combined, func(x, y attackRow) bool { return x.Attack == y.Attack && x.Norm == y.Norm })
	for i := range min(len(a.combined), len(b.combined)) {
		for _, name := range a.combined[i].differingSettings(b.combined[i]) {
			names[name] = true
		}
	}
	maps.DeleteFunc(names, func(_ string, differs bool) bool { return !differs })
	return slices.Sorted(maps.Keys(names))
}

// title returns the attack's name, with whatever distinguishes it from a plain attack on the best weights.
func (a attackRow) title() string {
	text := a.Attack + a.describeCourseOptions()
	switch goal, _ := a.Settings["goal"].(string); goal {
	case "", "untargeted":
	case "random", "least-likely":
		text += ", " + goal + " target"
	default:
		text += ", target " + goal
	}
	if a.Settings["surrogate_sha256"] != nil {
		text += ", transferred from a surrogate model"
	}
	if a.Checkpoint != "" {
		text += ", on " + a.Checkpoint
	}
	if a.Settings["weights"] == checkpoint.WeightsLast {
		text += ", last weights"
	}
	if split, _ := a.Settings["split"].(string); split != "" && split != "val" {
		text += ", split " + split
	}
	if a.dataset != "" {
		text += ", images of " + a.dataset
	}
	if a.variant != "" {
		text += " (" + a.variant + ")"
	}
	return text
}

// describeCourseOptions returns a suffix for the options of the course's attack that are not its defaults.
func (a attackRow) describeCourseOptions() (suffix string) {
	options, _ := a.Settings["course"].(string)
	names := map[string]string{"target most": ", most likely target", "fixed true": ", fixed target", "ascend true": ", ascending"}
	for option := range strings.SplitSeq(options, ", ") {
		suffix += names[option]
	}
	return suffix
}

// digestPrefixLen is the number of characters shown of a digest.
const digestPrefixLen = 12

// formatSettings lists the settings, sorted by name.
func (a attackRow) formatSettings() string {
	var out []string
	for _, name := range slices.Sorted(maps.Keys(a.Settings)) {
		value := fmt.Sprint(a.Settings[name])
		switch v := a.Settings[name].(type) {
		case float64:
			if value = fmt.Sprintf("%.4g", v); v == math.Trunc(v) {
				value = fmt.Sprintf("%.0f", v)
			}
		case map[string]any:
			value = "(" + attackRow{Settings: v}.formatSettings() + ")"
		}
		if plain, isDigest := strings.CutSuffix(name, "_sha256"); isDigest && len(value) > digestPrefixLen {
			name, value = plain, value[:digestPrefixLen]
		}
		out = append(out, strings.ReplaceAll(name, "_", " ")+" "+value)
	}
	return strings.Join(out, ", ")
}

// formatEps formats eps with its unit and, if the images were enlarged, its resolution.
func (a attackRow) formatEps() string { return a.formatEpsUnit() + a.resolution().Suffix() }

func (a attackRow) resolution() result.Resolution {
	size, _ := a.Settings["eps_size"].(float64)
	enlarged, _ := a.Settings["enlarged_images"].(float64)
	return result.Resolution{EpsSize: int(size), EnlargedImages: int(enlarged), OriginalPixels: a.Settings["original_pixels"] == true}
}

// formatEpsUnit formats eps with its unit.
func (a attackRow) formatEpsUnit() string {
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
