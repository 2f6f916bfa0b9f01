package checkpoint

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"mp/internal/lists"
	"mp/internal/pickle"
	"mp/internal/plain"
)

// Limits on the search for entries and on messages that list them.
const (
	maxEntryDepth    = 3
	maxEntries       = 1000
	maxSearchedItems = 1 << 25 // as many as a pickle may have, so only shared values can exceed it
	maxListedEntries = 12
)

// weightsKeys returns the keys under which training scripts store weights, most common first. For
// compatibility, the first three are accepted even if their value does not look like a state dict.
func weightsKeys() []string {
	return []string{"state_dict", "model_state_dict", "model", "net", "network", "net_state_dict", "weights", "params", "model_dict", "model_state",
		"ema_state_dict", "state_dict_ema", "model_ema", "ema", "backbone"}
}

// entry is a set of weights in a PyTorch file. Its name is its dictionary key, or the keys and list indices that
// lead to it joined by dots.
type entry struct {
	name    string
	key     string // the top-level key that leads to it
	weights *pickle.Dict
	nested  bool // it is inside a list or dictionary that has no tensors itself
}

// stateDicts holds the state dicts found in a PyTorch file.
type stateDicts struct {
	model  entry        // the weights from which training resumes; no name if the file is a bare state dict
	best   entry        // additional weights marked as best, if any
	names  []string     // of all entries
	parent *pickle.Dict // the dictionary that contains the entries, or nil

	isAlternative bool // model was chosen by name, and is not the entry that the optimizer state belongs to
}

// findStateDicts locates the weights in an unpickled file. want is the name of an entry, or empty for the default.
func findStateDicts(root any, want string) (stateDicts, error) {
	finder := &stateDictFinder{visits: 1 << 16, items: maxSearchedItems, nameBytes: 16 << 20, cache: map[any]*pickle.Dict{}}
	all, ok := root.(*pickle.Dict)
	if o, isObject := root.(*pickle.Object); isObject {
		all = o.Items
		ok = all != nil
		if !ok {
			all = finder.moduleStateDict(o)
			ok = len(all.Keys) > 0
		}
	}

	var entries []entry
	if ok {
		entries = finder.findEntries(all)
	} else { // a tuple such as (model.state_dict(), optimizer.state_dict())
		_, values := itemsOf(root)
		finder.searchItems(nil, values, nil)
		all = &pickle.Dict{}
		entries = finder.entries
		ok = len(finder.entries) > 0
	}
	if !ok {
		return stateDicts{}, malformed("the file contains a %s, expected a state_dict or a checkpoint", pickle.Kind(root))
	}

	w, err := chooseDefaultEntry(all, entries)
	for _, e := range entries {
		isChosen := e.name == w.model.name || e.name == w.best.name
		if err != nil || isChosen || resemblesWeights(e.weights, w.model.weights) {
			w.names = append(w.names, e.name)
		}
	}

	switch i := slices.IndexFunc(entries, func(e entry) bool { return e.name == want }); {
	case want == "":
		return w, err
	case i >= 0:
		return stateDicts{model: entries[i], names: w.names, parent: all, isAlternative: want != w.model.name}, nil
	case want == WeightsBest && w.best.weights != nil:
		return findStateDicts(root, w.best.name)
	case (want == WeightsLast || want == WeightsRaw) && w.best.weights != nil:
		return findStateDicts(root, w.model.name)
	case len(w.names) < 2:
		return w, newSingleCheckpointError(want, "the file")
	}
	return w, malformed("--weights %q: the file has no such entry; choose one of %s", want, listEntries(w.names))
}

// chooseDefaultEntry prefers a conventional key, then a name that contains "best", then the only entry. Other
// ambiguous files are an error.
func chooseDefaultEntry(root *pickle.Dict, entries []entry) (stateDicts, error) {
	if topLevel := slices.DeleteFunc(slices.Clone(entries), func(e entry) bool { return e.nested }); len(topLevel) > 0 {
		entries = topLevel
	} else if hasMatrix(root) {
		entries = nil
	}

	best := slices.DeleteFunc(slices.Clone(entries), func(e entry) bool { return !strings.Contains(strings.ToLower(e.name), "best") })
	w := stateDicts{parent: root}
	for _, key := range weightsKeys() {
		if i := slices.IndexFunc(entries, func(e entry) bool { return e.key == key }); i >= 0 {
			w.model = entries[i]
			break
		}
	}

	isNetworkAndAverage := len(entries) == 2 && entries[0].key == entries[1].key && !entries[0].nested
	switch {
	case w.model.weights != nil:
	case len(best) > 0:
		w.model = best[0]
	case len(entries) == 1 || isNetworkAndAverage:
		w.model = entries[0]
	case len(entries) > 1:
		return w, malformed("%d entries of the file contain weights (%s): choose one with --weights, or for training extract it with "+
			"`mp checkpoint convert FILE OUT.pth --weights ENTRY`", len(entries), listEntries(lists.Map(entries, func(e entry) string { return e.name })))
	default:
		for _, key := range weightsKeys()[:3] {
			if d, ok := root.Get(key).(*pickle.Dict); ok {
				return stateDicts{model: entry{name: key, weights: d}, parent: root}, nil
			}
		}
		return stateDicts{model: entry{weights: root}}, nil
	}

	if i := slices.IndexFunc(best, func(e entry) bool { return e.key != w.model.key }); i >= 0 {
		w.best = best[i]
	}
	return w, nil
}

