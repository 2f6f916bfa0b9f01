package hub

import (
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"testing"

	"mp/data/input"
)

// An accepted model has distinct class names, weights next to its configuration, and a preprocessing that is the
// same after mp export has written it as a processor.
func FuzzConfiguration(f *testing.F) {
	const index = `{"weight_map": {"a": "model-1.safetensors", "b": "model-2.safetensors"}}`
	f.Add(timmConfig, "", index)
	f.Add(`{"architecture": "a.b", "label_names": ["a", "b (3)", "b", "b"], "model_args": {"in_chans": 1, "img_size": [32, 32]}, `+
		`"fixed_input_size": true, "mean": [0.5, 0.5, 0.5], "std": 0.25, "crop_mode": "squash"}`, "", index)
	f.Add(resNetConfig, `{"size": {"shortest_edge": 224}, "crop_pct": 0.9, "image_mean": [0.4, 0.5, 0.6], "resample": 2}`, index)
	f.Add(`{"model_type": "efficientnet", "num_channels": 1, "problem_type": "regression"}`,
		`{"size": [64, 64], "do_center_crop": true, "crop_size": 61, "rescale_offset": true, "rescale_factor": 0.01, "do_pad": true}`, index)
	dir := f.TempDir()
	read := func(t *testing.T, config, processor, index string) (source, error) {
		files := map[string]string{ConfigFile: config, processorFile: processor, weightsFile + indexSuffix: index}
		return readSource(func(names ...string) (string, error) {
			for _, name := range names {
				if content, ok := files[name]; ok {
					return filepath.Join(dir, name), writeFile(filepath.Join(dir, name), content)
				}
			}
			if filepath.Dir(filepath.Join(dir, names[0])) != dir {
				t.Errorf("%q is outside the model's folder", names[0])
			}
			return filepath.Join(dir, names[0]), nil
		})
	}
	f.Fuzz(func(t *testing.T, config, processor, shards string) {
		s, err := read(t, config, processor, shards)
		if err != nil {
			if !errors.Is(err, ErrModel) {
				t.Fatalf("got %v, want ErrModel", err)
			}
			return
		}
		if classes := s.images.Classes; len(slices.Compact(slices.Sorted(slices.Values(classes)))) != len(classes) {
			t.Errorf("the classes %q repeat a name", classes)
		}
		want := s.images.Input()
		written, err := json.Marshal(newProcessor(want))
		if err != nil {
			t.Fatal(err)
		}
		again, err := read(t, fmt.Sprintf(`{"model_type": "bit", "num_channels": %d}`, want.Channels), string(written), index)
		if want.Preprocessor = input.Transformers; err != nil || again.images.Input().String() != want.String() {
			t.Errorf("%s is read again as %s, %v", want, again.images.Input(), err)
		}
	})
}
