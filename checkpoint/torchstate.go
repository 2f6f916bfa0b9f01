package checkpoint

import (
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"strings"

	"mp/internal/pickle"
)

// decodeTorch reads a PyTorch checkpoint: a state dictionary alone, or the dictionary that training scripts write
// around it (epoch, model_arch, state_dict, best_acc1, optimizer). Errors match ErrFormat, except what r returns.
func decodeTorch(r io.ReaderAt, size int64) (*State, error) {
	start := make([]byte, min(size, 32))
	if n, err := r.ReadAt(start, 0); err != nil && n < len(start) {
		return nil, shortRead(err)
	}
	open := openTorchZip
	if isLegacy(start) {
		open = openTorchLegacy
	}
	file, err := open(r, size)
	if err != nil {
		return nil, err
	}
	w, err := findWeights(file.root)
	if err != nil {
		return nil, err
	}
	reader := &tensorReader{file, 4*size + 1<<20}
	s := &State{Entry: w.entry, Meta: Meta{Source: "pytorch"}}
	names, err := s.takeModel(w.states, reader)
	if err != nil {
		return nil, err
	}
	if w.best != nil {
		var chosen State
		if _, err := chosen.takeModel(w.best, reader); err != nil {
			return nil, err
		}
		s.Best, s.Entry = chosen.Model, w.bestAt
	}
	if root := w.around; root != nil {
		s.takeMeta(root, reader)
		for _, key := range []string{"optimizer", "optimizer_state_dict"} {
			if optimizer, ok := root.Get(key).(*pickle.Dict); ok {
				if err := s.takeOptimizer(optimizer, names, reader); err != nil {
					return nil, err
				}
				break
			}
		}
	}
	sortByName(s.Optimizer)
	return s, nil
}

func (s *State) takeMeta(root *pickle.Dict, reader *tensorReader) {
	for _, key := range []string{"model_arch", "arch"} {
		if name, ok := root.Get(key).(string); ok {
			s.Meta.Arch = name
			break
		}
	}
	s.Meta.Epoch = int(finite(root.Get("epoch"), reader))
	s.Meta.BestTop1 = finite(root.Get("best_acc1"), reader)
	inside := s.Meta.Images // a normalisation in the network is what it was trained with
	s.Meta.Images = imagesIn(root, reader)
	if inside.Mean != nil {
		s.Meta.Images.Mean, s.Meta.Images.Std = inside.Mean, inside.Std
	}
}

// finite returns a number, or a tensor of one element, as float64; 0 when v is neither or is not finite.
func finite(v any, reader *tensorReader) float64 {
	f := 0.0
	switch v := v.(type) {
	case int64:
		f = float64(v)
	case float64:
		f = v
	case tensorRef:
		if t, err := reader.read("", v); err == nil && t.Len() == 1 {
			f = t.at(0)
		}
	}
	if math.IsNaN(f) || math.IsInf(f, 0) || math.Abs(f) > 1<<53 {
		return 0
	}
	return f
}

// takeOptimizer names the state of torch.optim.SGD or AdamW after the parameters. The file numbers parameters in the
// order of the parameter groups; with one group that is the order of the modules, which the state dictionary has too.
// What cannot be named for certain is left out with a note; damage is an error.
func (s *State) takeOptimizer(optimizer *pickle.Dict, names []string, reader *tensorReader) error {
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
	s.Meta.LR = finite(first.Get("lr"), reader)
	s.Meta.BaseLR = finite(first.Get("initial_lr"), reader)
	s.Meta.Momentum = finite(first.Get("momentum"), reader)
	s.Meta.WeightDecay = finite(first.Get("weight_decay"), reader)

	ids, named, note := s.numbering(groups, names)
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
		param, _ := Find(s.Model, named[i])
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
			n := int64(finite(v, reader))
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

// numbering returns the optimizer's parameter numbers and the parameter's name of each, or a note saying why the names
// are not known.
func (s *State) numbering(groups *pickle.List, names []string) (ids []int64, named []string, note string) {
	for _, g := range groups.Items {
		group, _ := g.(*pickle.Dict)
		if group == nil {
			return nil, nil, "a parameter group is not a dictionary"
		}
		params, _ := group.Get("params").(*pickle.List)
		if params == nil {
			return nil, nil, "a parameter group lists no parameters"
		}
		known, _ := group.Get("param_names").(*pickle.List)
		if known == nil && len(groups.Items) > 1 {
			return nil, nil, "it has several parameter groups without names"
		}
		for i, p := range params.Items {
			id, ok := p.(int64)
			if !ok {
				return nil, nil, "a parameter group lists parameters that are not numbers"
			}
			ids = append(ids, id)
			if known != nil {
				if i >= len(known.Items) {
					return nil, nil, "a parameter group has fewer names than parameters"
				}
				name, _ := known.Items[i].(string)
				name = s.unwrapped(name)
				if _, ok := Find(s.Model, name); !ok {
					return nil, nil, fmt.Sprintf("it names the parameter %.100q, which the model lacks", name)
				}
				named = append(named, name)
			}
		}
	}
	if named == nil {
		for _, name := range names {
			if !isBuffer(name) {
				named = append(named, name)
			}
		}
	}
	if len(named) != len(ids) {
		return nil, nil, fmt.Sprintf("it has %d parameters, the model %d", len(ids), len(named))
	}
	once := map[any]bool{}
	for i := range ids {
		if once[ids[i]] || once[named[i]] {
			return nil, nil, "it lists a parameter twice"
		}
		once[ids[i]], once[named[i]] = true, true
	}
	return ids, named, ""
}

// Parameters counts the elements of a model that training updates: all but batch norm's running statistics.
func Parameters(model []Tensor) int {
	n := 0
	for _, t := range model {
		if !isBuffer(t.Name) {
			n += t.Len()
		}
	}
	return n
}

// isBuffer recognises the entries of a state dictionary that no optimizer updates: batch norm's running statistics.
func isBuffer(name string) bool {
	for _, suffix := range []string{"running_mean", "running_var", "num_batches_tracked"} {
		if name == suffix || strings.HasSuffix(name, "."+suffix) {
			return true
		}
	}
	return false
}
