package model

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strings"

	"mp/ops"
)

// Array is one tensor of a state dict: float32, little-endian, in C order.
type Array struct {
	Shape []int64
	Data  []byte
}

// Fit specifies how closely a state dict must match the model.
type Fit int

const (
	// Exact requires every tensor with its shape, and no others. It is for evaluating and resuming.
	Exact Fit = iota
	// NewHead is like Exact, but the head may be missing or have another number of classes, and
	// then keeps its initial values. It is for starting from pre-trained weights.
	NewHead
	// Partial allows missing, mismatched and unexpected tensors, as long as at least one matches.
	Partial
)

// Load sets parameters and buffers from a state dict with PyTorch's names. It returns one line for each mismatch
// that fit allows. Any other mismatch is an error and leaves the model unchanged. Batch norm's num_batches_tracked
// is ignored, because the momentum is constant. So are tensors that the model is known not to need, such as a
// graph's constants (ignoresTensor).
func (m *Model) Load(s *ops.Scope, arrays map[string]Array, fit Fit) ([]string, error) {
	var bad, allowed []string
	mismatch := func(name, line string) {
		inHead := m.InHead(name) || slices.ContainsFunc(m.heads, func(head string) bool { return strings.HasPrefix(name, head+".") })
		isReplaced := fit == NewHead && inHead
		if fit == Partial || isReplaced {
			allowed = append(allowed, line)
		} else {
			bad = append(bad, line)
		}
	}

	known := map[string]bool{}
	var load []func()
	// The flats hold the trainable parameters, the running statistics and the frozen tensors.
	for _, flat := range m.flats() {
		for _, p := range flat.Params() {
			known[p.Name] = true
			a, ok := arrays[p.Name]
			if !ok {
				mismatch(p.Name, fmt.Sprintf("%s %v is missing", p.Name, p.Shape))
				continue
			}
			if !slices.Equal(a.Shape, p.Shape) {
				mismatch(p.Name, fmt.Sprintf("%s has shape %v, the model's is %v", p.Name, a.Shape, p.Shape))
				continue
			}
			if int64(len(a.Data)) != 4*ops.Numel(a.Shape) {
				bad = append(bad, fmt.Sprintf("%s has %d bytes for shape %v of float32", p.Name, len(a.Data), a.Shape))
				continue
			}
			load = append(load, func() { flat.WriteParam(s, p, convertFloat32(a.Data, m.options.DType)) })
		}
	}
	for name, a := range arrays {
		if !known[name] && !strings.HasSuffix(name, ".num_batches_tracked") && !m.ignoresTensor(name) {
			mismatch(name, fmt.Sprintf("%s %v is not part of the model", name, a.Shape))
		}
	}

	slices.Sort(bad)
	slices.Sort(allowed)
	if len(bad) > 0 {
		return nil, fmt.Errorf("load weights into %s: %d tensors do not fit: %s: %w",
			m.Arch, len(bad), strings.Join(bad, "; "), ErrConfig)
	}
	if len(load) == 0 {
		return nil, fmt.Errorf("load weights into %s: none of the %d tensors fits: %w", m.Arch, len(arrays), ErrConfig)
	}

	for _, f := range load {
		f()
	}
	if err := s.Err(); err != nil {
		return nil, fmt.Errorf("load weights into %s: %w", m.Arch, err)
	}
	return allowed, nil
}

// convertFloat32 converts float32 elements to dtype d, Float32 or Float64.
func convertFloat32(data []byte, d ops.DType) []byte {
	if d != ops.Float64 {
		return data
	}
	v := make([]float32, len(data)/4)
	for i := range v {
		v[i] = math.Float32frombits(binary.LittleEndian.Uint32(data[4*i:]))
	}
	return encode(v, d)
}
