package checkpoint

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"mp/internal/pickle"
)

func sampleImages() Images {
	return Images{
		Classes: []string{"apartment_building/outdoor", "Café", "猫 <3", "قطة"}, Size: 128,
		Mean: []float64{.485, .456, .406}, Std: []float64{.229, .224, .225},
		Scale: "144", Interpolation: "random", Precision: "bf16",
	}
}

func TestImagesRoundTripInEveryFormat(t *testing.T) {
	dir, want := t.TempDir(), sampleImages()
	s := sampleState(3)
	s.Meta.Images = want
	paths := []string{mustWrite(t, dir, "ours", s)}
	for _, name := range []string{"a.safetensors", "a.pth", "a.pth.tar"} {
		path := filepath.Join(dir, name)
		if err := Export(path, s); err != nil {
			t.Fatal(err)
		}
		paths = append(paths, path)
	}
	for _, path := range paths {
		if got := mustRead(t, path).Meta.Images; !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, want %+v", path, got, want)
		}
	}
	for path, want := range map[string]Images{"testdata/sgd.pth": {}, "testdata/version1": {}} {
		if got := mustRead(t, path).Meta.Images; !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, want the zero value", path, got)
		}
	}
}

// testdata/version1 was written by the first release and must remain readable. New manifests must
// in turn have only that version's fields, because an old reader computes the checksum over the
// fields that it knows. New data belongs in the safetensors metadata, which old readers ignore.
func TestVersion1Compatibility(t *testing.T) {
	old, source := mustRead(t, "testdata/version1"), mustRead(t, "testdata/sgd.pth")
	compareTensors(t, old.Model, source.Model)
	compareTensors(t, old.Optimizer, source.Optimizer)
	if old.Meta.Epoch != 7 || old.Meta.Arch != "tiny" {
		t.Errorf("got %+v", old.Meta)
	}

	s := sampleState(3)
	s.Meta.Images = sampleImages()
	text, err := os.ReadFile(filepath.Join(mustWrite(t, t.TempDir(), "new", s), ManifestFile))
	if err != nil {
		t.Fatal(err)
	}
	var first struct {
		Version int `json:"version"`
		Serial  int `json:"serial"`
		Meta    struct {
			Arch        string          `json:"architecture,omitempty"`
			Epoch       int             `json:"epoch"`
			Step        int             `json:"step"`
			Seed        uint64          `json:"seed"`
			BestTop1    float64         `json:"best_top1"`
			BestTop5    float64         `json:"best_top5"`
			BestEpoch   int             `json:"best_epoch,omitempty"`
			LR          float64         `json:"learning_rate,omitempty"`
			BaseLR      float64         `json:"base_learning_rate,omitempty"`
			Momentum    float64         `json:"momentum,omitempty"`
			WeightDecay float64         `json:"weight_decay,omitempty"`
			Job         json.RawMessage `json:"job,omitempty"`
			Ledger      json.RawMessage `json:"ledger,omitempty"`
		} `json:"meta"`
		Digest string                  `json:"digest"`
		Files  map[string]fileChecksum `json:"files"`
		Check  string                  `json:"check"`
	}
	strict := json.NewDecoder(bytes.NewReader(text))
	strict.DisallowUnknownFields()
	if err := strict.Decode(&first); err != nil || first.Version != 1 {
		t.Errorf("a reader of version 1 cannot check the manifest: %v, version %d", err, first.Version)
	}
}

func TestReadThirdPartyClassNames(t *testing.T) {
	dict := func(pairs ...any) *pickle.Dict {
		d := &pickle.Dict{}
		for i := 0; i < len(pairs); i += 2 {
			if err := d.Set(pairs[i], pairs[i+1]); err != nil {
				t.Fatal(err)
			}
		}
		return d
	}
	for _, c := range []struct {
		key   string
		value any
		want  []string
	}{
		{"classes", &pickle.Tuple{Items: []any{"a", "b"}}, []string{"a", "b"}},
		{"class_names", &pickle.List{Items: []any{"a", "b"}}, []string{"a", "b"}},
		{"class_to_idx", dict("b", int64(1), "a", int64(0)), []string{"a", "b"}},
		{"class_to_idx", dict("b", int64(2), "a", int64(0)), nil},
		{"class_to_idx", dict("b", int64(0), "a", int64(0)), nil},
		{"classes", &pickle.List{Items: []any{"a", int64(1)}}, nil},
		{"classes", int64(2), nil},
	} {
		if got := imagesFromDict(dict(c.key, c.value), &tensorReader{}).Classes; !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s %v: got %q, want %q", c.key, c.value, got, c.want)
		}
	}
}
