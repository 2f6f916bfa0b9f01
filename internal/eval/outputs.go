package eval

import (
	"cmp"
	"math"
	"path/filepath"
	"slices"

	"mp/internal/checkpoint"
	"mp/model/network"
)

// This file handles networks whose outputs are not the logits of a softmax; see network.Network.Output.

// hasClasses reports whether a network is a classifier, as opposed to a feature extractor or a regression model.
func hasClasses(n network.Network) bool {
	return n.Output != checkpoint.OutputFeatures && n.Output != checkpoint.OutputRegression
}

func newNoClassesError(n network.Network) error {
	problem := "has no classifier head"
	if n.Output == checkpoint.OutputRegression {
		problem = "is a regression model, so its outputs are not class scores"
	}
	return Invalid("%s %s: fine-tune it with mp train, or write its features with mp predict --embeddings", filepath.Base(n.Path), problem)
}

// forSoftmax adapts a network that is scored with a sigmoid to the commands that assume a softmax. One logit
// becomes two classes with the same probabilities; a multi-label network gets a warning.
func (s *Session) forSoftmax(n network.Network) (network.Network, error) {
	if n.Output != checkpoint.OutputSigmoid || s.keepsSigmoid {
		return n, nil
	}
	if n.Outputs() > 1 {
		s.warn("%s is a multi-label model, but this command assumes one class per image: losses and confidences use a softmax", n.Path)
		return n, nil
	}
	classes, positive := slices.Clone(s.dataset.classes), ""
	if n.Classes != nil {
		positive = n.Classes[0]
	}
	switch {
	case len(classes) > 2:
		return n, Invalid("class count mismatch: %s has one logit for two classes, but the dataset has %d", n.Path, len(classes))
	case len(classes) == 2 && positive == classes[0]:
		slices.Reverse(classes)
	case len(classes) == 2 && positive != classes[1]:
		s.warn("%s has one logit, which is not named after a class of the dataset: assuming that it stands for %s, not %s",
			n.Path, classes[1], classes[0])
	case len(classes) < 2:
		classes = []string{"not " + cmp.Or(positive, "positive"), cmp.Or(positive, "positive")}
	}
	return n.WithNegativeClass(classes)
}

// usesSigmoid reports whether the networks are scored with a sigmoid. It fails if only some are.
func (s *Session) usesSigmoid() (bool, error) {
	first := s.Networks[0]
	for _, n := range s.Networks {
		if n.Output != first.Output {
			return false, Invalid("%s and %s cannot form an ensemble: only one of them is scored with a sigmoid", first.Path, n.Path)
		}
	}
	return first.Output == checkpoint.OutputSigmoid, nil
}

// topSigmoids is TopK for independent logits. It averages the probabilities of image i of n over the
// networks. logits is the result of Ensemble.Logits.
func topSigmoids(logits [][]float32, n, i, k int) (classes []int, probabilities []float64) {
	perNetwork := logits[min(1, len(logits)-1):]
	mean, meanLogit := make([]float64, len(logits[0])/n), make([]float64, len(logits[0])/n)
	for _, batch := range perNetwork {
		for class, z := range Row(batch, n, i) {
			mean[class] += 1 / (1 + math.Exp(-float64(z))) / float64(len(perNetwork))
			meanLogit[class] += float64(z) / float64(len(perNetwork))
		}
	}
	for class, z := range meanLogit {
		if classes = append(classes, class); math.IsNaN(z) || math.IsInf(z, 0) {
			return []int{class}, []float64{math.NaN()}
		}
	}
	slices.SortStableFunc(classes, func(a, b int) int { // the logits order saturated probabilities
		return cmp.Or(cmp.Compare(mean[b], mean[a]), cmp.Compare(meanLogit[b], meanLogit[a]))
	})
	classes = classes[:min(len(classes), k)]
	for _, class := range classes {
		probabilities = append(probabilities, mean[class])
	}
	return classes, probabilities
}
