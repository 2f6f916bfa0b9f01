package eval

import (
	"slices"
	"strconv"

	"mp/data/layout/naming"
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

	c.numbered = true
	switch {
	case len(n.Classes) == outputs:
		if isPermutation(c.classes, n.Classes) && naming.ParseIndices(c.classes) == nil {
			s.warn("the dataset has the classes of %s in another order, but its labels index the model's outputs: renumber them", n.Path)
		}
		c.classes = n.Classes
	case len(c.classes) != outputs:
		c.classes = make([]string, outputs)
		for i := range c.classes {
			c.classes[i] = strconv.Itoa(i)
		}
	}
	return nil
}

// isPermutation reports whether a and b have the same names in different orders.
func isPermutation(a, b []string) bool {
	return !slices.Equal(a, b) && slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}
