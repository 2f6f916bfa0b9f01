package model_test

import (
	"os/exec"
	"path/filepath"
	"testing"

	"mp/model"
	"mp/ops"
	"mp/test/testenv"
)

// operationCase is an output of the network in testdata/operations.py, with PyTorch's results.
type operationCase struct {
	Expression string
	Values     []float64 // [N]
	Gradient   []float64 // of the sum of Values, at the first pixel [N 3]
}

func TestExportedOperationsMatchPyTorch(t *testing.T) {
	python := testenv.Python(t)
	dir := t.TempDir()
	if out, err := exec.Command(python, filepath.Join("testdata", "operations.py"), dir).CombinedOutput(); err != nil {
		t.Fatalf("%v:\n%s", err, out)
	}
	e := readExported(t, filepath.Join(dir, "operations"))
	if e.graph.Version != 4 || len(e.Cases) != e.graph.Classes {
		t.Fatalf("version %d with %d cases for %d outputs, want version 4, which earlier releases refuse", e.graph.Version, len(e.Cases), e.graph.Classes)
	}
	withCPUScope(t, func(s *ops.Scope) error {
		m, err := e.newModel(s, model.Options{DType: ops.Float64})
		if err != nil {
			return err
		}
		defer m.Free()
		x := s.Leaf(ops.From(s, e.Images, e.Batch, 3, e.Size, e.Size))
		outputs := m.Forward(s, x, model.Mode{})
		for i, c := range e.Cases {
			output := s.Narrow(outputs, 1, int64(i), 1)
			gradient := s.Narrow(s.Narrow(s.RetainedGrad(s.Sum(output), false, x)[0], 2, 0, 1), 3, 0, 1)
			values, slopes := ops.Values[float64](s, output), ops.Values[float64](s, gradient)
			if s.Err() != nil {
				return s.Err()
			}
			if a, b := maxAbsDiff(values, c.Values), maxAbsDiff(slopes, c.Gradient); !(a <= 1e-9 && b <= 1e-9) {
				t.Errorf("%s: values differ from PyTorch's by %g, gradients by %g", c.Expression, a, b)
			}
		}
		return nil
	})
	for _, dtype := range []ops.DType{ops.Float32, ops.BFloat16, ops.Float16} {
		withCPUScope(t, func(s *ops.Scope) error {
			m, err := e.newModel(s, model.Options{})
			if err != nil {
				return err
			}
			defer m.Free()
			x := s.Leaf(s.To(ops.From(s, e.Images, e.Batch, 3, e.Size, e.Size), dtype))
			outputs := m.Forward(s, x, model.Mode{})
			s.Grad(s.Sum(outputs), x)
			if s.Err() == nil && outputs.Dtype() != dtype {
				t.Errorf("images of dtype %d give outputs of dtype %d", dtype, outputs.Dtype())
			}
			return s.Err()
		})
	}
}
