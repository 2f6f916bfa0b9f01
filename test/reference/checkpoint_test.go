package reference

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"mp/model"
	"mp/ops"
	"mp/run/checkpoint"
)

func TestReadScheduledCheckpoint(t *testing.T) {
	state, err := checkpoint.Read("testdata/scheduled.pth.tar")
	check(t, err)
	for name, c := range map[string]struct{ got, want float64 }{
		"epoch":              {float64(state.Meta.Epoch), 10},
		"best top-1":         {state.Meta.BestTop1, 22.5},
		"base learning rate": {state.Meta.BaseLR, 0.1},
		"learning rate":      {state.Meta.LR, 0.05},
		"parameters":         {float64(checkpoint.CountParameters(state.Model)), 8},
		"momentum buffers":   {float64(len(state.Optimizer)), 2},
	} {
		t.Run(name, func(t *testing.T) {
			if c.got != c.want {
				t.Errorf("got %g, want %g", c.got, c.want)
			}
		})
	}
}

// The weights have ImageNet's head, and lack the last stage except for its shortcut.
func TestLoadWeightsWithoutLastStage(t *testing.T) {
	withModel(t, "resnet18", ops.Float32, func(s *ops.Scope, m *model.Model) error {
		weights := map[string]model.Array{}
		want := []string{"fc.bias", "fc.weight"}
		for _, p := range slices.Concat(m.Params.Params(), m.Buffers.Params()) {
			if strings.HasPrefix(p.Name, "layer4.") && !strings.Contains(p.Name, "downsample") {
				want = append(want, p.Name)
				continue
			}
			shape := slices.Clone(p.Shape)
			if m.InHead(p.Name) {
				shape[0] = 1000
			}
			weights[p.Name] = model.Array{Shape: shape, Data: make([]byte, 4*ops.Numel(shape))}
		}
		const missing = "layer4.0.conv1.weight [512 256 3 3] is missing"
		if _, err := m.Load(s, weights, model.NewHead); !strings.Contains(fmt.Sprint(err), missing) {
			t.Errorf("got the error %v, want %q in it", err, missing)
		}
		skipped, err := m.Load(s, weights, model.Partial)
		for i, reason := range skipped {
			skipped[i], _, _ = strings.Cut(reason, " ")
		}
		slices.Sort(skipped)
		slices.Sort(want)
		if !slices.Equal(skipped, want) {
			t.Errorf("skipped %q, want %q", skipped, want)
		}
		return err
	})
}
