package checkpoint

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"mp/internal/lists"
	"mp/internal/pickle"
)

// averagedCounter is the buffer that torch.optim.swa_utils.AveragedModel adds to the network that it wraps.
const averagedCounter = "n_averaged"

// maxUncachedKeys keeps the many small dictionaries of a training history out of a stateDictFinder's cache.
const maxUncachedKeys = 16

// stateDictFinder extracts state dicts from unpickled values. Its budgets limit the work on cyclic
// or heavily shared values.
type stateDictFinder struct {
	visits, nameBytes int                  // remaining modules to visit and bytes of generated names
	items             int                  // remaining items of dictionaries and lists to search
	entries           []entry              // found so far
	cache             map[any]*pickle.Dict // memoized results of asStateDict
}

// asStateDict returns the state dict of v, which may be a dictionary or a pickled module, or nil if
// v has no weights. To exclude tables of metrics, it requires a tensor with at least two
// dimensions.
func (s *stateDictFinder) asStateDict(v any) *pickle.Dict {
	d, _ := v.(*pickle.Dict)
	o, _ := v.(*pickle.Object)
	if d == nil && o == nil {
		return nil
	}
	if d != nil && len(d.Keys) <= maxUncachedKeys && !hasMatrix(d) {
		return nil
	}
	if found, ok := s.cache[v]; ok {
		return found
	}

	s.cache[v] = nil
	if o != nil {
		if d = o.Items; d == nil {
			d = s.moduleStateDict(o)
		}
	}
	if !hasMatrix(d) {
		return nil
	}
	s.cache[v] = d
	return d
}

// hasMatrix reports whether d has a named tensor with at least two dimensions.
func hasMatrix(d *pickle.Dict) bool {
	for i, x := range d.Values {
		t, isTensor := x.(tensorRef)
		if _, named := d.Keys[i].(string); named && isTensor && len(t.shape) > 1 {
			return true
		}
	}
	return false
}

// moduleStateDict emulates state_dict() for a pickled torch.nn.Module or TorchScript module. It
// preserves the order of the tensors.
func (s *stateDictFinder) moduleStateDict(o *pickle.Object) *pickle.Dict {
	out := &pickle.Dict{}
	var walk func(prefix string, o *pickle.Object, depth int)
	walk = func(prefix string, o *pickle.Object, depth int) {
		s.visits--
		if o.State == nil || depth > 50 || s.visits < 0 {
			return
		}

		visitDict := func(d *pickle.Dict) {
			if d == nil {
				return
			}
			for i, key := range d.Keys {
				name, ok := key.(string)
				s.nameBytes -= len(prefix) + len(name) + 1
				if s.nameBytes < 0 {
					return
				}
				if !ok {
					continue
				}
				switch v := d.Values[i].(type) {
				case tensorRef:
					_ = out.Set(prefix+name, v) // cannot fail for a string key
				case *pickle.Object:
					walk(prefix+name+".", v, depth+1)
				}
			}
		}

		if strings.HasPrefix(o.Class.Module, "__torch__") {
			visitDict(o.State)
			return
		}
		for _, attribute := range []string{"_parameters", "_buffers", "_modules"} {
			d, _ := o.State.Get(attribute).(*pickle.Dict)
			visitDict(d)
		}
	}

	walk("", o, 0)
	return out
}

// wrapperPrefixes returns the prefixes that DataParallel, torch.compile, Lightning and a leading
// normalization layer add to tensor names.
func wrapperPrefixes() []string {
	return []string{"module.", "_orig_mod.", "model.", "net.", "network.", "1."}
}

