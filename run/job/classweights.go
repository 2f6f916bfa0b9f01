package job

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"mp/internal/plain"
	"mp/internal/textfile"
)

// This file reads --class-weights, the per-class weights of the loss. A key is the name or index under which a
// class is listed there.

// WeightsBalanced is the value of --class-weights that weights each class by its inverse frequency.
const WeightsBalanced = "balanced"

// maxClassWeightsBytes limits the size of the encoded weights. Coordinators accept jobs of up to 64 KiB,
// in which the quotes are escaped.
const maxClassWeightsBytes = 48 << 10

// ReadClassWeights converts a file of class weights to a value of Spec.ClassWeights, so that the
// job no longer depends on the file. name is used only in errors.
//
// The file is a JSON object, or has one line per class: its name or index, a separator (tab,
// semicolon, comma, colon or spaces) and its weight. A header, other columns, comments, empty lines
// and a byte-order mark are skipped.
func ReadClassWeights(name string, content []byte) (string, error) {
	text, err := textfile.Decode(content)
	if err != nil {
		return "", fmt.Errorf("%w: class weights %s: %w", ErrConfig, name, err)
	}

	parse := parseWeightLines
	if strings.HasPrefix(strings.TrimSpace(text), "{") {
		parse = parseClassWeights
	}
	weights, err := parse(text)
	if err != nil {
		return "", fmt.Errorf("%w: class weights %s: %w", ErrConfig, name, err)
	}

	var value bytes.Buffer
	encoder := json.NewEncoder(&value)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(weights); err != nil { // sorts the keys
		return "", fmt.Errorf("%w: class weights %s: %w", ErrConfig, name, err)
	}
	if value.Len() > maxClassWeightsBytes {
		return "", fmt.Errorf("%w: class weights %s: the weights of %d classes take %d bytes, and the limit is %d: "+
			"use --class-weights %s or --sampling %s",
			ErrConfig, name, len(weights), value.Len(), maxClassWeightsBytes, WeightsBalanced, SamplingBalanced)
	}
	return strings.TrimSpace(value.String()), nil
}

// parseWeightLines parses a text with one class and its weight per line.
func parseWeightLines(text string) (map[string]float64, error) {
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		if line == "---" || strings.HasPrefix(line, "# ") { // YAML document marker or comment
			lines[i] = ""
		}
	}

	weights := map[string]float64{}
	sep := detectSeparator(lines)
	var header []string
	err := textfile.ForEachRow(strings.Join(lines, "\n"), sep, func(line int, cells []string) error {
		for len(cells) > max(len(header), 2) && cells[len(cells)-1] == "" {
			cells = cells[:len(cells)-1]
		}

		class, number := extractClassAndWeight(header, cells, sep)
		if sep != "," {
			number = strings.Replace(number, ",", ".", 1) // decimal comma
		}
		weight, err := strconv.ParseFloat(unquote(number), 64)
		class = unquote(class)
		hasHeader := len(header) >= 2 && header[1] != "" && slices.ContainsFunc(header, weightTitle.MatchString)
		if err != nil && len(weights) == 0 && !hasHeader {
			header = slices.Clone(cells) // a title line is replaced by the header that follows it
			return nil
		}

		if class == "" || err != nil {
			return fmt.Errorf("line %d, %q: expected a class and its weight, such as \"beach 1.5\"", line, strings.TrimSpace(lines[line-1]))
		}
		if _, duplicate := weights[class]; duplicate {
			return fmt.Errorf("line %d: duplicate class %q", line, class)
		}
		if err := checkWeight(class, weight); err != nil {
			return fmt.Errorf("line %d: %w", line, err)
		}
		weights[class] = weight
		return nil
	})

	if err == nil && len(weights) == 0 {
		err = errors.New("no weights found: write one line per class, such as \"beach 1.5\"")
	}
	return weights, err
}

