package job

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"mp/internal/plain"
)

// FreezeBackbone is the value of --freeze that selects all layers except the last.
const FreezeBackbone = "backbone"

// FrozenLayers returns a predicate for the layers that --freeze selects, or nil if the option is unset. layers
// names the layers that have weights, and head is the last of them. A pattern also selects submodules, and may use
// the wildcards of path.Match: layer1 and layer[12].*.conv? both select layer1.0.conv1. It is an error if a
// pattern selects nothing, if all layers are frozen, or if other options need to train a frozen head.
func (s Spec) FrozenLayers(layers []string, head string) (func(layer string) bool, error) {
	if s.Freeze == "" {
		return nil, nil
	}
	frozen := map[string]bool{}
	for _, pattern := range strings.Split(s.Freeze, ",") {
		pattern = strings.TrimSpace(pattern)
		found := false
		for _, l := range layers {
			if pattern == FreezeBackbone && l != head || matchesLayer(pattern, l) {
				frozen[l], found = true, true
			}
		}
		if !found {
			return nil, fmt.Errorf("%w: --freeze %q: %s has no such layer with weights: did you mean %s?",
				ErrConfig, pattern, s.Model, strings.Join(findSimilarLayers(pattern, layers), ", "))
		}
	}
	switch {
	case len(frozen) == len(layers):
		return nil, fmt.Errorf("%w: --freeze %s freezes every layer: keep at least one trainable, such as %s", ErrConfig, s.Freeze, head)
	case frozen[head] && s.LinearProbe:
		return nil, fmt.Errorf("%w: --freeze %s freezes the last layer, %s, which the linear probe fits: add --linear-probe=false",
			ErrConfig, s.Freeze, head)
	case frozen[head] && s.HeadLRFactor != 1:
		return nil, fmt.Errorf("%w: --freeze %s freezes the last layer, %s, so --head-lr-factor %g has no effect: remove one of them",
			ErrConfig, s.Freeze, head, s.HeadLRFactor)
	}
	return func(layer string) bool { return frozen[layer] }, nil
}

// matchesLayer reports whether a pattern matches a layer or one of its parent modules.
func matchesLayer(pattern, layer string) bool {
	for _, module := range modulePaths(layer) {
		if ok, err := path.Match(pattern, module); ok && err == nil {
			return true
		}
	}
	return false
}

// modulePaths returns a layer's parent modules, outermost first, and the layer itself: layer1, layer1.0,
// layer1.0.conv1.
func modulePaths(layer string) []string {
	var out []string
	for i := range len(layer) {
		if layer[i] == '.' {
			out = append(out, layer[:i])
		}
	}
	return append(out, layer)
}

// findSimilarLayers returns the three layers or modules whose names have the smallest edit distance to
// name.
func findSimilarLayers(name string, layers []string) []string {
	var all []string
	for _, l := range layers {
		for _, module := range modulePaths(l) {
			if !slices.Contains(all, module) {
				all = append(all, module)
			}
		}
	}
	slices.SortStableFunc(all, func(a, b string) int { return cmp.Compare(plain.EditDistance(name, a), plain.EditDistance(name, b)) })
	return all[:min(3, len(all))]
}
