package stored

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"mp/internal/graphtext"
	"mp/internal/lists"
	"mp/run/job"
)

// methodFile is the part of an exported training method that a table reads.
type methodFile struct {
	Name            string            `json:"name"`
	Hyperparameters map[string]string `json:"hyperparameters"`
	Constants       json.RawMessage   `json:"constants"`
	Values          []any             `json:"values"`
}

// readMethodFile decodes the job's method, because the options lack default values, and all values of a function
// that was passed through the Python API.
func readMethodFile(spec job.Spec) methodFile {
	m := methodFile{Name: spec.TrainingMethod}
	m.Hyperparameters, _ = job.ParseHyperparameters(spec.Hyperparameters) // validated before training

	text, err := graphtext.Unpack(spec.MethodGraph)
	if err == nil {
		decoder := json.NewDecoder(bytes.NewReader(text))
		decoder.UseNumber()
		_ = decoder.Decode(&m) // the method's hash still separates runs
	}
	return m
}

// hashTemplate hashes the operations, with names in place of the numbers that equal a hyperparameter. Equal hashes show
// that two methods differ only in hyperparameters, without their source. It returns "" if the operations are unknown.
func (m methodFile) hashTemplate() string {
	if m.Values == nil {
		return ""
	}
	names := map[json.Number]string{}
	for _, name := range slices.Sorted(maps.Keys(m.Hyperparameters)) {
		value := m.Hyperparameters[name]
		if strings.ContainsAny(value, ".e") { // an integer may also be an index or a size
			names[json.Number(value)] += hyperparameterPrefix + name
		}
	}
	return hashText(fmt.Sprintf("%s %#v", m.Constants, replaceNumbers(m.Values, names)))
}

// replaceNumbers returns a copy of decoded JSON with names in place of their numbers.
func replaceNumbers(value any, names map[json.Number]string) any {
	switch value := value.(type) {
	case []any:
		return lists.Map(value, func(item any) any { return replaceNumbers(item, names) })
	case json.Number:
		if name, ok := names[value]; ok {
			return name
		}
	}
	return value
}

// listEditedMethods names the methods whose stages are not known to share their code.
func listEditedMethods(stages []stage) (names []string) {
	for _, same := range lists.GroupBy(stages, func(s stage) string { return s.Options["training-method"] }) {
		isShared := func(hash func(stage) string) bool {
			distinct := slices.Compact(lists.Map(same, hash))
			return len(distinct) == 1 && distinct[0] != ""
		}
		switch name := same[0].Options["training-method"]; {
		case name == "":
		case isShared(func(s stage) string { return s.Options[methodHash] }):
		case isShared(func(s stage) string { return s.Spec.MethodCode }):
		case isShared(func(s stage) string { return s.Content[methodTemplate] }):
		default:
			names = append(names, name)
		}
	}
	return names
}
