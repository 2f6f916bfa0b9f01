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

// What is left to train gets the gradients that it gets when all is trained, from the same answers.
func TestFrozenLayersAskForNothing(t *testing.T) {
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
			whole, _, all := trainedGradients(t, arch, model.Options{OwnConv: own})
			part, fixed, some := trainedGradients(t, arch, model.Options{OwnConv: own, Frozen: frozen})
			if len(fixed) == 0 || len(some) >= len(all) {
				t.Errorf("%s: %d tensors are frozen, %d of %d have gradients", arch, len(fixed), len(some), len(all))
			}
			if !slices.Equal(whole, part) {
				t.Errorf("%s: the answers change", arch)
			}
			for name, g := range some {
				if math.Abs(g-all[name]) > 1e-5*all[name] {
					t.Errorf("%s: the gradient of %s has norm %g, want %g", arch, name, g, all[name])
				}
			}
		}
	}
}

// trainedGradients returns logits, the names of fixed tensors and the norms of all gradients; norms use running statistics.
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

// The statistics of a frozen batch norm stay, and it normalises by them, while the others learn theirs.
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
		before, moving := ops.Values[float32](s, m.Fixed.Buffer()), ops.Values[float32](s, m.Buffers.Buffer())
		g := &modeltest.Golden{Arch: "scenenet", Classes: 5, Batch: 2, Size: 64}
		m.Forward(s, g.Images(s, ops.Float32), model.Mode{Train: true, Keys: s.Keys([]uint64{1, 2})})
		if !slices.Equal(before, ops.Values[float32](s, m.Fixed.Buffer())) {
			t.Error("a frozen batch norm learns statistics")
		}
		if slices.Equal(moving, ops.Values[float32](s, m.Buffers.Buffer())) {
			t.Error("a batch norm that is trained learns no statistics")
		}
		return s.Err()
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestLayersHaveTheNamesOfTheirTensors(t *testing.T) {
	layers, head, err := model.Layered("simplenet", model.Options{Classes: 5})
	want := []string{"features.0", "features.3", "features.5", "features.7", "features.10", "features.12", "features.14", "fc"}
	if err != nil || !slices.Equal(layers, want) || head != "fc" {
		t.Errorf("got %v and %s, %v; want %v and fc", layers, head, err, want)
	}
}

// Workers average what norms change. A table among the buffers is no such thing: it would lose a bit with each step.
func TestATableOfAGraphNeverChanges(t *testing.T) {
	g, err := model.ReadGraph(text(`"result":"%4"`, `"result":"%6"`, `["linear","%3","%0","%1"]`, `["buffer","table",[4]],["linear","%3","%0","%1"],["add.Tensor","%5","%4"]`))
	if err != nil {
		t.Fatal(err)
	}
	on(t, func(s *ops.Scope) error {
		m, err := model.New(s, "net.safetensors", model.Options{Classes: 4, Graph: g, Seed: 1})
		if err != nil {
			return err
		}
		defer m.Free()
		if m.Buffers.Len() != 0 || m.Fixed.Count() != 4 {
			t.Errorf("%d elements are averaged and %d stay, want 0 and 4", m.Buffers.Len(), m.Fixed.Count())
		}
		return nil
	})
}
