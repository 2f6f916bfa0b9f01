package checkpoint

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"mp/internal/pickle"
)

// weightsKeys are the names under which training scripts store weights, the most usual first. The first three were always read.
func weightsKeys() []string {
	return []string{"state_dict", "model_state_dict", "model", "net", "network", "net_state_dict", "weights", "params", "model_dict", "model_state",
		"ema_state_dict", "state_dict_ema", "model_ema", "ema", "backbone"}
}

// weights are the state dictionaries that a file holds.
type weights struct {
	states *pickle.Dict // the weights from which training resumes
	entry  string       // where it lies; empty: it is all that there is
	best   *pickle.Dict // what the file calls its best beside them; nil: nothing
	bestAt string
	around *pickle.Dict // the dictionary with these entries, or nil
}

// findWeights finds the state dictionaries in what a file holds.
func findWeights(root any) (weights, error) {
	search := &search{visits: 1 << 16, letters: 16 << 20, done: map[any]*pickle.Dict{}}
	all, ok := root.(*pickle.Dict)
	if o, is := root.(*pickle.Object); is {
		if all, ok = o.Items, o.Items != nil; !ok {
			if states := search.module(o); len(states.Keys) > 0 {
				return weights{states: states}, nil
			}
		}
	}
	if !ok {
		return weights{}, malformed("the file contains a %s, expected a state_dict or a checkpoint", pickle.Kind(root))
	}
	found := map[string]*pickle.Dict{}
	var names, best []string
	for i, key := range all.Keys {
		name, ok := key.(string)
		if !ok || strings.HasSuffix(name, "_extra_state") {
			continue
		}
		if d := search.stateDict(all.Values[i]); d != nil {
			found[name] = d
			names = append(names, name)
			if strings.Contains(strings.ToLower(name), "best") {
				best = append(best, name)
			}
		}
	}
	entry := ""
	for _, name := range weightsKeys() {
		if found[name] != nil {
			entry = name
			break
		}
	}
	switch {
	case entry != "":
	case len(best) > 0:
		entry, best = best[0], best[1:]
	case len(names) == 1:
		entry = names[0]
	case len(names) > 1:
		return weights{}, malformed("%d entries of the file contain weights (%.200s); save only the state_dict that you want", len(names), strings.Join(names, ", "))
	default:
		for _, name := range weightsKeys()[:3] {
			if d, ok := all.Get(name).(*pickle.Dict); ok {
				return weights{states: d, entry: name, around: all}, nil
			}
		}
		return weights{states: all}, nil
	}
	w := weights{states: found[entry], entry: entry, around: all}
	if len(best) > 0 {
		w.best, w.bestAt = found[best[0]], best[0]
	}
	return w, nil
}

// search bounds the work on files whose values contain themselves or each other many times.
type search struct {
	visits, letters int                  // modules that may still be entered, and letters of names made
	done            map[any]*pickle.Dict // what stateDict returned for a value
}

// stateDict returns v as a state dictionary if it is one, or a whole module; else nil. A table of measurements is none: weights have
// two dimensions somewhere.
func (s *search) stateDict(v any) *pickle.Dict {
	d, _ := v.(*pickle.Dict)
	o, _ := v.(*pickle.Object)
	if d == nil && o == nil {
		return nil
	}
	if found, ok := s.done[v]; ok {
		return found
	}
	s.done[v] = nil
	if o != nil {
		if d = o.Items; d == nil {
			d = s.module(o)
		}
	}
	for i, x := range d.Values {
		if t, ok := x.(tensorRef); ok && len(t.shape) > 1 {
			if _, named := d.Keys[i].(string); named {
				s.done[v] = d
				return d
			}
		}
	}
	return nil
}

// module returns what state_dict() of a pickled torch.nn.Module or a TorchScript module would: its tensors by name, in order.
func (s *search) module(o *pickle.Object) *pickle.Dict {
	out := &pickle.Dict{}
	var walk func(prefix string, o *pickle.Object, depth int)
	walk = func(prefix string, o *pickle.Object, depth int) {
		if s.visits--; o.State == nil || depth > 50 || s.visits < 0 {
			return
		}
		each := func(d *pickle.Dict) {
			if d == nil {
				return
			}
			for i, key := range d.Keys {
				name, ok := key.(string)
				if s.letters -= len(prefix) + len(name) + 1; s.letters < 0 {
					return
				}
				if !ok {
					continue
				}
				switch v := d.Values[i].(type) {
				case tensorRef:
					_ = out.Set(prefix+name, v) // a text is always a key
				case *pickle.Object:
					walk(prefix+name+".", v, depth+1)
				}
			}
		}
		if strings.HasPrefix(o.Class.Module, "__torch__") {
			each(o.State)
			return
		}
		for _, part := range []string{"_parameters", "_buffers", "_modules"} {
			d, _ := o.State.Get(part).(*pickle.Dict)
			each(d)
		}
	}
	walk("", o, 0)
	return out
}

