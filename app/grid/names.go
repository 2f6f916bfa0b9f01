package grid

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"mp/run/job"
)

// A run is named GRID--LABELS-ID, as in compare--trades_adv-beta6_seed0-3fa9c1d2.
const (
	gridSeparator = "--"
	maxGridName   = 32
	maxRunName    = 64 // that of --name
	idLength      = 8
)

var unsafeCharacters = regexp.MustCompile(`[^A-Za-z0-9._]+`)

// sanitize returns text with only the characters of a run name, and without gridSeparator.
func sanitize(text string) string {
	return strings.Trim(unsafeCharacters.ReplaceAllString(text, "-"), "-._")
}

// chooseGridName returns the explicit name, or derives one from the name of the job file.
func chooseGridName(explicit, file string) (string, error) {
	if explicit != sanitize(explicit) || len(explicit) > maxGridName {
		return "", fmt.Errorf("%w: --name %q: a grid's name has up to %d letters, digits, dots, underscores and single dashes, and starts and ends with a letter or digit",
			job.ErrConfig, explicit, maxGridName)
	}
	return cmp.Or(explicit, deriveGridName(file)), nil
}

// deriveGridName adds a hash to a name that omits a part of the file's, so that it is not that of another file.
func deriveGridName(file string) string {
	const head, tail = 14, 10
	stem := strings.TrimSuffix(file, filepath.Ext(file))
	name := cmp.Or(sanitize(stem), "grid")
	isASCII := !strings.ContainsFunc(stem, func(r rune) bool { return r > unicode.MaxASCII })
	if isASCII && len(name) <= maxGridName {
		return name
	}
	if len(name) > head+tail {
		name = name[:head] + "-" + name[len(name)-tail:]
	}
	return sanitize(fmt.Sprintf("%s-%.3x", name, sha256.Sum256([]byte(stem))))
}

// formatLabel returns a short form of the setting, such as seed1 or trades.
func (s setting) formatLabel() string {
	key := strings.TrimPrefix(s.key, hyperparameterPrefix)
	value := s.value
	if o, _ := job.FindOption(s.key); o.Has(job.NamesFile) || s.key == "model" {
		_, function := job.MethodOptions{TrainingMethod: value}.MethodFile()
		value = cmp.Or(function, strings.TrimSuffix(filepath.Base(value), ".safetensors"))
	}
	isSelfExplanatory := slices.Contains([]string{"adversarial", "data", "model", "optimizer", "recipe", "training-method"}, s.key)
	switch {
	case isSelfExplanatory && value != "none":
		return value
	case strings.IndexAny(value, "0123456789") == 0:
		return key + value
	}
	return key + "-" + value
}

// formatRunName shortens the longest labels in the middle until the name fits.
func formatRunName(grid string, labels []string, id string) string {
	const minLabel = 4
	room := maxRunName - len(grid+gridSeparator+"-"+id)
	text := ""
	for width := room; width >= minLabel; width-- {
		var short []string
		for _, label := range labels {
			if label = sanitize(label); len(label) > width {
				label = label[:width/2] + label[len(label)-(width+1)/2:]
			}
			short = append(short, label)
		}
		if text = strings.Join(short, "_"); len(text) <= room {
			break
		}
	}
	return grid + gridSeparator + sanitize(text[:min(len(text), room)]+"-"+id)
}
