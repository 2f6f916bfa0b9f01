package model

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"strconv"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Trace returns the evaluation-mode graph of a built-in network for the given image size, by
// recording its ATen calls on a CPU. A new network can therefore be exported without a second
// definition.
func Trace(ctx context.Context, d *ops.Device, arch string, classes, size int) (*Graph, error) {
	trace := func(n int64, size int) (values []any, err error) {
		err = d.Do(ctx, func(s *ops.Scope) error {
			m, err := New(s, arch, Options{Classes: classes, Kernels: ops.Kernels{LibtorchLayers: true}, SkipInit: true})
			if err != nil {
				return err
			}
			defer m.Free()
			values = m.recordForward(s, s.Zeros(ops.Float32, n, m.Channels(), int64(size), int64(size)))
			return s.Err()
		})
		return values, err
	}
	// An integer argument that changes with the batch size is a multiple of it. A graph that is the
	// same for larger images accepts any size.
	values, err := trace(1, size)
	batchOfTwo, errTwo := trace(2, size)
	larger, errLarger := trace(1, 2*size)
	if err = cmp.Or(err, errTwo); err != nil {
		return nil, fmt.Errorf("trace %s: %w", arch, err)
	}
	anySize := errLarger == nil && reflect.DeepEqual(values, larger)
	return tracedGraph{arch, classes, size, anySize, values, batchOfTwo}.read()
}

// traceSize returns the graph of a built-in network for one image size. It returns nil if the network uses an operation that
// a graph lacks.
func (m *Model) traceSize(s *ops.Scope, size [2]int64) *Graph {
	t := tracedGraph{name: m.Arch, classes: m.options.Classes, size: int(size[0]), anySize: true}
	ok := tryUnlessOutOfMemory(s, func(c *ops.Scope) {
		t.batchOfOne = m.recordForward(c, c.Zeros(m.options.DType, 1, m.Channels(), size[0], size[1]))
		t.batchOfTwo = m.recordForward(c, c.Zeros(m.options.DType, 2, m.Channels(), size[0], size[1]))
	})
	if !ok {
		return nil
	}
	g, _ := t.read()
	return g
}

// tracedGraph has the values that recordForward returned for two batch sizes.
type tracedGraph struct {
	name                   string
	classes, size          int
	anySize                bool
	batchOfOne, batchOfTwo []any
}

func (t tracedGraph) read() (*Graph, error) {
	text, err := json.Marshal(map[string]any{
		"version":   1,
		"name":      t.name,
		"classes":   t.classes,
		"side":      t.size,
		"any_side":  t.anySize,
		"constants": []any{},
		"result":    "%" + strconv.Itoa(len(t.batchOfOne)-1),
		"values":    markBatchMultiples(t.batchOfOne, t.batchOfTwo),
	})
	if err != nil {
		return nil, err
	}
	return ReadGraph(string(text))
}

// markBatchMultiples compares the values traced for one and for two images. It returns the former, with each
// integer k that differs replaced by {"batch": k}.
func markBatchMultiples(one, two any) any {
	a, isList := one.([]any)
	b, _ := two.([]any)
	if !isList || len(a) != len(b) {
		if k, ok := one.(int64); ok && one != two {
			return map[string]int64{"batch": k}
		}
		return one
	}
	out := make([]any, len(a))
	for i := range a {
		out[i] = markBatchMultiples(a[i], b[i])
	}
	return out
}

// recordForward runs a forward pass and returns its values in the graph format. The last value is the
// logits.
func (m *Model) recordForward(s *ops.Scope, x torch.Tensor) (values []any) {
	refs := map[any]string{}
	put := func(t torch.Tensor, value ...any) {
		refs[t.T] = "%" + strconv.Itoa(len(values))
		values = append(values, value)
	}

	var encode func(a any) any
	encode = func(a any) any {
		switch a := a.(type) {
		case torch.Tensor:
			if ref, ok := refs[a.T]; ok {
				return ref
			} else if ops.Defined(a) {
				s.Fail(fmt.Errorf("a tensor of shape %v is not the result of a recorded call", a.Shape()))
			}
			return nil
		case []torch.Tensor, []int64, []any:
			list := []any{}
			for _, item := range reflect.ValueOf(a).Seq2() {
				list = append(list, encode(item.Interface()))
			}
			return list
		case int:
			return int64(a)
		case float64:
			return json.Number(strconv.FormatFloat(a, 'e', -1, 64)) // a plain 1 would be read as an integer
		}
		return a
	}

	// The flats hold the trainable parameters, the running statistics and the frozen tensors, in that order.
	for kind, flat := range m.flats() {
		for _, p := range flat.Params() {
			put(p.Tensor(), []string{"parameter", "buffer", "buffer"}[kind], p.Name, encode(p.Shape))
		}
	}
	put(x, "input")

	// A graph has no in-place operations.
	renamed := map[string]string{"relu_": "relu", "add_.Tensor": "add.Tensor"}
	s.Record(func(name string, args []any, y torch.Tensor) {
		if name == "alias" || name == "contiguous" {
			refs[y.T] = refs[args[0].(torch.Tensor).T]
			return
		}
		for args[len(args)-1] == nil { // omit a default dtype
			args = args[:len(args)-1]
		}
		put(y, append([]any{cmp.Or(renamed[name], name)}, encode(args).([]any)...)...)
	}, func() { s.NoGrad(func() { m.Forward(s, x, Mode{}) }) })
	return values
}
