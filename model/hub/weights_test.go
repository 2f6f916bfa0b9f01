package hub

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/run/checkpoint"
)

// The form in which transformers saves a timm model, with the model_args that timm records by default.
func TestShardedTimmWrapperNeedsNoPython(t *testing.T) {
	dir := writeModelDir(t, `{"model_type": "timm_wrapper", "problem_type": "multi_label_classification", "colour": "red",
		"label_names": {"1": "b", "0": "a"}, "model_args": {"num_classes": 2, "in_chans": 3, "global_pool": "avg"},
		"architecture": "mobilenetv3_large_100.ra_in1k", "pretrained_cfg": {"input_size": [3, 32, 32]}}`, "")
	writeWeights(t, dir, "mobilenetv3_large_100", 2, func(name string) string { return timmWrapperPrefix + name })
	whole, err := checkpoint.Read(filepath.Join(dir, weightsFile))
	if err != nil {
		t.Fatal(err)
	}
	shards := map[string]string{}
	for name, tensors := range map[string][]checkpoint.Tensor{"b.safetensors": whole.Model[:9], "a.safetensors": whole.Model[9:]} {
		err = errors.Join(err, checkpoint.Export(filepath.Join(dir, name), &checkpoint.State{Model: tensors}))
		for _, tensor := range tensors {
			shards[tensor.Name] = name
		}
	}
	index, _ := json.Marshal(map[string]any{"weight_map": shards})
	err = errors.Join(err, os.Remove(filepath.Join(dir, weightsFile)), writeFile(filepath.Join(dir, weightsFile+indexSuffix), string(index)))
	if err != nil {
		t.Fatal(err)
	}
	var notes []string
	c := Client{
		Converted: t.TempDir(), Note: func(text string) { notes = append(notes, text) },
		Python: func(context.Context, []string, string, ...string) error { return errPython },
	}
	for i := range 2 { // the cached conversion repeats the warning
		m, err := c.Get(t.Context(), dir, 0)
		if err != nil || len(notes) != i+1 || !strings.HasSuffix(notes[i], "unknown keys in config.json: colour") {
			t.Fatalf("got %v and %q", err, notes)
		}
		state, err := checkpoint.Read(m.Path)
		if err != nil {
			t.Fatal(err)
		}
		images := state.Meta.Images
		if len(state.Model) != len(whole.Model) || images.Output != checkpoint.OutputSigmoid || strings.Join(images.Classes, "") != "ab" {
			t.Errorf("got %d of %d tensors, and %+v", len(state.Model), len(whole.Model), images)
		}
	}
	for shard, want := range map[string]string{"../a.safetensors": "a file next to it", "c.safetensors": "shard 1 of 1"} {
		if err := writeFile(filepath.Join(dir, weightsFile+indexSuffix), `{"weight_map": {"w": "`+shard+`"}}`); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Get(t.Context(), dir, 0); !errors.Is(err, ErrModel) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", shard, err, want)
		}
	}
}
