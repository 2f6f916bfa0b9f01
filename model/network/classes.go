package network

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"

	"mp/data/imagenet"
	"mp/internal/plain"
	"mp/model"
	"mp/run/checkpoint"
	"mp/run/job"
)

// This file matches a network's outputs to a dataset's classes, for evaluation, --teacher and --init alike: ForSoftmax,
// then MatchClasses. What they assume is added to the result's Warnings.

func (n *Network) warn(format string, args ...any) {
	n.Warnings = append(slices.Clip(n.Warnings), fmt.Sprintf(format, args...))
}

// HasClasses reports whether the network is a classifier, as opposed to a feature extractor or a regression model.
func (n Network) HasClasses() bool {
	return n.Output != checkpoint.OutputFeatures && n.Output != checkpoint.OutputRegression
}

// DescribeMissingClasses says why HasClasses is false.
func (n Network) DescribeMissingClasses() string {
	if n.Output == checkpoint.OutputRegression {
		return filepath.Base(n.Path) + " is a regression model, so its outputs are not class scores"
	}
	return filepath.Base(n.Path) + " has no classifier head"
}

// ForSoftmax adapts a network that is scored with a sigmoid to the commands that assume a softmax. One logit
// becomes two classes with the same probabilities; a multi-label network gets a warning.
func (n Network) ForSoftmax(dataset []string) (Network, error) {
	if n.Output != checkpoint.OutputSigmoid {
		return n, nil
	}
	if n.Outputs() > 1 {
		n.warn("%s is a multi-label model, but this command assumes one class per image: losses and confidences use a softmax", n.Path)
		return n, nil
	}
	classes := slices.Clone(dataset)
	positive := ""
	if n.Classes != nil {
		positive = n.Classes[0]
	}
	switch {
	case len(classes) > 2:
		return n, fmt.Errorf("%w: class count mismatch: %s has one logit for two classes, but the dataset has %d", job.ErrConfig, n.Path, len(classes))
	case len(classes) == 2 && positive == classes[0]:
		slices.Reverse(classes)
	case len(classes) == 2 && positive != classes[1]:
		n.warn("%s has one logit, which is not named after a class of the dataset: assuming that it stands for %s, not %s",
			n.Path, classes[1], classes[0])
	case len(classes) < 2:
		classes = []string{"not " + cmp.Or(positive, "positive"), cmp.Or(positive, "positive")}
	}
	return n.WithNegativeClass(classes)
}

// MatchClasses returns the network and the dataset's classes, renamed so that the same class has the same name in both.
func (n Network) MatchClasses(dataset []string) (Network, []string) {
	if named := n.nameClassIndices(dataset); named != nil {
		last := len(dataset) - 1
		n.warn("the labels are numbers, so they are matched by position to the classes of %s: 0 is %s, %d is %s", n.Path, n.Classes[0], last, n.Classes[last])
		return n, named
	}
	return n.RespellClasses(dataset), dataset
}

// nameClassIndices returns the network's names for a dataset's classes, if these are just the numbers 0 to K-1 and the
// network has K other names. Otherwise it returns nil.
func (n Network) nameClassIndices(dataset []string) (named []string) {
	if len(dataset) != len(n.Classes) {
		return nil
	}
	for _, text := range dataset {
		index, err := strconv.Atoi(text)
		isIndex := err == nil && index >= 0 && index < len(dataset)
		// If the network has numbers as names, a label could be a name or an index.
		if !isIndex || slices.Contains(n.Classes, text) {
			return nil
		}
		named = append(named, n.Classes[index])
	}
	return named
}

// RespellClasses returns the network with the dataset's names for its ImageNet classes.
func (n Network) RespellClasses(dataset []string) Network {
	var assumesOrder bool
	if n.Classes, assumesOrder = imagenet.Respell(n.Classes, n.Outputs(), dataset); assumesOrder {
		n.warn("either %s or the dataset has no class names: assuming ImageNet's %d classes, in the order of their WordNet IDs",
			n.Path, imagenet.Classes)
	}
	return n
}

// FormatOrderWarning returns a warning if the network's outputs can be matched to the dataset's classes only by position,
// and otherwise "". If the classes are numbers or ImageNet's, their order is unambiguous.
func (n Network) FormatOrderWarning(dataset []string) string {
	numbered := true
	for i, name := range dataset {
		index, err := strconv.Atoi(name)
		numbered = numbered && err == nil && index == i
	}
	if n.Classes != nil || numbered || imagenet.IsStandardList(dataset) {
		return ""
	}
	return fmt.Sprintf("the class order is a guess: %s has no class names, so its outputs are assumed to be %s, in this order; "+
		"the results are wrong if it was trained with another order", n.Path, plain.JoinTruncated(dataset, 5))
}

// KeepOutputs returns the network with only its first count outputs, which must have names.
func (n Network) KeepOutputs(count int) (Network, error) {
	outputs := n.Outputs()
	head := HeadArrays(model.HeadLayers(n.Arch, n.Graph), n.Arrays)
	if len(head) == 0 {
		return n, fmt.Errorf("%w: %s does not end with a linear layer, so its logits cannot be restricted to the dataset's classes: "+
			"export it with only those", job.ErrConfig, n.Path)
	}
	n.Classes = n.Classes[:count]
	n.Arrays = maps.Clone(n.Arrays)
	for name, a := range head {
		n.Arrays[name] = model.Array{Shape: append([]int64{int64(count)}, a.Shape[1:]...), Data: a.Data[:len(a.Data)/outputs*count]}
	}
	var err error
	if n.Graph != nil {
		n.Graph, err = n.Graph.WithClasses(count)
	}
	return n, err
}