// stripWrappers removes wrapper prefixes from the names of tensors, which must be in module order.
// If the network starts with an input normalization layer, it removes that too and returns the layer's mean
// and standard deviation.
func stripWrappers(tensors []Tensor) (rest []Tensor, mean, std []float64) {
	channelValues := func(t Tensor) []float64 {
		if t.Len() != 3 || t.DType > BF16 { // the types up to BF16 are those of weights
			return nil
		}
		out := make([]float64, 3)
		for i, v := range t.Float32s() {
			out[i], _ = strconv.ParseFloat(strconv.FormatFloat(float64(v), 'g', -1, 32), 64) // shortest decimal: 0.485, not 0.48500001
		}
		return out
	}

	// The robustness library stores a second copy of the network in its attacker module.
	isAttackerCopy := func(t Tensor) bool {
		return strings.HasPrefix(t.Name, "attacker.") || strings.Contains(t.Name, ".attacker.")
	}
	isWrapperState := func(t Tensor) bool { return isAttackerCopy(t) || t.Name == averagedCounter }
	if rest := slices.DeleteFunc(slices.Clone(tensors), isWrapperState); len(rest) > 0 {
		tensors = rest
	}

	indexOf := make(map[string]int, len(tensors))
	for i, t := range tensors {
		indexOf[t.Name] = i
	}
	for _, t := range tensors {
		prefix, stdName, ok := matchNormalizationMean(t.Name)
		if !ok {
			continue
		}
		stdIndex, ok := indexOf[prefix+stdName]
		if !ok {
			continue
		}
		layerMean := channelValues(t)
		layerStd := channelValues(tensors[stdIndex])
		if layerMean != nil && layerStd != nil && slices.Min(layerStd) > 0 {
			mean = layerMean
			std = layerStd
			tensors = slices.DeleteFunc(slices.Clone(tensors), func(x Tensor) bool { return x.Name == t.Name || x.Name == prefix+stdName })
			break
		}
	}

	prefixes := wrapperPrefixes()
	if slices.ContainsFunc(tensors, func(t Tensor) bool { return strings.HasPrefix(t.Name, "module.0.") }) {
		prefixes = append(prefixes, "0.") // DataParallel(Sequential(network)), as in DM-Improves-AT
	}
	for stripped := true; stripped; {
		stripped = false
		for _, w := range prefixes {
			lacksPrefix := func(t Tensor) bool { return !strings.HasPrefix(t.Name, w) || t.Name == w }
			if len(tensors) > 0 && !slices.ContainsFunc(tensors, lacksPrefix) {
				tensors = slices.Clone(tensors)
				stripped = true
				for i := range tensors {
					tensors[i].Name = tensors[i].Name[len(w):]
				}
			}
		}
	}
	return tensors, mean, std
}

// matchNormalizationMean reports whether name is the mean of a normalization layer. If so,
// prefix+stdName is the name of the corresponding standard deviation.
func matchNormalizationMean(name string) (prefix, stdName string, ok bool) {
	if prefix, ok = strings.CutSuffix(name, "mean"); ok && !strings.HasSuffix(prefix, "running_") {
		return prefix, "std", true
	}
	prefix, ok = strings.CutSuffix(name, "mu")
	return prefix, "sigma", ok && (prefix == "" || strings.HasSuffix(prefix, "."))
}

// resolveParamName strips wrapper prefixes from an optimizer's parameter name until it matches a
// tensor of the model, or no prefix is left.
func (s *State) resolveParamName(name string) string {
	for stripped := true; stripped; {
		stripped = false
		if _, ok := Find(s.Model, name); ok {
			return name
		}
		for _, w := range wrapperPrefixes() {
			if short, ok := strings.CutPrefix(name, w); ok {
				name = short
				stripped = true
				break
			}
		}
	}
	return name
}

// loadModel reads a state dict into s.Model and returns the tensor names in file order, which is
// module order. It skips entries that are not tensors, such as None and extra state.
// It applies stripWrappers, and stores the resulting mean and standard deviation in s.Meta.Images.
func (s *State) loadModel(dict *pickle.Dict, reader *tensorReader) ([]string, error) {
	var firstNonTensor error
	for i, key := range dict.Keys {
		name, ok := key.(string)
		ref, isTensor := dict.Values[i].(tensorRef)
		if !ok || !isTensor {
			if firstNonTensor == nil {
				firstNonTensor = malformed("entry %.100q of the state_dict is a %s, expected a tensor", fmt.Sprint(key), pickle.Kind(dict.Values[i]))
			}
			continue
		}
		t, err := reader.read(name, ref)
		if err != nil {
			return nil, err
		}
		s.Model = append(s.Model, t)
	}

	switch {
	case len(s.Model) == 0 && firstNonTensor != nil:
		return nil, firstNonTensor
	case len(s.Model) == 0:
		return nil, malformed("the file contains no tensors")
	}

	s.unwrap()
	names := lists.Map(s.Model, func(t Tensor) string { return t.Name })
	sortByName(s.Model)
	return names, nil
}
