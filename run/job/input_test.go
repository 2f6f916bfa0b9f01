package job

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"mp/data/input"
)

var (
	miniPlaces = input.DatasetInfo{ImageSize: 128, Uniform: true, MiniPlaces: true}
	cifar      = input.DatasetInfo{ImageSize: 32, Uniform: true}
	photos     = input.DatasetInfo{ImageSize: 3000}
)

// resolveWithInput returns the job for the options of a job file, a model's preprocessing and a dataset.
func resolveWithInput(t *testing.T, options string, model input.Spec, d input.DatasetInfo) Spec {
	t.Helper()
	file := File("job.yaml", []byte("data: d\nepochs: 5\n"+options))
	var explicit Spec
	if err := file(&explicit); err != nil {
		t.Fatal(err)
	}
	s, err := Resolve(ForModel(model, explicit), file)
	if err != nil {
		t.Fatal(err)
	}
	return s.ForData(d)
}

func TestSizesComeFromOptionsThenModelThenData(t *testing.T) {
	timm := input.Spec{Size: 224, Resize: 256, Interpolation: "bicubic"}
	for _, c := range []struct {
		options string
		model   input.Spec
		data    input.DatasetInfo
		want    string // image-size, val-size, scale, interpolation
	}{
		{"", input.Spec{}, miniPlaces, "64:0-2,96:3- 128 none bilinear"},
		{"", input.Spec{}, photos, "64:0-2,96:3- 128 none bilinear"},
		{"", input.Spec{}, cifar, "32 32 none bilinear"},
		{"", input.Spec{}, input.DatasetInfo{ImageSize: 8, Uniform: true}, "16 16 none bilinear"},
		{"", input.Spec{}, input.DatasetInfo{ImageSize: 224, Uniform: true}, "224 224 none bilinear"},
		{"", input.Spec{}, input.DatasetInfo{ImageSize: 48}, "48 48 none bilinear"},
		{"image-size: 32", input.Spec{}, input.DatasetInfo{ImageSize: 28, Uniform: true}, "32 32 none bilinear"},
		{"image-size: 64", input.Spec{}, photos, "64 64 none bilinear"},
		{"image-size: 64", input.Spec{}, miniPlaces, "64 128 none bilinear"},
		{"image-size: 32", input.Spec{}, miniPlaces, "32 32 none bilinear"},
		{"image-size: 160", input.Spec{}, miniPlaces, "160 160 none bilinear"},
		{"val-size: 40", input.Spec{}, cifar, "32 40 none bilinear"},
		{"model: simplevit", input.Spec{}, cifar, "128 128 none bilinear"},
		{"recipe: course", input.Spec{}, miniPlaces, "128 128 144 random"},
		{"recipe: course", input.Spec{}, cifar, "32 32 36 bilinear"},
		{"model: resnet18", timm, cifar, "224 224 256 bicubic"},
		{"model: resnet18\nimage-size: 112", timm, photos, "112 112 128 bicubic"},
		{"model: resnet18\nval-size: 448", timm, photos, "224 448 512 bicubic"},
		{"model: resnet18\nscale: none", timm, photos, "224 224 none bicubic"},
		{"", input.Spec{Size: 128}, miniPlaces, "64:0-2,96:3- 128 none bilinear"},
	} {
		s := resolveWithInput(t, c.options, c.model, c.data)
		if got := strings.Join([]string{s.ImageSize, s.ValSize, s.Scale, s.Interpolation}, " "); got != c.want {
			t.Errorf("%q, model %+v, data %+v: got %s, want %s", c.options, c.model, c.data, got, c.want)
		}
		if err := s.Validate(); err != nil {
			t.Errorf("%q: %v", c.options, err)
		}
		text, err := s.YAML()
		if err != nil {
			t.Fatal(err)
		}
		if again, err := Resolve(File("job.yaml", text)); err != nil || again.ForData(photos) != s {
			t.Errorf("%q: its job file resolves to %+v (%v), want %+v", c.options, again, err, s)
		}
	}
}

func TestNormalization(t *testing.T) {
	half := input.Spec{Mean: []float64{.5, .5, .5}, Std: []float64{.25, .25, .25}}
	for options, want := range map[string]string{
		"":                                 "mean 0.5,0.5,0.5, std 0.25,0.25,0.25",
		"mean: 0\nstd: 1":                  "mean 0,0,0, std 1,1,1",
		"mean: [0.1, 0.2, 0.3]":            "mean 0.1,0.2,0.3, std 0.25,0.25,0.25",
		"std: (0.1, 0.2, 0.3)":             "mean 0.5,0.5,0.5, std 0.1,0.2,0.3",
		"mean: 125,123,114\nstd: 63,62,67": "divide pixel values by 255",
		"std: 0":                           "above 0",
		"mean: 0,5":                        "one per channel",
		"mean: nan":                        "from 0 to 1",
		"mean: half":                       "want one number or three",
		"val-size: 8":                      "16 to 1024",
		"model: simplevit\nval-size: 64":   "supports only 128 px",
	} {
		s := resolveWithInput(t, options, half, cifar)
		got := s.Input().String()
		if err := s.Validate(); err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%q: got %q, want %q in it", options, got, want)
		}
	}
}

func TestJobWithoutValSizeIsMigrated(t *testing.T) {
	const rest = "val-batch: 100\ninterpolation: bilinear\nprint-freq: 10\nkeep-checkpoints: 2\n"
	for _, c := range []struct{ size, scale, want string }{
		{"32", "none", "128 none 32"}, {"64:0-2,96:3-", "none", "128 none 0"}, {"128", "144", "128 144 0"}, {"224", "144", "224 none 0"},
	} {
		t.Run(c.size, func(t *testing.T) {
			file := fmt.Sprintf("image-size: %q\nscale: %s\n%s", c.size, c.scale, rest)
			fromFile := resolveWithInput(t, file, input.Spec{Mean: []float64{0}, Std: []float64{1}}, cifar)
			var fromJSON Spec
			if err := json.Unmarshal(fmt.Appendf(nil, `{"image-size": %q, "scale": %q}`, c.size, c.scale), &fromJSON); err != nil {
				t.Fatal(err)
			}
			for _, s := range []Spec{fromFile, fromJSON} {
				if got := fmt.Sprint(s.ValSize, " ", s.Scale, " ", s.RecommendedValSize()); got != c.want {
					t.Errorf("got the size, scale and recommended size %s, want %s", got, c.want)
				}
				if got, want := s.ValFrom+" "+s.Mean, "pack 0.485,0.456,0.406"; got != want {
					t.Errorf("got the source and mean %s, want %s", got, want)
				}
			}
		})
	}
}
