package job

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"mp/internal/plain"
	"mp/internal/textfile"
)

// WeightsBalanced is the value of --class-weights that weighs every class by the inverse of its number of images.
const WeightsBalanced = "balanced"

// maxClassWeights bounds the weights of a job in bytes: coordinators take jobs of up to 64 KiB, and quotes are escaped in them.
const maxClassWeights = 48 << 10

// ReadClassWeights reads a file of class weights and returns the value of Spec.ClassWeights that says the same, so that the
// job needs the file no more. A line has a class, by its name or its number from 0, and its weight, with a tab, semicolon, comma,
// colon or spaces between them; a heading, comments, empty lines and a byte-order mark are skipped. The same value is accepted
// too. Name is used in messages only.
func ReadClassWeights(name string, content []byte) (string, error) {
	text, _, err := textfile.DecodeAny(content)
	if err != nil {
		return "", fmt.Errorf("%w: class weights %s: %w", ErrConfig, name, err)
	}
	read := weightLines
	if strings.HasPrefix(strings.TrimSpace(text), "{") {
		read = parseClassWeights
	}
	weights, err := read(text)
	if err != nil {
		return "", fmt.Errorf("%w: class weights %s: %w", ErrConfig, name, err)
	}
	var value bytes.Buffer
	to := json.NewEncoder(&value)
	to.SetEscapeHTML(false)
	if err := to.Encode(weights); err != nil { // in the order of the names
		return "", fmt.Errorf("%w: class weights %s: %w", ErrConfig, name, err)
	}
	if value.Len() > maxClassWeights {
		return "", fmt.Errorf("%w: class weights %s: the weights of %d classes take %d bytes, and the limit is %d: use --class-weights %s or --sampling %s",
			ErrConfig, name, len(weights), value.Len(), maxClassWeights, WeightsBalanced, SamplingBalanced)
	}
	return strings.TrimSpace(value.String()), nil
}

// weightLines reads a line for each class.
func weightLines(text string) (map[string]float64, error) {
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		if line == "---" || strings.HasPrefix(line, "# ") { // of YAML
			lines[i] = ""
		}
	}
	weights, between, heading := map[string]float64{}, separator(lines), true // heading: no line has been read yet
	numbered := false                                                         // a table's first column has no heading: it counts its lines
	for i, line := range lines {
		if strings.TrimSpace(line) == "" {
			continue
		}
		if heading {
			numbered = len(between) == 1 && strings.HasPrefix(line, between) && strings.Count(line, between) > 1
		}
		if numbered {
			_, line, _ = strings.Cut(line, between)
		}
		line = strings.TrimSpace(line)
		at := strings.LastIndexAny(line, between)
		class, number := unquote(line[:max(at, 0)]), unquote(line[at+1:])
		if between == ";" || between == "\t" {
			number = strings.Replace(number, ",", ".", 1) // as spreadsheets write it in many countries
		}
		weight, err := strconv.ParseFloat(number, 64)
		isHeading := heading && err != nil
		heading = false
		if isHeading {
			continue
		}
		if class == "" || err != nil {
			return nil, fmt.Errorf("line %d, %q: expected a class and its weight, such as \"beach 1.5\"", i+1, line)
		}
		if _, twice := weights[class]; twice {
			return nil, fmt.Errorf("line %d: duplicate class %q", i+1, class)
		}
		if err := checkWeight(class, weight); err != nil {
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		}
		weights[class] = weight
	}
	if len(weights) == 0 {
		return nil, errors.New("no weights found: write one line per class, such as \"beach 1.5\"")
	}
	return weights, nil
}

// separator is what stands between class and weight: the first that every line has, since names may have spaces and commas.
func separator(lines []string) string {
	for _, s := range []string{"\t", ";", ",", ":"} {
		lacks := func(line string) bool {
			line = strings.TrimSpace(line)
			return line != "" && !strings.Contains(line, s)
		}
		if !slices.ContainsFunc(lines, lacks) {
			return s
		}
	}
	return " \t"
}

// unquote is a field without the spaces around it and the quotes that spreadsheets write.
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

// parseClassWeights reads weights as a job carries them: a JSON object from class to weight.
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

// ClassWeightsFile is the file that the job's class weights are still to be read from, or empty.
func (s Spec) ClassWeightsFile() string {
	if s.ClassWeights == WeightsBalanced || strings.HasPrefix(s.ClassWeights, "{") {
		return ""
	}
	return s.ClassWeights
}

// classWeightsText is the option in a few words.
func (s Spec) classWeightsText() string {
	weights, err := parseClassWeights(s.ClassWeights)
	if s.ClassWeights == "" || s.ClassWeights == WeightsBalanced || err != nil || len(weights) == 0 {
		return s.ClassWeights
	}
	all := slices.Sorted(maps.Values(weights))
	return fmt.Sprintf("%g to %g, %d classes", all[0], all[len(all)-1], len(all))
}

// WeightsOf returns the weight in the loss of each class, of which there are so many training images; nil where all weigh the
// same. Balanced weights are images / (classes * images of the class), as scikit-learn's are, so that the mean over all
// images is 1.
func (s Spec) WeightsOf(classes []string, images []int) ([]float32, error) {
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
				return nil, fmt.Errorf("%w: --class-weights %s: class %q has no training images: add some, or remove the class", ErrConfig, WeightsBalanced, classes[i])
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
	some, names := false, classes
	if byNumber(weights, classes) {
		names = make([]string, len(classes))
		for i := range names {
			names[i] = strconv.Itoa(i)
		}
	}
	for i, class := range names {
		w, ok := weights[class]
		if !ok {
			missing = append(missing, class)
		}
		delete(weights, class)
		out[i] = float32(w)
		some = some || w > 0 && images[i] > 0
	}
	switch unknown := slices.Sorted(maps.Keys(weights)); {
	case len(missing) > 0 && len(unknown) > 0:
		return nil, fmt.Errorf("%w: --class-weights: no weight for %s, and a weight for unknown %s: check the names", ErrConfig, named(missing), named(unknown))
	case len(missing) > 0:
		return nil, fmt.Errorf("%w: --class-weights: no weight for %s: every class needs one", ErrConfig, named(missing))
	case len(unknown) > 0:
		return nil, fmt.Errorf("%w: --class-weights: a weight for unknown %s: remove it or correct the name", ErrConfig, named(unknown))
	case !some:
		return nil, fmt.Errorf("%w: --class-weights: all weights are 0: at least one must be positive", ErrConfig)
	}
	return out, nil
}

// byNumber says whether weights name classes by their numbers, from 0.
func byNumber(weights map[string]float64, classes []string) bool {
	for class := range weights {
		if _, err := strconv.ParseUint(class, 10, 31); err != nil || slices.Contains(classes, class) {
			return false
		}
	}
	return true
}

// named lists classes, the first ten of many.
func named(classes []string) string {
	names := make([]string, len(classes))
	for i, class := range classes {
		names[i] = strconv.Quote(class)
	}
	if len(names) == 1 {
		return "class " + names[0]
	}
	return "classes " + plain.Some(names, 10)
}
