package checkpoint

import (
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"strings"

	"mp/internal/pickle"
)

// decodeTorch reads a PyTorch checkpoint: either a bare state dict, or the dictionary in which
// training scripts wrap it (epoch, model_arch, state_dict, best_acc1, optimizer). Errors match
// ErrFormat, except for I/O errors from r.
// entry names the weights as --weights does; it is empty for the default ones.
func decodeTorch(r io.ReaderAt, size int64, entry string) (*State, error) {
	start := make([]byte, min(size, 32))
	if n, err := r.ReadAt(start, 0); err != nil && n < len(start) {
		return nil, wrapEOF(err)
	}
	open := openTorchZip
	if isLegacy(start) {
		open = openTorchLegacy
	}
	file, err := open(r, size)
	if err != nil {
		return nil, err
	}

	w, err := findStateDicts(file.root, entry)
	if err != nil {
		return nil, err
	}

	reader := &tensorReader{file, 4*size + 1<<20}
	s := &State{Entry: w.model.name, ModelEntry: w.model.name, Entries: w.names, Meta: Meta{Source: "pytorch"}}
	names, err := s.loadModel(w.model.weights, reader)
	if err != nil {
		return nil, err
	}

	if w.best.weights != nil {
		var best State
		if _, err := best.loadModel(w.best.weights, reader); err != nil {
			return nil, err
		}
		s.Best = best.Model
		s.Entry = w.best.name
	}

	if root := w.parent; root != nil {
		s.loadMeta(root, reader)
		for _, key := range []string{"optimizer", "optimizer_state_dict"} {
			if optimizer, ok := root.Get(key).(*pickle.Dict); ok {
				if w.isAlternative {
					s.OptimizerNote = "it belongs to another entry of the file"
				} else if err := s.loadOptimizer(optimizer, names, reader); err != nil {
					return nil, err
				}
				break
			}
		}
	}

	sortByName(s.Optimizer)
	return s, nil
}

// loadMeta sets the architecture, epoch, best accuracy, classes and preprocessing in s.Meta from
// the file's top-level dictionary.
func (s *State) loadMeta(root *pickle.Dict, reader *tensorReader) {
	for _, key := range []string{"model_arch", "arch"} {
		if name, ok := root.Get(key).(string); ok {
			s.Meta.Arch = name
			break
		}
	}

	s.Meta.Epoch = int(finiteOrZero(root.Get("epoch"), reader))
	s.Meta.BestTop1 = finiteOrZero(root.Get("best_acc1"), reader)

	fromLayer := s.Meta.Images // a normalization layer in the network takes precedence over the metadata
	s.Meta.Images = imagesFromDict(root, reader)
	if fromLayer.Mean != nil {
		s.unwrapped.mean = s.Meta.Images.Mean
		s.unwrapped.std = s.Meta.Images.Std
		s.Meta.Images.Mean = fromLayer.Mean
		s.Meta.Images.Std = fromLayer.Std
	}
}

// finiteOrZero converts a number or a one-element tensor to float64. It returns 0 for other values,
// including non-finite ones and magnitudes above 2^53.
func finiteOrZero(v any, reader *tensorReader) float64 {
	f := 0.0
	switch v := v.(type) {
	case int64:
		f = float64(v)
	case float64:
		f = v
	case tensorRef:
		if t, err := reader.read("", v); err == nil && t.Len() == 1 {
			f = t.valueAt(0)
		}
	}
	if math.IsNaN(f) || math.Abs(f) > 1<<53 {
		return 0
	}
	return f
}

