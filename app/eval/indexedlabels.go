package eval

import (
	"slices"
	"strconv"

	"mp/data/imagenet"
	"mp/internal/textfile"
	"mp/run/checkpoint"
)

// adoptOutputs gives the dataset the classes of the first network, so that label i stands for its output i.
// The dataset keeps its own names if the network has as many outputs, but no names.
func (s *Session) adoptOutputs() error {
	c := s.dataset
	n := s.Networks[0]
	outputs := n.Outputs()
	if n.Output == checkpoint.OutputSigmoid {
		outputs = max(outputs, 2)
	}
	for i, m := range s.Images {
		if m.Label >= outputs {
			return Invalid("image %d has label %d, but labels index the model's %d outputs, from 0", i, m.Label, outputs)
		}
	}

	s.warnOfShiftedLabels(outputs)
	c.numbered = true
	switch {
	case len(n.Classes) == outputs:
		c.classes = n.Classes
	case len(c.classes) != outputs:
		c.classes = numberClasses(outputs)
	}
	return nil
}

// warnOfShiftedLabels warns if the dataset's class names suggest that its labels are not the first network's outputs.
// For example, an ImageFolder numbers only the folders that it has.
func (s *Session) warnOfShiftedLabels(outputs int) {
	const remedy = "renumber the labels, or pass the dataset's path, whose classes are matched by name"
	classes := s.dataset.classes
	n := s.Networks[0]
	hasNames := !slices.Equal(classes, numberClasses(len(classes)))
	if !hasNames {
		return
	}

	isUsed := make([]bool, len(classes))
	for _, m := range s.Images {
		if m.Label >= 0 {
			isUsed[m.Label] = true
		}
	}
	outputsByName := indexOutputs(n.Classes, outputs)
	hasUnknownClass := false
	for label, name := range classes {
		if !isUsed[label] {
			continue
		}
		matches := outputsByName[textfile.Fold(name)]
		if matches == nil {
			hasUnknownClass = true
		} else if !slices.Contains(matches, label) {
			s.warn("class %s has label %d in the dataset, but is output %d of %s, and labels index the outputs: %s",
				name, label, matches[0], n.Path, remedy)
			return
		}
	}
	if hasUnknownClass && len(classes) != outputs {
		s.warn("the dataset's classes differ in number from the %d outputs of %s, and labels index the outputs: "+
			"if a class is missing or added, renumber the labels", outputs, n.Path)
	}
}

// indexOutputs returns a network's outputs by folded class name, and by WordNet ID if they are ImageNet's.
func indexOutputs(classes []string, outputs int) map[string][]int {
	byName := map[string][]int{}
	for i, name := range classes {
		key := textfile.Fold(name)
		byName[key] = append(byName[key], i)
	}
	if outputs == imagenet.Classes && imagenet.IsStandardList(classes) {
		for i, id := range imagenet.IDs() {
			byName[id] = []int{i}
		}
	}
	return byName
}

// numberClasses returns the names of count classes that have only indices.
func numberClasses(count int) []string {
	names := make([]string, count)
	for i := range names {
		names[i] = strconv.Itoa(i)
	}
	return names
}
