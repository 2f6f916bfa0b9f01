package network

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"mp/model"
	"mp/run/job"
)

// InClassifier returns a classifier in which n's tensors replace those of the encoder. The head, the classes and all
// other tensors are the classifier's, and the run and the input specification are n's. n may have a head of its own.
func (n Network) InClassifier(classifier Network) (Network, error) {
	head := HeadArrays(model.HeadLayers(classifier.Arch, classifier.Graph), classifier.Arrays)
	if !classifier.HasClasses() || len(head) == 0 {
		return n, fmt.Errorf("%w: --classifier %s has no classifier head: export the result of mp_trainer.zero_shot, or pass a linear probe",
			job.ErrConfig, classifier.Path)
	}
	fits := func(name string, a model.Array) bool {
		_, isHead := head[name]
		own, exists := classifier.Arrays[name]
		return exists && !isHead && slices.Equal(own.Shape, a.Shape)
	}

	// What looks like n's head may be the encoder's final projection, so it is optional instead of dropped.
	optional := HeadArrays(model.HeadLayers(n.Arch, n.Graph), n.Arrays)
	prefixes := slices.DeleteFunc(listPrefixes(classifier.Arrays), func(prefix string) bool {
		for name, a := range n.Arrays {
			_, isOptional := optional[name]
			if !isOptional && !fits(prefix+name, a) {
				return true
			}
		}
		return false
	})
	if len(prefixes) != 1 {
		return n, fmt.Errorf("%w: --classifier %s must contain the encoder of %s once, with the same tensor names and shapes: "+
			"build it from the model that was fine-tuned", job.ErrConfig, classifier.Path, n.Path)
	}

	arrays := maps.Clone(classifier.Arrays)
	kept := maps.Clone(classifier.Arrays)
	for name, a := range n.Arrays {
		if name = prefixes[0] + name; fits(name, a) {
			arrays[name] = a
			delete(kept, name)
		}
	}

	n.Arch = classifier.Arch
	n.Graph = classifier.Graph
	n.Arrays = arrays
	n.Classes = classifier.Classes
	n.Output = classifier.Output
	n.Input = n.Input.WithDefaults(classifier.Input)
	n.Warnings = slices.Concat(n.Warnings, classifier.Warnings)
	n.ClassifierSHA256 = Network{Arrays: kept}.Digest()
	classifier.Arrays = nil
	n.Classifier = &classifier
	return n, nil
}

// listPrefixes returns "", and the path of each module with a final dot.
func listPrefixes(arrays map[string]model.Array) []string {
	prefixes := map[string]bool{"": true}
	for name := range arrays {
		for strings.Contains(name, ".") {
			name = name[:strings.LastIndex(name, ".")]
			prefixes[name+"."] = true
		}
	}
	return slices.Collect(maps.Keys(prefixes))
}
