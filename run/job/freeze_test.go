package job

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

func TestFreezePatterns(t *testing.T) {
	layers := []string{"stem.0", "stem.1", "layer1.0.conv1", "layer1.0.bn1", "layer2.0.conv1", "fc"}
	for freeze, want := range map[string][]string{
		"stem":               {"stem.0", "stem.1"},
		" stem.1, layer1 ":   {"stem.1", "layer1.0.conv1", "layer1.0.bn1"},
		"layer*.conv1":       {"layer1.0.conv1", "layer2.0.conv1"},
		"layer[12].0.conv?":  {"layer1.0.conv1", "layer2.0.conv1"},
		"backbone":           layers[:5],
		"fc,layer1.0.conv1,": nil,
		"stem.2":             nil,
		"*":                  nil,
		"backbone,fc":        nil,
		"layer1.0.conv":      nil,
		"[":                  nil,
	} {
		frozen, err := Spec{Freeze: freeze, Model: "m", HeadLRFactor: 1}.FrozenLayers(layers, "fc")
		if want == nil {
			if !errors.Is(err, ErrConfig) {
				t.Errorf("--freeze %q: got %v, want ErrConfig", freeze, err)
			}
			continue
		}
		if err != nil {
			t.Errorf("--freeze %q: %v", freeze, err)
			continue
		}
		if got := slices.DeleteFunc(slices.Clone(layers), func(l string) bool { return !frozen(l) }); !slices.Equal(got, want) {
			t.Errorf("--freeze %q freezes %v, want %v", freeze, got, want)
		}
	}
	if frozen, err := (Spec{}).FrozenLayers(layers, "fc"); frozen != nil || err != nil {
		t.Errorf("without --freeze: %v", err)
	}
}

func TestFreezeErrorsSuggestFixes(t *testing.T) {
	layers := []string{"stem.0", "layer1.0.conv1", "layer1.0.bn1", "fc"}
	for freeze, want := range map[string]string{
		"layer1.0.cov1": `m has no such layer with weights: did you mean layer1.0.conv1,`,
		"stm":           `did you mean stem,`,
		"*":             "freezes every layer: keep at least one trainable, such as fc",
	} {
		if _, err := (Spec{Freeze: freeze, Model: "m", HeadLRFactor: 1}).FrozenLayers(layers, "fc"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("--freeze %q: got %v, want %q", freeze, err, want)
		}
	}
	if _, err := (Spec{Freeze: "fc", HeadLRFactor: 10}).FrozenLayers(layers, "fc"); err == nil || !strings.Contains(err.Error(), "--head-lr-factor 10 has no effect") {
		t.Errorf("frozen head with --head-lr-factor: got %v", err)
	}
}