// loadOptimizer reads the state of torch.optim.SGD or AdamW and keys it by parameter name. PyTorch
// numbers the parameters in the order of the parameter groups; with a single group this is module
// order, as in the state dict. If the names are ambiguous, the state is dropped and OptimizerNote
// is set. Corruption is an error.
// It also sets the learning rates, momentum, weight decay and update count in s.Meta. names are the
// model's tensor names in module order.
func (s *State) loadOptimizer(optimizer *pickle.Dict, names []string, reader *tensorReader) error {
	groups, _ := optimizer.Get("param_groups").(*pickle.List)
	state, _ := optimizer.Get("state").(*pickle.Dict)
	if groups == nil || state == nil || len(groups.Items) == 0 {
		s.OptimizerNote = "the optimizer entry has no state and param_groups"
		return nil
	}

	first, _ := groups.Items[0].(*pickle.Dict)
	if first == nil {
		return malformed("optimizer: a parameter group is a %s", pickle.Kind(groups.Items[0]))
	}

	s.Meta.LR = finiteOrZero(first.Get("lr"), reader)
	s.Meta.BaseLR = finiteOrZero(first.Get("initial_lr"), reader)
	s.Meta.Momentum = finiteOrZero(first.Get("momentum"), reader)
	s.Meta.WeightDecay = finiteOrZero(first.Get("weight_decay"), reader)

	ids, paramNames, note := s.matchParamNames(groups, names)
	if note != "" {
		s.OptimizerNote = note
		return nil
	}

	steps := int64(-1)
	for i, id := range ids {
		entry, _ := state.Get(id).(*pickle.Dict)
		if entry == nil {
			continue
		}

		param, _ := Find(s.Model, paramNames[i])
		for _, key := range []string{"momentum_buffer", "exp_avg", "exp_avg_sq"} {
			ref, ok := entry.Get(key).(tensorRef)
			if !ok {
				continue
			}
			if fmt.Sprint(ref.shape) != fmt.Sprint(param.Shape) {
				return malformed("optimizer: %s of parameter %d has shape %v, %s has %v", key, id, ref.shape, param.Name, param.Shape)
			}
			t, err := reader.read(strings.TrimSuffix(key, "_buffer")+"."+param.Name, ref)
			if err != nil {
				return err
			}
			s.Optimizer = append(s.Optimizer, t)
		}

		if v := entry.Get("step"); v != nil {
			n := int64(finiteOrZero(v, reader))
			if steps >= 0 && n != steps {
				s.Optimizer = nil
				s.OptimizerNote = "its parameters have taken different numbers of steps"
				return nil
			}
			steps = n
		}
	}

	if steps >= 0 {
		data := binary.LittleEndian.AppendUint64(nil, uint64(steps))
		s.Optimizer = append(s.Optimizer, Tensor{Name: "step", DType: I64, Shape: []int64{}, Data: data})
		s.Meta.Step = int(steps)
	}
	return nil
}

// matchParamNames returns the optimizer's parameter IDs and the corresponding parameter names, or a
// note that explains why the names cannot be determined.
func (s *State) matchParamNames(groups *pickle.List, names []string) (ids []int64, paramNames []string, note string) {
	for _, g := range groups.Items {
		group, _ := g.(*pickle.Dict)
		if group == nil {
			return nil, nil, "a parameter group is not a dictionary"
		}
		params, _ := group.Get("params").(*pickle.List)
		if params == nil {
			return nil, nil, "a parameter group lists no parameters"
		}

		groupNames, _ := group.Get("param_names").(*pickle.List)
		if groupNames == nil && len(groups.Items) > 1 {
			return nil, nil, "it has several parameter groups without names"
		}
		for i, p := range params.Items {
			id, ok := p.(int64)
			if !ok {
				return nil, nil, "a parameter group lists parameters that are not numbers"
			}
			ids = append(ids, id)
			if groupNames != nil {
				if i >= len(groupNames.Items) {
					return nil, nil, "a parameter group has fewer names than parameters"
				}
				name, _ := groupNames.Items[i].(string)
				name = s.resolveParamName(name)
				if _, ok := Find(s.Model, name); !ok {
					return nil, nil, fmt.Sprintf("it names the parameter %.100q, which the model lacks", name)
				}
				paramNames = append(paramNames, name)
			}
		}
	}

	if paramNames == nil {
		for _, name := range names {
			if !isBuffer(name) {
				paramNames = append(paramNames, name)
			}
		}
	}
	if len(paramNames) != len(ids) {
		return nil, nil, fmt.Sprintf("it has %d parameters, the model %d", len(ids), len(paramNames))
	}

	seen := map[any]bool{}
	for i := range ids {
		if seen[ids[i]] || seen[paramNames[i]] {
			return nil, nil, "it lists a parameter twice"
		}
		seen[ids[i]] = true
		seen[paramNames[i]] = true
	}
	return ids, paramNames, ""
}

// CountParameters returns the number of trainable elements of a model, which excludes batch norm's
// running statistics.
func CountParameters(model []Tensor) int {
	n := 0
	for _, t := range model {
		if !isBuffer(t.Name) {
			n += t.Len()
		}
	}
	return n
}

// isBuffer reports whether a state dict key is one of batch norm's running statistics, which the
// optimizer does not update.
func isBuffer(name string) bool {
	for _, suffix := range []string{"running_mean", "running_var", "num_batches_tracked"} {
		if name == suffix || strings.HasSuffix(name, "."+suffix) {
			return true
		}
	}
	return false
}
