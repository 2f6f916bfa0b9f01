package job

import (
	"fmt"
	"strings"
	"testing"

	"mp/data/input"
)

func TestFastAdaptsToLengthAndData(t *testing.T) {
	places, cifar := input.DatasetInfo{ImageSize: 128, Uniform: true, MiniPlaces: true}, input.DatasetInfo{ImageSize: 32, Uniform: true}
	for _, c := range []struct {
		file   string
		data   input.DatasetInfo
		images int
		want   string
	}{
		{"", places, 20_000, "12 epochs, muon 0.1, batch 128, best, 64:0-8,96:9- px, validated at 128"},
		{"epochs: 20", places, 100_000, "20 epochs, muon 0.1, batch 256, best, 64:0-14,96:15- px, validated at 128"},
		{"image-size: 64", places, 300, "12 epochs, muon 0.1, batch 64, best, 64 px, validated at 64"},
		{"epochs: 6", places, 5000, "6 epochs, muon 0.1, batch 128, flip, 64 px, validated at 64"},
		{"epochs: 4", places, 5000, "4 epochs, muon 0.1, batch 128, mirror, 64 px, validated at 64"},
		{"epochs: 4\npad-crop: 2", places, 5000, "4 epochs, muon 0.1, batch 128, flip, 64 px, validated at 64"},
		{"image-size: 128\nshards: 128", places, 300, "12 epochs, muon 0.1, batch 128, best, 128 px, validated at 128"},
		{"model: smallnet", cifar, 50_000, "12 epochs, muon 0.1, batch 256, flip, 32 px, validated at 32"},
		{"model: simplenet", places, 5000, "12 epochs, muon 0.02, batch 128, best, 128 px, validated at 128"},
		{"optimizer: sgd", cifar, 5000, "12 epochs, sgd 0.1, batch 128, best, 32 px, validated at 32"},
	} {
		s, err := Resolve(File("job", []byte("data: d\nrecipe: fast\n"+c.file)))
		if err != nil {
			t.Fatal(err)
		}
		s = s.ForData(c.data)
		s.AdaptBatchSize(c.images)
		got := fmt.Sprintf("%d epochs, %s %g, batch %d, %s, %s px, validated at %s", s.Epochs, s.Optimizer, s.LR, s.BatchSize, s.Augment, s.ImageSize, s.ValSize)
		if err := s.Validate(); err != nil || got != c.want {
			t.Errorf("%q: %s (%v), want %s", c.file, got, err, c.want)
		}
		if tip := s.SmallImageAdvice(); strings.Contains(tip, "smallnet") != (c.data == cifar && s.Model == ModelSceneNet) {
			t.Errorf("%q: unexpected tip %q", c.file, tip)
		}
	}
}

func TestMuonOptionsAreChecked(t *testing.T) {
	for file, want := range map[string]string{
		"ns-steps: 3":                       "requires --optimizer muon",
		"aux-lr-factor: 2":                  "requires --optimizer muon",
		"optimizer: muon\nns-steps: 0":      "--ns-steps 0: must be 1 to 99",
		"optimizer: muon\naux-lr-factor: 0": "--aux-lr-factor 0: must be",
		"optimizer: muon\nmomentum: 0":      "--nesterov requires --momentum above 0",
	} {
		s, err := Resolve(File("job", []byte("data: d\n"+file)))
		if err == nil {
			err = s.Validate()
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", file, err, want)
		}
	}
}

func TestAntialiasIsKeptWhereValidationShrinks(t *testing.T) {
	places := input.DatasetInfo{ImageSize: 128, Uniform: true, MiniPlaces: true}
	for file, want := range map[string]string{
		"recipe: fast\nepochs: 3":                          "true bicubic",
		"recipe: fast\nepochs: 3\ninterpolation: bilinear": "true bilinear",
		"recipe: fast\nepochs: 3\nantialias: false":        "false bicubic",
		"recipe: fast":                     "false bilinear",
		"image-size: 48":                   "true bilinear",
		"image-size: 64":                   "false bilinear", // validated at 128
		"image-size: 128\nstore-size: 256": "true bilinear",
	} {
		s, err := Resolve(File("job", []byte("data: d\n"+file)))
		if err != nil {
			t.Fatal(err)
		}
		s = s.ForData(places)
		written, err := s.YAML()
		if got := fmt.Sprint(s.Antialias, " ", s.Interpolation); err != nil || got != want {
			t.Errorf("%q: %s (%v), want %s", file, got, err, want)
		}
		if earlier, err := Resolve(File("job", []byte(strings.Replace(string(written), "antialias: true\n", "", 1)))); err != nil || earlier.Antialias {
			t.Errorf("%q: a run's job file without the key antialiases: %v", file, err)
		}
	}
}