// Patterns of column titles. Those for the class column are in order of preference.
var (
	weightTitle = regexp.MustCompile(`(?i)weight|^w$`)
	classTitles = []*regexp.Regexp{
		regexp.MustCompile(`(?i)^((class|label|category)[_ ]?)?name$`),
		regexp.MustCompile(`(?i)^(class|label|category)$`),
		regexp.MustCompile(`(?i)class|label|id$|index`),
		regexp.MustCompile(`.`),
	}
)

// extractClassAndWeight returns the class and the weight in a row. Unless the header identifies their columns,
// the weight is the last cell, and the class is everything before it except a row number.
func extractClassAndWeight(header, cells []string, sep string) (class, weight string) {
	if column := slices.IndexFunc(header, weightTitle.MatchString); column >= 0 && len(header) == len(cells) {
		for _, title := range classTitles {
			for i := range header {
				if i != column && title.MatchString(header[i]) {
					return cells[i], cells[column]
				}
			}
		}
	} else if column >= 0 && len(header) > 2 {
		return "", ""
	}
	if _, numbered := textfile.ParseIndex(cells[0]); numbered && len(cells) > 2 {
		cells = cells[1:]
	}
	return strings.Join(cells[:len(cells)-1], sep+" "), cells[len(cells)-1]
}

// detectSeparator returns the first candidate that occurs in every line except a title, or else a split at white
// space. Class names may contain spaces and commas, so a single line does not decide.
func detectSeparator(lines []string) string {
	lines = slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return strings.TrimSpace(line) == "" })
	for _, s := range []string{"\t", ";", "|", ",", ":", "="} {
		lacking := slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return strings.Contains(strings.TrimSpace(line), s) })
		onlyFirstLacks := len(lacking) == 1 && len(lines) > 2 && lacking[0] == lines[0]
		onlyTitleLacks := onlyFirstLacks && !strings.ContainsAny(lines[0][len(lines[0])-1:], "0123456789")
		if len(lacking) == 0 || onlyTitleLacks {
			return s
		}
	}
	return textfile.LastSpace // split each line at its last space or tab
}

// unquote removes the spaces and quotes around a field.
func unquote(field string) string {
	field = strings.TrimSpace(field)
	for _, quote := range []string{`"`, "'"} {
		if n := len(field); n >= 2 && strings.HasPrefix(field, quote) && strings.HasSuffix(field, quote) {
			return strings.ReplaceAll(field[1:n-1], quote+quote, quote)
		}
	}
	return field
}

func checkWeight(class string, w float64) error {
	if !(w >= 0) || w > math.MaxFloat32 {
		return fmt.Errorf("class %q has weight %g: must be finite and at least 0", class, w)
	}
	return nil
}

// parseClassWeights parses Spec.ClassWeights, a JSON object that maps classes to weights.
func parseClassWeights(value string) (map[string]float64, error) {
	var weights map[string]float64
	if err := json.Unmarshal([]byte(value), &weights); err != nil {
		return nil, fmt.Errorf("expected %s, a file, or a JSON object such as {\"beach\": 1.5, \"forest\": 1}: %w", WeightsBalanced, err)
	}
	for _, class := range slices.Sorted(maps.Keys(weights)) {
		if err := checkWeight(class, weights[class]); err != nil {
			return nil, err
		}
	}
	return weights, nil
}

// ClassWeightsFile returns the path in s.ClassWeights, or "" if the value is not a path.
func (s Spec) ClassWeightsFile() string {
	if s.ClassWeights == WeightsBalanced || strings.HasPrefix(s.ClassWeights, "{") {
		return ""
	}
	return s.ClassWeights
}

// formatClassWeights abbreviates the class weights for display.
func (s Spec) formatClassWeights() string {
	weights, err := parseClassWeights(s.ClassWeights)
	if err != nil || len(weights) == 0 { // also for "" and WeightsBalanced, which are not JSON
		return s.ClassWeights
	}
	all := slices.Sorted(maps.Values(weights))
	return fmt.Sprintf("%g to %g, %d classes", all[0], all[len(all)-1], len(all))
}

