package evaluation

import (
	"encoding/binary"
	"math"
	"path/filepath"
	"strings"
	"testing"

	"mp/app/eval/attribution"
	"mp/internal/exitcode"
	"mp/run/checkpoint"
	"mp/test/cmdtest"
)

// The probabilities reported for all values of --class sum to 1, and both models' maps explain the
// selected class.
func TestExplainsTheNamedClass(t *testing.T) {
	t.Parallel()
	images, weights := newSynthFixture(t, "simplenet")
	sum := map[string]float64{}
	for class := range 3 {
		out := filepath.Join(t.TempDir(), "out")
		maps := filepath.Join(t.TempDir(), "maps.safetensors")
		var got attribution.Result
		cmdtest.RunJSON(t, &got, "explain", images, "--checkpoint", weights, "--against", weights, "--class", string(rune('0'+class)), "--method", "inputxgradient",
			"--images", "2", "--out", out, "--maps", maps, "--threads", "1")
		if len(got.Maps) != 4 {
			t.Fatalf("%d maps of two images and two networks", len(got.Maps))
		}
		for _, m := range got.Maps {
			sum[m.Image] += m.Probability / 2
			if m.Min >= 0 || m.Max <= 0 || m.Class != got.Maps[0].Class {
				t.Errorf("map %+v: want values of both signs, and one class", m)
			}
		}
		state, err := checkpoint.Read(maps)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"labels", "against.labels"} {
			labels, _ := checkpoint.Find(state.Model, name)
			if len(labels.Data) != 16 || binary.LittleEndian.Uint64(labels.Data) != uint64(class) || binary.LittleEndian.Uint64(labels.Data[8:]) != uint64(class) {
				t.Errorf("%s of --class %d: %v", name, class, labels.Data)
			}
		}
	}
	for image, p := range sum {
		if math.Abs(p-1) > 1e-5 {
			t.Errorf("%s: the classes' probabilities add up to %g", image, p)
		}
	}
	if code, _, stderr := cmdtest.Run("explain", images, "--checkpoint", weights, "--class", "moon", "--out", t.TempDir()); code != exitcode.BadInput || !strings.Contains(stderr, "unknown class: use one of the model's 3") {
		t.Errorf("--class moon: exit code %d, %s", code, stderr)
	}
}

// A saturated softmax gives a zero loss gradient, and the command reports that as the reason for an
// empty map.
func TestExplainReportsEmptyMaps(t *testing.T) {
	t.Parallel()
	images, weights := newSynthFixture(t, "simplenet")
	state, err := checkpoint.Read(weights)
	if err != nil {
		t.Fatal(err)
	}
	for i, p := range state.Model {
		if strings.HasPrefix(p.Name, "fc.") {
			values := p.Float32s()
			for j := range values {
				values[j] *= 1e6
			}
			state.Model[i] = checkpoint.FromFloat32s(p.Name, p.Shape, values)
		}
	}
	saturated := filepath.Join(t.TempDir(), "certain.safetensors")
	if err := checkpoint.Export(saturated, state); err != nil {
		t.Fatal(err)
	}
	args := []string{"explain", images, "--checkpoint", saturated, "--method", "saliency,inputxgradient", "--images", "1", "--threads", "1", "--out", filepath.Join(t.TempDir(), "out")}
	var got attribution.Result
	cmdtest.RunJSON(t, &got, args...)
	if len(got.Maps) != 2 || got.Maps[0].Empty != attribution.Saturated || got.Maps[1].Empty != "" {
		t.Errorf("maps %+v: want only saliency to be empty", got.Maps)
	}
	if code, stdout, stderr := cmdtest.Run(args...); code != exitcode.Done || !strings.Contains(stdout+stderr, "1 of 2 maps are empty") {
		t.Errorf("exit code %d, %s%s", code, stdout, stderr)
	}
}