// findEntries returns the entries of a file in file order.
func (s *stateDictFinder) findEntries(root *pickle.Dict) []entry {
	s.searchItems(root.Keys, root.Values, make([]any, 0, maxEntryDepth))
	if len(s.entries) == 0 {
		if parts := splitAveraged(entry{weights: root}); len(parts) > 1 {
			return parts
		}
	}
	return s.entries
}

// searchItems adds the entries among and below values. keys is nil for a list, and path holds the keys that lead to it.
func (s *stateDictFinder) searchItems(keys, values, path []any) {
	for i, v := range values {
		s.items--
		if s.items < 0 {
			return
		}
		innerKeys, innerValues := itemsOf(v)
		if _, isObject := v.(*pickle.Object); len(innerValues) == 0 && !isObject {
			continue
		}

		var key any = int64(i)
		if keys != nil {
			key = keys[i]
		}
		text, _ := key.(string)
		s.items -= len(text) / 16
		if !isEntryKey(key) || strings.HasSuffix(text, "_extra_state") {
			continue
		}

		if weights := s.asStateDict(v); weights != nil {
			s.addEntry(weights, append(path, key))
		} else if len(path)+1 < maxEntryDepth && !strings.Contains(strings.ToLower(text), "optim") {
			s.searchItems(innerKeys, innerValues, append(path, key))
		}
	}
}

// addEntry records a state dict. Dictionaries of results, such as a confusion matrix for each epoch, look like one
// without a tensor named weight. They count only under a top-level name, and cannot use up the limit.
func (s *stateDictFinder) addEntry(weights *pickle.Dict, path []any) {
	s.items -= len(weights.Keys)
	nested := len(path) > 1
	mayBeResults := !slices.ContainsFunc(weights.Keys, isWeightName)
	_, isNamed := path[0].(string)
	admitsResults := isNamed && !nested && len(s.entries) < maxEntries/2
	isRejected := mayBeResults && !admitsResults
	if len(s.entries) >= maxEntries || isRejected {
		return
	}

	names := lists.Map(path, func(key any) string { return fmt.Sprint(key) })
	s.entries = append(s.entries, splitAveraged(entry{strings.Join(names, "."), names[0], weights, nested})...)
}

// itemsOf returns the contents of a dictionary, or without keys those of a list or tuple.
func itemsOf(v any) (keys, values []any) {
	switch v := v.(type) {
	case *pickle.Dict:
		return v.Keys, v.Values
	case *pickle.List:
		return nil, v.Items
	case *pickle.Tuple:
		return nil, v.Items
	}
	return nil, nil
}

// isEntryKey reports whether a key can be part of a name: text, or a number such as a fold or the decay of an EMA.
func isEntryKey(key any) bool {
	switch key.(type) {
	case string, int64, float64:
		return true
	}
	return false
}

func isWeightName(key any) bool {
	name, _ := key.(string)
	return strings.HasSuffix(name, "weight")
}

var averagedName = regexp.MustCompile(`(^|[._])(ema|swa)([._]|$)`)

// splitAveraged splits a state dict that holds a network and its average as two modules, as in Lightning's
// model.* and model_ema.*. The average comes second. Any other entry is returned unchanged.
func splitAveraged(e entry) []entry {
	var parts []entry
	for i, k := range e.weights.Keys {
		key, _ := k.(string)
		module, rest, inModule := strings.Cut(key, ".")
		t, isTensor := e.weights.Values[i].(tensorRef)
		isCounter := len(t.shape) == 0 && !inModule
		if !isTensor || isCounter {
			continue
		}

		name := strings.TrimPrefix(e.name+"."+module, ".")
		n := slices.IndexFunc(parts, func(p entry) bool { return p.name == name })
		isThirdModule := n < 0 && len(parts) == 2
		if !inModule || isThirdModule {
			return []entry{e}
		}
		if n < 0 {
			n = len(parts)
			parts = append(parts, entry{name, e.key, &pickle.Dict{}, e.nested})
		}
		if rest != averagedCounter {
			_ = parts[n].weights.Set(rest, e.weights.Values[i]) // cannot fail for a string key
		}
	}

	isAverage := func(p entry) bool { return averagedName.MatchString(strings.TrimPrefix(p.name, e.name)) }
	if len(parts) != 2 || isAverage(parts[0]) == isAverage(parts[1]) || len(parts[0].weights.Keys) != len(parts[1].weights.Keys) {
		return []entry{e}
	}
	if isAverage(parts[0]) {
		slices.Reverse(parts)
	}
	return parts
}

// resemblesWeights distinguishes other sets of weights from dictionaries of results, such as confusion matrices.
func resemblesWeights(d, model *pickle.Dict) bool {
	return slices.ContainsFunc(d.Keys, func(k any) bool {
		name, ok := k.(string)
		return ok && (isWeightName(name) || model.Get(name) != nil)
	})
}

func listEntries(names []string) string {
	return plain.Escape(plain.JoinTruncated(names, maxListedEntries))
}

// DescribeEntries names the sets of weights of a PyTorch file, and the one that is used. It returns "" if
// there is no choice.
func (s *State) DescribeEntries(path, used string) string {
	if len(s.Entries) < 2 {
		return ""
	}
	return fmt.Sprintf("%s has %d sets of weights (%s): using entry %s", path, len(s.Entries), listEntries(s.Entries), plain.Escape(used))
}
