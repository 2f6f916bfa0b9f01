package hub

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/model"
	"mp/run/checkpoint"
)

const (
	timmConfig = `{"architecture": "mobilenetv3_large_100", "num_classes": 1000, ` +
		`"pretrained_cfg": {"input_size": [3, 224, 224], "crop_pct": 0.95, "interpolation": "bicubic"}}`
	resNetConfig = `{"model_type": "resnet", "depths": [2, 2, 2, 2], "hidden_sizes": [64, 128, 256, 512], "layer_type": "basic", ` +
		`"initializer_range": 1.0, "id2label": {"0": "a", "1": "b", "2": "a"}}`
)

var errPython = errors.New("the conversion needed Python")

func writeModelDir(t *testing.T, config, processor string) string {
	dir := t.TempDir()
	for name, content := range map[string]string{ConfigFile: config, processorFile: processor} {
		if err := writeFile(filepath.Join(dir, name), content); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// writeWeights writes zeros for an embedded graph. rename returns "" to omit a tensor.
func writeWeights(t *testing.T, dir, graph string, classes int, rename func(string) string) {
	var a architecture
	if err := readEmbedded("graphs/"+graph+".json.gz", &a); err != nil {
		t.Fatal(err)
	}
	g, err := model.ReadGraph(string(a.Graph))
	if err == nil {
		g, err = g.WithClasses(classes)
	}
	if err != nil {
		t.Fatal(err)
	}
	var state checkpoint.State
	for name, shape := range g.Shapes() {
		size := int64(4)
		for _, n := range shape {
			size *= n
		}
		if name = rename(name); name != "" {
			state.Model = append(state.Model, checkpoint.Tensor{Name: name, DType: checkpoint.F32, Shape: shape, Data: make([]byte, size)})
		}
	}
	if err := checkpoint.Export(filepath.Join(dir, weightsFile), &state); err != nil {
		t.Fatal(err)
	}
}

func convertFolder(t *testing.T, dir string) (*checkpoint.State, error) {
	c := Client{
		Converted: t.TempDir(),
		Note:      func(string) {},
		Python:    func(context.Context, []string, string, ...string) error { return errPython },
	}
	m, err := c.Get(t.Context(), dir, 0)
	if err != nil {
		return nil, err
	}
	return checkpoint.Read(m.Path)
}

func TestEmbeddedGraphsAreValidAndHaveAHead(t *testing.T) {
	names := embeddedGraphPaths()
	if len(names) < 12 {
		t.Fatalf("only %v", names)
	}
	for _, name := range names {
		var a architecture
		if err := readEmbedded(name, &a); err != nil {
			t.Fatal(err)
		}
		if g, err := model.ReadGraph(string(a.Graph)); err != nil || !g.HasStructure() || model.Head("", g) == "" || g.AnySize == strings.Contains(name, "vit_") {
			t.Errorf("%s: %v, no structure, no head, or any_side is wrong", name, err)
		}
	}
}

func TestEmbeddedGraphRequiresSameArchitecture(t *testing.T) {
	dir := writeModelDir(t, timmConfig, "")
	writeWeights(t, dir, "mobilenetv3_large_100", 1000, strings.Clone)
	state, err := convertFolder(t, dir)
	if err != nil || state.Meta.Images.Classes[281] != "tabby" {
		t.Fatalf("%v, or no ImageNet names", err)
	}
	for _, other := range []string{`"global_pool": "max"`, `"model_args": {"act_layer": "relu"}`,
		`"model_args": {"global_pool": "max"}`, `"model_args": {"in_chans": 1}`} {
		if err := writeFile(filepath.Join(dir, ConfigFile), "{"+other+","+timmConfig[1:]); err != nil {
			t.Fatal(err)
		}
		if _, err := convertFolder(t, dir); !errors.Is(err, errPython) {
			t.Errorf("with %s: %v", other, err)
		}
	}
	dir = writeModelDir(t, timmConfig, "")
	writeWeights(t, dir, "mobilenetv3_large_100", 1000, func(name string) string { return strings.Replace(name, "conv_stem", "stem", 1) })
	if _, err := convertFolder(t, dir); !errors.Is(err, errPython) {
		t.Errorf("with other tensors: %v", err)
	}
}

func TestWriteFolderRoundTrip(t *testing.T) {
	dir := writeModelDir(t, resNetConfig, `{"size": 224}`)
	writeWeights(t, dir, "resnet-18", 3, strings.Clone)
	want, err := convertFolder(t, dir)
	if err != nil || !slices.Equal(want.Meta.Images.Classes, []string{"a", "b", "a (2)"}) {
		t.Fatalf("%v, or the classes are not distinct", err)
	}
	out := filepath.Join(t.TempDir(), "out")
	want.Meta.Images.Orientation = "stored"
	if _, err := WriteFolder(out, want); err != nil {
		t.Fatal(err)
	}
	if text, _ := os.ReadFile(filepath.Join(out, ConfigFile)); !strings.Contains(string(text), `"initializer_range": 1.0`) {
		t.Errorf("a float became an integer:\n%s", text)
	}
	got, err := convertFolder(t, out)
	if err != nil {
		t.Fatal(err)
	}
	sameInput := got.Meta.Images.Input().String() == want.Meta.Images.Input().String()
	if !sameInput || !slices.Equal(got.Meta.Images.Classes, want.Meta.Images.Classes) {
		t.Errorf("got %+v, want %+v", got.Meta.Images, want.Meta.Images)
	}
}

func TestConversionCacheIsInvalidated(t *testing.T) {
	dir, c := writeModelDir(t, resNetConfig, `{"size": 224}`), Client{Converted: t.TempDir(), Note: func(string) {}}
	writeWeights(t, dir, "resnet-18", 3, strings.Clone)
	convert := func() (path, digest string) {
		t.Helper()
		m, err := c.Get(t.Context(), dir, 0)
		if err != nil {
			t.Fatal(err)
		}
		state, err := checkpoint.Read(m.Path)
		if err != nil {
			t.Fatal(err)
		}
		return m.Path, checkpoint.Digest(state.Model)
	}
	modifyWeight := func(path string) { // keeps the size and the modification time
		t.Helper()
		info, _ := os.Stat(path)
		state, err := checkpoint.Read(path)
		if err != nil {
			t.Fatal(err)
		}
		state.Model[0].Data[0]++
		if err := errors.Join(checkpoint.Export(path, state), os.Chtimes(path, info.ModTime(), info.ModTime())); err != nil {
			t.Fatal(err)
		}
	}
	path, want := convert()
	modifyWeight(path)
	if _, got := convert(); got != want {
		t.Error("a corrupt cached conversion was used")
	}
	modifyWeight(filepath.Join(dir, weightsFile))
	if again, got := convert(); got == want || again != path {
		t.Error("a stale cached conversion was used")
	}
}

func TestHeadlessModelGetsHead(t *testing.T) {
	dir := writeModelDir(t, resNetConfig, `{"size": 224}`)
	writeWeights(t, dir, "resnet-18", 3, func(name string) string {
		_, inBackbone, _ := strings.Cut(name, "resnet.")
		return inBackbone
	})
	state, err := convertFolder(t, dir)
	if err != nil {
		t.Fatal(err)
	}
	head, _ := checkpoint.Find(state.Model, "classifier.1.weight")
	if !slices.Equal(head.Shape, []int64{1, 512}) || state.Meta.Images.Classes != nil || state.Meta.Images.Output != checkpoint.OutputFeatures {
		t.Errorf("head %v, classes %v", head.Shape, state.Meta.Images.Classes)
	}
}

func TestPreprocessingComesFromTheConfiguration(t *testing.T) {
	vit := `{"model_type": "vit"}`
	for _, c := range []struct{ config, processor, want string }{
		{timmConfig, "", "224x224 RGB (resize to 235, bicubic, centre crop), mean 0.485"},
		{`{"architecture": "x", "input_size": [3, 64, 64], "crop_pct": 1, "mean": [0.1, 0.2, 0.3], "std": [1, 1, 1]}`, "",
			"64x64 RGB (resize bicubic), mean 0.1,0.2,0.3"},
		{resNetConfig, `{"feature_extractor_type": "ConvNextFeatureExtractor", "size": 224, "crop_pct": 0.875}`,
			"224x224 RGB (resize to 256, bicubic"},
		{vit, `{"size": 224}`, "224x224 RGB (resize bilinear, fit squash), mean 0.5"},
		{vit, `{"size": {"height": 384, "width": 384}, "do_normalize": false}`, "mean 0,0,0, std 1,1,1"},
		{`{"model_type": "dinov2"}`, `{"size": {"shortest_edge": 256}, "crop_size": {"height": 224, "width": 224}}`,
			"224x224 RGB (resize to 256, bicubic"},
		{vit, `{"size": {"height": 224, "width": 112}}`, "not square"},
		{vit, `{"size": 224, "do_rescale": false, "image_mean": 51, "image_std": [25.5]}`, "mean 0.2,0.2,0.2, std 0.1,0.1,0.1"},
		{vit, `{"size": 224, "do_rescale": false, "image_mean": 300}`, "preprocessing is not supported"},
		{vit, `{"size": [64, 64], "resample": null}`, "64x64 RGB (resize bilinear, fit squash)"},
		{vit, `{"size": {"shortest_edge": 224, "longest_edge": 300}}`, `"longest_edge" is not supported`},
		{vit, `{"size": 224, "do_pad": true, "pad_size": 256}`, "do_pad"},
		{vit, `{"size": 224, "do_resize": false}`, "do_resize=false"},
		{vit, `{"size": {"shortest_edge": 224}}`, "without a crop"},
		{vit, `{"size": 39, "do_center_crop": true, "crop_size": 32}`, "one pixel further"},
		{vit, `{"size": 224, "do_flip_channel_order": true, "crop_pct": 0.5}`, "unknown keys in preprocessor_config.json: crop_pct, do_flip_channel_order"},
		{`{"model_type": "clip"}`, `{}`, "mean 0.48145466"},
		{`{"model_type": "vit", "num_channels": 1}`, `{"image_mean": [0.4], "image_std": [0.3]}`, "grayscale"},
		{`{"model_type": "vit", "id2label": {"1": "a", "2": "b"}}`, `{}`, "no name for class 0"},
		{`{"model_type": "vit", "quantization_config": {}}`, `{}`, "quantization_config"},
		{`{"model_type": "vit", "transformers_weights": "../x"}`, `{}`, "a file next to"},
		{`{"architecture": "x", "pretrained_cfg": {"input_size": [3, 64, 64], "crop_border": 2}}`, "", "unknown keys in pretrained_cfg: crop_border"},
		{`{"architecture": "x", "model_args": {"img_size": 96, "in_chans": 1}, "pretrained_cfg": {"fixed_input_size": true}}`, "", "96x96 grayscale"},
		{vit, `{"size": 224, "resample": 1}`, "lanczos"},
		{vit, `{"image_processor_type": "MobileViTImageProcessor", "size": 224}`, "MobileViTImageProcessor is not supported"},
		{`{"model_type": "vit", "auto_map": {"AutoModel": "code.Model"}}`, "", "never runs"},
		{`{"name": "x"}`, "", "neither timm's nor transformers'"},
		{`<html>`, "", "invalid character"},
	} {
		dir := writeModelDir(t, c.config, c.processor)
		s, err := readSource(func(names ...string) (string, error) {
			name := names[0]
			if name == combinedProcessorFile {
				name = processorFile
			}
			return filepath.Join(dir, name), nil
		})
		got := fmt.Sprint(s.images.Input(), s.warnings)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) || err != nil && !errors.Is(err, ErrModel) {
			t.Errorf("%s %s: got %q, want %q", c.config, c.processor, got, c.want)
		}
	}
	if _, err := convertFolder(t, os.TempDir()); !errors.Is(err, ErrModel) {
		t.Errorf("a folder without a model: %v", err)
	}
}