// ResolveClassWeights returns the loss weight of each class, or nil if the job has no class weights. images
// holds the number of training images per class. Balanced weights are total / (classes *
// images[i]), as in scikit-learn, so that their mean over all images is 1.
func (s Spec) ResolveClassWeights(classes []string, images []int) ([]float32, error) {
	if s.ClassWeights == "" {
		return nil, nil
	}

	out := make([]float32, len(classes))
	if s.ClassWeights == WeightsBalanced {
		total := 0
		for _, n := range images {
			total += n
		}
		for i, n := range images {
			if n == 0 {
				return nil, fmt.Errorf("%w: --class-weights %s: class %q has no training images: add some, or remove the class",
					ErrConfig, WeightsBalanced, classes[i])
			}
			out[i] = float32(float64(total) / (float64(len(classes)) * float64(n)))
		}
		return out, nil
	}

	weights, err := parseClassWeights(s.ClassWeights)
	if err != nil {
		return nil, fmt.Errorf("%w: --class-weights: %w", ErrConfig, err)
	}

	var missing []string
	anyPositive := false
	for i, key := range matchWeightKeys(weights, classes) {
		w, ok := weights[key]
		needsWeight := images[i] > 0 || classes[i] != "0" // labels that start at 1 leave class 0 empty
		if !ok && needsWeight {
			missing = append(missing, key)
		}
		delete(weights, key)
		out[i] = float32(w)
		if w > 0 && images[i] > 0 {
			anyPositive = true
		}
	}

	switch unknown := slices.Sorted(maps.Keys(weights)); {
	case len(missing) > 0 && len(unknown) > 0:
		return nil, fmt.Errorf("%w: --class-weights: no weight for %s, and a weight for unknown %s: check the names",
			ErrConfig, formatClasses(missing), formatClasses(unknown))
	case len(missing) > 0:
		return nil, fmt.Errorf("%w: --class-weights: no weight for %s: every class needs one", ErrConfig, formatClasses(missing))
	case len(unknown) > 0:
		return nil, fmt.Errorf("%w: --class-weights: a weight for unknown %s: remove it or correct the name", ErrConfig, formatClasses(unknown))
	case !anyPositive:
		return nil, fmt.Errorf("%w: --class-weights: all weights are 0: at least one must be positive", ErrConfig)
	}
	return out, nil
}

// matchWeightKeys returns the key of each class in weights: its name, or its index counted from 0 or 1.
// A name without an exact match is matched regardless of case and Unicode normalization.
func matchWeightKeys(weights map[string]float64, classes []string) []string {
	byFoldedName := map[string]string{}
	byIndex := map[int]string{}
	exactMatches := 0
	for _, key := range slices.Sorted(maps.Keys(weights)) {
		if n, ok := textfile.ParseIndex(key); ok {
			byIndex[n] = key
		}
		if slices.Contains(classes, key) {
			exactMatches++
		} else {
			byFoldedName[textfile.Fold(key)] = key
		}
	}

	first := 0
	if byIndex[0] == "" && byIndex[len(classes)] != "" {
		first = 1
	}

	// Class names may be numbers too. They take precedence unless only the indices cover all classes.
	indicesCoverAll := len(byIndex) == len(classes) && byIndex[first] != "" && byIndex[first+len(classes)-1] != ""
	onlyIndicesCoverAll := exactMatches < len(classes) && indicesCoverAll
	preferIndices := exactMatches == 0 || onlyIndicesCoverAll
	useIndices := len(byIndex) == len(weights) && preferIndices

	keys := slices.Clone(classes)
	for i, class := range classes {
		_, exact := weights[class]
		if useIndices {
			keys[i] = cmp.Or(byIndex[first+i], strconv.Itoa(first+i))
		} else if !exact {
			keys[i] = cmp.Or(byFoldedName[textfile.Fold(class)], class)
		}
	}
	return keys
}

// formatClasses lists up to ten classes for an error message.
func formatClasses(classes []string) string {
	names := make([]string, len(classes))
	for i, class := range classes {
		names[i] = strconv.Quote(class)
	}
	if len(names) == 1 {
		return "class " + names[0]
	}
	return "classes " + plain.JoinTruncated(names, 10)
}
