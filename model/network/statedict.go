package network

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"

	"mp/model"
	"mp/run/checkpoint"
	"mp/run/job"
)

// This file converts between the tensors that a model stores and the state dict of the PyTorch module that it was exported from.

// CompleteStateDict returns a model's tensors with the graph's constants and every alias, sorted by name, so that
// PyTorch's load_state_dict finds them. g may be nil.
func CompleteStateDict(g *model.Graph, tensors []checkpoint.Tensor) []checkpoint.Tensor {
	all := indexByName(tensors)
	if g != nil {
		for name, i := range g.NamedConstants {
			all[name] = convertConstant(g.Constants[i])
		}
	}
	if g.HasStructure() {
		for alias, name := range g.Structure.Aliases {
			if t, ok := all[name]; ok {
				all[alias] = t
			}
		}
	}
	return listByName(all)
}

// RemoveHead returns tensors without those of the head of g.
func RemoveHead(g *model.Graph, tensors []checkpoint.Tensor) []checkpoint.Tensor {
	heads := model.HeadLayers("", g)
	return slices.DeleteFunc(slices.Clone(tensors), func(t checkpoint.Tensor) bool {
		return slices.ContainsFunc(heads, func(h model.HeadLayer) bool { return t.Name == h.Weight || t.Name == h.Bias })
	})
}

// MatchState returns a checkpoint with the tensor names of graph g, which may be nil. It fails if the graph would
// compute something else from these tensors than the module that it was exported from.
func MatchState(g *model.Graph, state *checkpoint.State) (*checkpoint.State, error) {
	if g == nil {
		return state, nil
	}
	names := slices.Sorted(maps.Keys(g.Shapes()))
	if !g.HasStructure() {
		return state.WithWrappers(names), nil
	}
	state = state.WithWrappers(append(names, slices.Sorted(maps.Keys(g.Structure.Aliases))...))
	var errModel, errBest error
	state.Model, errModel = matchStructure(g, state.Model)
	state.Best, errBest = matchStructure(g, state.Best)
	return state, cmp.Or(errModel, errBest)
}

// matchStructure checks shared tensors and assumed values. It adds the tensors that are stored only under an alias.
func matchStructure(g *model.Graph, tensors []checkpoint.Tensor) ([]checkpoint.Tensor, error) {
	const remedy = "load these weights into the module in PyTorch, and export it again"
	all := indexByName(tensors)
	for _, t := range tensors {
		name, isAlias := g.Structure.Aliases[t.Name]
		if !isAlias {
			continue
		}
		if first, ok := all[name]; !ok {
			all[name] = t
		} else if !bytes.Equal(first.Data, t.Data) {
			return nil, fmt.Errorf("%s and %s differ, but are one tensor in %s: %s: %w", name, t.Name, g.Name, remedy, job.ErrConfig)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(g.Structure.Assumed)) {
		assumed := convertConstant(g.Constants[g.Structure.Assumed[name]])
		if t, ok := all[name]; ok && !slices.Equal(t.Float32s(), assumed.Float32s()) {
			return nil, fmt.Errorf("%s was exported for another value of %s, which is built into its graph: %s: %w", g.Name, name, remedy, job.ErrConfig)
		}
	}
	return listByName(all), nil
}

func convertConstant(c model.Constant) checkpoint.Tensor {
	dtypes := map[string]checkpoint.DType{
		"float64": checkpoint.F64, "float32": checkpoint.F32, "int64": checkpoint.I64, "int32": checkpoint.I32, "uint8": checkpoint.U8, "bool": checkpoint.Bool,
	}
	return checkpoint.Tensor{DType: dtypes[c.Type], Shape: c.Shape, Data: c.Data}
}

func indexByName(tensors []checkpoint.Tensor) map[string]checkpoint.Tensor {
	all := make(map[string]checkpoint.Tensor, len(tensors))
	for _, t := range tensors {
		all[t.Name] = t
	}
	return all
}

// listByName returns the tensors sorted, with their keys as names.
func listByName(all map[string]checkpoint.Tensor) (tensors []checkpoint.Tensor) {
	for _, name := range slices.Sorted(maps.Keys(all)) {
		t := all[name]
		t.Name = name
		tensors = append(tensors, t)
	}
	return tensors
}
