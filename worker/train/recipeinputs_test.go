package train

import (
	"bytes"
	"encoding/json"
	"image/png"
	"maps"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"mp/data"
	"mp/data/augment"
	"mp/data/loader"
	"mp/ops/pixel"
	"mp/run/job"
	"mp/test/testenv"
)

// The samples of each recipe. testdata/recipeinputs.py has the same size, batch and seed.
const (
	probeSamples = 1024
	probeSize    = 32
	probeBatch   = 2
	probeSeed    = 5
)

// probeImages is a dataset that repeats one image.
type probeImages struct {
	pixel.Image
	file []byte
}

func (p probeImages) Len() int                         { return probeSamples }
func (p probeImages) Classes() []string                { return []string{"a", "b"} }
func (p probeImages) Label(i int) int                  { return i % 2 }
func (p probeImages) Records() []byte                  { return nil }
func (p probeImages) Check([]int32) error              { return nil }
func (p probeImages) ImageSize() int                   { return p.H }
func (p probeImages) HasWholeImages() bool             { return p.W != p.H }
func (p probeImages) ImageFile(int) augment.File       { return augment.File{Bytes: p.file} }
func (p probeImages) Read(_ []int32, dst []byte) error { copy(dst, p.Pix); return nil }

// newProbeImages returns an image in the form that the job would pack. Red rises with x and green with y, so the
// colours of a crop reveal its box.
func newProbeImages(t *testing.T, s job.Spec) probeImages {
	m := pixel.Image{W: probeSize, H: probeSize}
	if s.PrefersWholeImages() {
		m.W, m.H = 120, 90
	} else if s.Recipe == job.RecipeCourse {
		m.W, m.H = data.ImageSize, data.ImageSize
	}
	for i := range m.W * m.H {
		x, y := float64(i%m.W)/float64(m.W), float64(i/m.W)/float64(m.H)
		m.Pix = append(m.Pix, byte(50+120*x), byte(50+120*y), byte(110+50*math.Sin(19*x)*math.Cos(13*y)))
	}
	var file bytes.Buffer
	if err := png.Encode(&file, m); err != nil {
		t.Fatal(err)
	}
	return probeImages{m, file.Bytes()}
}

// recipeInputs is what a job's loader delivered, for testdata/recipeinputs.py.
type recipeInputs struct {
	Recipe string    `json:"recipe"`
	Source []byte    `json:"source"` // the image file
	Images string    `json:"images"` // a file of float32 [N 3 S S]
	Noise  float64   `json:"noise"`  // is added on the device; see TestNoiseIsInPixelUnitsAndUnclipped
	Mixes  []mixDraw `json:"mixes"`  // by batch
}

type mixDraw struct {
	Target float32   `json:"target"` // of the first image's own class
	Cut    bool      `json:"cut"`
	Box    pixel.Box `json:"box"`
}

// loadRecipeInputs loads an epoch of a recipe, whose name may be followed by "; " and a line of a job file.
func loadRecipeInputs(t *testing.T, name string) recipeInputs {
	recipe, option, _ := strings.Cut(name, "; ")
	s, err := job.Resolve(job.File(name, []byte("model: smallnet\nimage-size: 32\nrecipe: "+recipe+"\n"+option)))
	if err != nil {
		t.Fatal(err)
	}
	images, in := newProbeImages(t, s), s.Input()
	c := loader.Config{Images: images, Seed: probeSeed, Epochs: 1, Size: func(int) int { return probeSize }, MaxSize: probeSize, Mean: in.Mean, Std: in.Std}
	if c.Recipe, err = newAugmentation(s, in, images); err != nil {
		t.Fatal(err)
	}
	if c.Sampler, err = data.NewSequentialSampler(probeSamples, probeBatch); err != nil {
		t.Fatal(err)
	}
	l, err := loader.New(c)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	out := recipeInputs{Recipe: recipe, Source: images.file, Images: filepath.Join(t.TempDir(), "images"), Noise: s.Noise}
	var pixels []byte
	for range c.Sampler.Steps() {
		b, err := l.Next(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		mix := mixDraw{Target: 1, Cut: b.Warps[0].Mix == pixel.Paste, Box: b.Warps[0].Paste}
		if b.Soft != nil {
			mix.Target = b.Soft[0]
		}
		pixels, out.Mixes = append(pixels, b.X...), append(out.Mixes, mix)
		b.Release()
	}
	if err := os.WriteFile(out.Images, pixels, 0o600); err != nil {
		t.Fatal(err)
	}
	return out
}

// The batches of every recipe match a pipeline of torchvision or timm: pixel by pixel with the same draws, and in
// distribution with the library's own. With a wrong setting they do not.
func TestRecipeInputsMatchTheirPipelines(t *testing.T) {
	python := testenv.PeersPython(t)
	failures := map[string]string{
		"rice2020; pad-mode: zeros":   "pixels distribution",
		"madry2018; pad-crop: 4":      "pixels distribution",
		"trades2019; flip: false":     "pixels distribution",
		"wong2020; std: 0.25":         "pixels distribution",
		"cohen2019; noise: 0.5":       "noise",
		"salman2020; crop-scale: 0.3": "pixels distribution",
		"salman2020; lighting: 0.3":   "pixels distribution",
		"singh2023; rand-augment: 4":  "pixels distribution",
		"singh2023; mixup: 0.1":       "distribution",
	}
	if !testenv.IsLong() { // two wrong options show that the comparison can fail
		maps.DeleteFunc(failures, func(name, _ string) bool {
			return !strings.Contains(name, "pad-mode") && !strings.Contains(name, "noise")
		})
	}
	for _, name := range job.RecipeNames() {
		failures[name] = ""
	}
	inputs := map[string]recipeInputs{}
	for name := range failures {
		inputs[name] = loadRecipeInputs(t, name)
	}
	text, err := json.Marshal(inputs)
	if err != nil {
		t.Fatal(err)
	}
	script := exec.CommandContext(t.Context(), python, "testdata/recipeinputs.py")
	script.Stdin, script.Stderr = bytes.NewReader(text), os.Stderr
	var results map[string]struct{ Failures, Measured string }
	if text, err = script.Output(); err == nil {
		err = json.Unmarshal(text, &results)
	}
	if err != nil || len(results) != len(inputs) {
		t.Fatalf("testdata/recipeinputs.py, which needs a pipeline for each recipe: %v", err)
	}
	for name, want := range failures {
		t.Run(name, func(t *testing.T) {
			t.Log(results[name].Measured)
			if got := results[name].Failures; got != want {
				t.Errorf("differs in %q, want %q", got, want)
			}
		})
	}
}