// wrappers are what DataParallel, torch.compile, Lightning and a normalisation in front add to every name.
func wrappers() []string {
	return []string{"module.", "_orig_mod.", "model.", "net.", "network.", "1."}
}

// unwrap removes from tensors, which are in the order of the modules, the wrappers' part of their names, and a normalisation of the
// colours in front of the network, which it returns.
func unwrap(tensors []Tensor) (rest []Tensor, mean, std []float64) {
	colours := func(t Tensor) []float64 {
		if t.Len() != 3 || t.DType > BF16 {
			return nil
		}
		out := make([]float64, 3)
		for i, v := range t.Float32s() {
			out[i], _ = strconv.ParseFloat(strconv.FormatFloat(float64(v), 'g', -1, 32), 64) // 0.485, not what float32 makes of it
		}
		return out
	}
	// The robustness library keeps the network twice: a second time in what attacks it.
	attacker := func(t Tensor) bool {
		return strings.HasPrefix(t.Name, "attacker.") || strings.Contains(t.Name, ".attacker.")
	}
	if rest := slices.DeleteFunc(slices.Clone(tensors), attacker); len(rest) > 0 {
		tensors = rest
	}
	place := make(map[string]int, len(tensors))
	for i, t := range tensors {
		place[t.Name] = i
	}
	for _, t := range tensors {
		prefix, deviation, ok := normalisation(t.Name)
		if !ok {
			continue
		}
		at, ok := place[prefix+deviation]
		if !ok {
			continue
		}
		if m, s := colours(t), colours(tensors[at]); m != nil && s != nil && slices.Min(s) > 0 {
			mean, std = m, s
			tensors = slices.DeleteFunc(slices.Clone(tensors), func(x Tensor) bool { return x.Name == t.Name || x.Name == prefix+deviation })
			break
		}
	}
	prefixes := wrappers()
	if slices.ContainsFunc(tensors, func(t Tensor) bool { return strings.HasPrefix(t.Name, "module.0.") }) {
		prefixes = append(prefixes, "0.") // DataParallel(Sequential(network)), as in DM-Improves-AT
	}
	for again := true; again; {
		again = false
		for _, w := range prefixes {
			if len(tensors) > 0 && !slices.ContainsFunc(tensors, func(t Tensor) bool { return !strings.HasPrefix(t.Name, w) || t.Name == w }) {
				tensors, again = slices.Clone(tensors), true
				for i := range tensors {
					tensors[i].Name = tensors[i].Name[len(w):]
				}
			}
		}
	}
	return tensors, mean, std
}

// normalisation recognises the mean of a normalisation by its name, and says how its standard deviation is called behind the same prefix.
func normalisation(name string) (prefix, deviation string, ok bool) {
	if prefix, ok = strings.CutSuffix(name, "mean"); ok && !strings.HasSuffix(prefix, "running_") {
		return prefix, "std", true
	}
	prefix, ok = strings.CutSuffix(name, "mu")
	return prefix, "sigma", ok && (prefix == "" || strings.HasSuffix(prefix, "."))
}

// unwrapped is the name of a parameter as the model has it, when the optimizer still has the wrappers' part.
func (s *State) unwrapped(name string) string {
	for again := true; again; {
		again = false
		if _, ok := Find(s.Model, name); ok {
			return name
		}
		for _, w := range wrappers() {
			if short, ok := strings.CutPrefix(name, w); ok {
				name, again = short, true
				break
			}
		}
	}
	return name
}

// takeModel reads a state dictionary and returns its names in the file's order, which is that of the modules. Entries that are no
// tensors (None, extra state) are left out.
func (s *State) takeModel(states *pickle.Dict, reader *tensorReader) ([]string, error) {
	var strange error
	for i, key := range states.Keys {
		name, ok := key.(string)
		ref, tensor := states.Values[i].(tensorRef)
		if !ok || !tensor {
			if strange == nil {
				strange = malformed("entry %.100q of the state_dict is a %s, expected a tensor", fmt.Sprint(key), pickle.Kind(states.Values[i]))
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
	case len(s.Model) == 0 && strange != nil:
		return nil, strange
	case len(s.Model) == 0:
		return nil, malformed("the file contains no tensors")
	}
	s.Model, s.Meta.Images.Mean, s.Meta.Images.Std = unwrap(s.Model)
	names := make([]string, len(s.Model))
	for i, t := range s.Model {
		names[i] = t.Name
	}
	sortByName(s.Model)
	return names, nil
}
