package model_test

import (
	"context"
	"math"
	"slices"
	"strings"
	"testing"

	"mp/model"
	"mp/model/modeltest"
	"mp/ops"
)

// Freezing layers changes neither the logits nor the gradients of the other layers.
func TestFrozenLayersGetNoGradients(t *testing.T) {
	for arch, frozen := range map[string]func(string) bool{
		"resnet18":  func(l string) bool { return strings.HasPrefix(l, "conv1") || strings.HasPrefix(l, "layer2") },
		"scenenet":  func(l string) bool { return l != "fc" },
		"simplevit": func(l string) bool { return !strings.HasPrefix(l, "blocks.3") && l != "head" },
		"simplenet": func(l string) bool { return strings.HasPrefix(l, "features") },
	} {
		for _, own := range []bool{false, true} {
			if own && arch != "simplenet" {
				continue
			}
			wantLogits, _, wantNorms := trainedGradients(t, arch, model.Options{Kernels: ops.Kernels{OwnConv: own}})
			logits, fixed, norms := trainedGradients(t, arch, model.Options{Kernels: ops.Kernels{OwnConv: own}, Frozen: frozen})
			if len(fixed) == 0 || len(norms) >= len(wantNorms) {
				t.Errorf("%s: %d tensors are frozen, %d of %d have gradients", arch, len(fixed), len(norms), len(wantNorms))
			}
			if !slices.Equal(wantLogits, logits) {
				t.Errorf("%s: freezing changed the logits", arch)
			}
			for name, g := range norms {
				if math.Abs(g-wantNorms[name]) > 1e-5*wantNorms[name] {
					t.Errorf("%s: the gradient of %s has norm %g, want %g", arch, name, g, wantNorms[name])
				}
			}
		}
	}
}

// trainedGradients returns the logits, the names of the frozen tensors and the norm of each
// gradient, in evaluation mode.
func trainedGradients(t *testing.T, arch string, o model.Options) (logits []float32, fixed []string, norms map[string]float64) {
	t.Helper()
	d, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	norms = map[string]float64{}
	err = d.Do(context.Background(), func(s *ops.Scope) error {
		g := &modeltest.Golden{Arch: arch, Classes: 5, Batch: 2, Size: 128}
		o.Classes = 5
		m, err := model.New(s, arch, o)
		if err != nil {
			return err
		}
		defer m.Free()
		for _, p := range m.Fixed.Params() {
			fixed = append(fixed, p.Name)
		}
		y := m.Forward(s, g.Images(s, ops.Float32), model.Mode{})
		logits = ops.Values[float32](s, y)
		grads := s.Zeros(ops.Float32, m.Params.Len())
		s.GradInto(s.CrossEntropy(y, ops.From(s, []int64{1, 2}, 2), 0, ops.ReduceMean), m.Params, grads, nil)
		all := ops.Values[float32](s, grads)
		for _, p := range m.Params.Params() {
			from, n := m.Params.Span(p)
			sum := 0.0
			for _, v := range all[from : from+n] {
				sum += float64(v) * float64(v)
			}
			norms[p.Name] = math.Sqrt(sum)
		}
		return s.Err()
	})
	if err != nil {
		t.Fatal(err)
	}
	return logits, fixed, norms
}

// A frozen batch norm keeps its running statistics in training, while the others update theirs.
func TestFrozenBatchNormsKeepTheirStatistics(t *testing.T) {
	d, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	err = d.Do(context.Background(), func(s *ops.Scope) error {
		m, err := model.New(s, "scenenet", model.Options{Classes: 5, Frozen: func(l string) bool { return strings.HasPrefix(l, "stem") }})
		if err != nil {
			return err
		}
		defer m.Free()
		frozenBefore, trainedBefore := ops.Values[float32](s, m.Fixed.Buffer()), ops.Values[float32](s, m.Buffers.Buffer())
		g := &modeltest.Golden{Arch: "scenenet", Classes: 5, Batch: 2, Size: 64}
		m.Forward(s, g.Images(s, ops.Float32), model.Mode{Train: true, Keys: s.Keys([]uint64{1, 2})})
		if !slices.Equal(frozenBefore, ops.Values[float32](s, m.Fixed.Buffer())) {
			t.Error("a frozen batch norm updated its statistics")
		}
		if slices.Equal(trainedBefore, ops.Values[float32](s, m.Buffers.Buffer())) {
			t.Error("the trainable batch norms did not update their statistics")
		}
		return s.Err()
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestListLayers(t *testing.T) {
	layers, head, err := model.ListLayers("simplenet", model.Options{Classes: 5})
	want := []string{"features.0", "features.3", "features.5", "features.7", "features.10", "features.12", "features.14", "fc"}
	if err != nil || !slices.Equal(layers, want) || head != "fc" {
		t.Errorf("got %v and %s, %v; want %v and fc", layers, head, err, want)
	}
}

// Workers average running statistics. A constant buffer must not be averaged, or it would pick up
// rounding errors at every step.
func TestConstantGraphBufferIsFixed(t *testing.T) {
	g, err := model.ReadGraph(graphJSON(`"result":"%4"`, `"result":"%6"`,
		`["linear","%3","%0","%1"]`, `["buffer","table",[4]],["linear","%3","%0","%1"],["add.Tensor","%5","%4"]`))
	if err != nil {
		t.Fatal(err)
	}
	withCPUScope(t, func(s *ops.Scope) error {
		m, err := model.New(s, "net.safetensors", model.Options{Classes: 4, Graph: g, Seed: 1})
		if err != nil {
			return err
		}
		defer m.Free()
		if m.Buffers.Len() != 0 || m.Fixed.Count() != 4 {
			t.Errorf("%d elements are averaged and %d are fixed, want 0 and 4", m.Buffers.Len(), m.Fixed.Count())
		}
		return nil
	})
}
