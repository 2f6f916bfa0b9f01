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

// WeightsBalanced is the value of --class-weights that weighs every class by the inverse of its number of images.
const WeightsBalanced = "balanced"

// maxClassWeights bounds the weights of a job in bytes: coordinators take jobs of up to 64 KiB, and quotes are escaped in them.
const maxClassWeights = 48 << 10

// ReadClassWeights reads a file of class weights and returns the value of Spec.ClassWeights that says the same, so that the
// job needs the file no more. A line has a class, by its name or its number, and its weight, with a tab, semicolon, comma,
// colon or spaces between them; a header, other columns, comments, empty lines and a byte-order mark are skipped. The same value is accepted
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
	weights, between := map[string]float64{}, separator(lines)
	var header []string
	err := textfile.Rows(strings.Join(lines, "\n"), between, func(line int, cells []string) error {
		for len(cells) > max(len(header), 2) && cells[len(cells)-1] == "" {
			cells = cells[:len(cells)-1]
		}
		class, number := weightCells(header, cells, between)
		if between != "," {
			number = strings.Replace(number, ",", ".", 1) // as spreadsheets write it in many countries
		}
		weight, err := strconv.ParseFloat(unquote(number), 64)
		if class = unquote(class); err != nil && len(weights) == 0 && (len(header) < 2 || header[1] == "" || !slices.ContainsFunc(header, weightTitle.MatchString)) {
			header = slices.Clone(cells) // or a title above it
			return nil
		}
		if class == "" || err != nil {
			return fmt.Errorf("line %d, %q: expected a class and its weight, such as \"beach 1.5\"", line, strings.TrimSpace(lines[line-1]))
		}
		if _, twice := weights[class]; twice {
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

var (
	weightTitle = regexp.MustCompile(`(?i)weight|^w$`)
	classTitles = []*regexp.Regexp{regexp.MustCompile(`(?i)^((class|label|category)[_ ]?)?name$`), regexp.MustCompile(`(?i)^(class|label|category)$`), regexp.MustCompile(`(?i)class|label|id$|index`), regexp.MustCompile(`.`)}
)

// weightCells returns the class and the weight in a row. Unless titles identify them, the weight is the last cell and the class is all
// before it, except for a row number.
func weightCells(header, cells []string, between string) (class, weight string) {
	if at := slices.IndexFunc(header, weightTitle.MatchString); at >= 0 && len(header) == len(cells) {
		for _, title := range classTitles {
			for i := range header {
				if i != at && title.MatchString(header[i]) {
					return cells[i], cells[at]
				}
			}
		}
	} else if at >= 0 && len(header) > 2 {
		return "", ""
	}
	if _, numbered := textfile.Index(cells[0]); numbered && len(cells) > 2 {
		cells = cells[1:]
	}
	return strings.Join(cells[:len(cells)-1], between+" "), cells[len(cells)-1]
}

// separator returns the delimiter: the first that every line but a title has, since names may contain spaces and commas.
func separator(lines []string) string {
	lines = slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return strings.TrimSpace(line) == "" })
	for _, s := range []string{"\t", ";", "|", ",", ":", "="} {
		lacking := slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return strings.Contains(strings.TrimSpace(line), s) })
		if len(lacking) == 0 || len(lacking) == 1 && len(lines) > 2 && lacking[0] == lines[0] && !strings.ContainsAny(lines[0][len(lines[0])-1:], "0123456789") {
			return s
		}
	}
	return textfile.LastSpace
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
	some := false
	for i, key := range weightKeys(weights, classes) {
		w, ok := weights[key]
		if !ok && (images[i] > 0 || classes[i] != "0") { // labels that start at 1 leave class 0 empty
			missing = append(missing, key)
		}
		delete(weights, key)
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

// weightKeys returns the key of each class in weights: its name, regardless of letter case and Unicode normalisation unless these
// distinguish classes, or else its number from 0 or 1.
func weightKeys(weights map[string]float64, classes []string) []string {
	keys, spelled, named, numbers := slices.Clone(classes), map[string]string{}, 0, map[int]string{}
	for _, key := range slices.Sorted(maps.Keys(weights)) {
		if n, ok := textfile.Index(key); ok {
			numbers[n] = key
		}
		if slices.Contains(classes, key) {
			named++
		} else {
			spelled[textfile.Fold(key)] = key
		}
	}
	first := 0
	if numbers[0] == "" && numbers[len(classes)] != "" {
		first = 1
	}
	byNumber := len(numbers) == len(weights) && (named == 0 || named < len(classes) && len(numbers) == len(classes) && numbers[first] != "" && numbers[first+len(classes)-1] != "")
	for i, class := range classes {
		if _, exact := weights[class]; byNumber {
			keys[i] = cmp.Or(numbers[first+i], strconv.Itoa(first+i))
		} else if !exact {
			keys[i] = cmp.Or(spelled[textfile.Fold(class)], class)
		}
	}
	return keys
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
