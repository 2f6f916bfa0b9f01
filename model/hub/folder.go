package hub

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"mp/data/input"
	"mp/internal/perm"
	"mp/model"
	"mp/run/checkpoint"
	"mp/run/job"
)

// orientationKey in config.json records --orientation, which timm and transformers leave to their callers.
const orientationKey = "mp_orientation"

// Folder describes a model that WriteFolder wrote.
type Folder struct {
	Library  string   // input.Timm or input.Transformers: the one that loads it
	Load     string   // the Python expression that does so
	Warnings []string // what the library cannot express
}

// folderModel is a trained model, from which a folder's files are built.
type folderModel struct {
	original  map[string]any // config.json of the model that it came from
	class     string         // name of its Python class
	weights   []checkpoint.Tensor
	in        input.Spec
	fixedSize bool     // the graph was traced for the size of in, and accepts no other
	outputs   int      // 0 without a head
	classes   []string // nil if they have no names
	output    string   // as in checkpoint.Images
}

// WriteFolder writes a model that came from Client.Get to a new directory in the hub's layout, with
// its current weights, classes and input specification.
func WriteFolder(dir string, s *checkpoint.State) (Folder, error) {
	m, err := newFolderModel(s)
	if err != nil {
		return Folder{}, err
	}

	f := Folder{Library: input.Transformers, Load: fmt.Sprintf("transformers.AutoModelForImageClassification.from_pretrained(%q)", dir)}
	files := map[string]any{}
	var config map[string]any
	if m.original["architecture"] == nil {
		config = m.transformersConfig()
		m.resizePositionEmbeddings(config)
		files[processorFile] = newProcessor(m.in)
		f.Warnings = cropWarnings(m.in)
		if m.isBackbone() {
			f.Load = fmt.Sprintf("transformers.AutoModel.from_pretrained(%q)", dir)
		}
		if m.isBackbone() && m.outputs > 0 {
			f.Warnings = append(f.Warnings, fmt.Sprintf("transformers has no classifier for %s, and loads only the backbone: "+
				"apply classifier.weight and classifier.bias of %s to its features", m.class, weightsFile))
		}
	} else {
		if config, err = m.timmConfig(); err != nil {
			return f, err
		}
		if isWrapper := m.original["model_type"] != nil; !isWrapper || m.outputs == 0 {
			f.Library = input.Timm
			f.Load = fmt.Sprintf("timm.create_model(%q, pretrained=True)", "local-dir:"+dir)
		}
	}
	if m.in.Orientation != "" {
		config[orientationKey] = m.in.Orientation
	}
	files[ConfigFile] = config
	if background := m.in.Canonical().Background; background != "" && background != input.White {
		f.Warnings = append(f.Warnings, fmt.Sprintf("%s cannot express --background %s: composite transparent images on it first", f.Library, background))
	}

	if err := os.Mkdir(dir, perm.Dir); err != nil {
		return f, fmt.Errorf("%w: %w", job.ErrConfig, err)
	}
	err = checkpoint.Export(filepath.Join(dir, weightsFile), &checkpoint.State{Model: m.weights})
	for name, content := range files {
		text, _ := json.MarshalIndent(content, "", "  ") // cannot fail: the values came from JSON
		if err == nil {
			err = writeFile(filepath.Join(dir, name), string(text)+"\n")
		}
	}
	if err != nil {
		os.RemoveAll(dir)
	}
	return f, err
}

func newFolderModel(s *checkpoint.State) (folderModel, error) {
	g, err := model.ReadGraph(s.Meta.Network)
	if err != nil {
		return folderModel{}, err
	}
	images := s.Meta.Images
	m := folderModel{original: g.Hub, class: g.Name, weights: slices.Clone(s.Model), in: images.Input(), outputs: g.Classes, output: images.Output}
	m.fixedSize = !g.AnySize
	if m.original == nil && s.Meta.Arch == job.ModelResNet18 {
		m.original = map[string]any{"architecture": job.ModelResNet18, "first_conv": "conv1", "classifier": "fc"}
	}
	if m.output == checkpoint.OutputFeatures {
		m.outputs = 0
		for _, head := range model.Heads("", g) {
			m.weights = slices.DeleteFunc(m.weights, func(t checkpoint.Tensor) bool { return strings.HasPrefix(t.Name, head+".") })
		}
	} else if len(images.Classes) == m.outputs {
		m.classes = images.Classes
	}
	const remedy = "use a name that ends in .onnx, .pt2 or .safetensors"
	switch {
	case m.in.Fit == input.Pad || m.in.PixelRange != "":
		return m, fmt.Errorf("%w: timm and transformers cannot express --fit pad or --pixel-range: %s", job.ErrConfig, remedy)
	case m.original == nil:
		return m, fmt.Errorf("%w: only a model from Hugging Face can be written as a folder: %s", job.ErrConfig, remedy)
	}
	return m, nil
}

// isBackbone reports whether m is a transformers model whose head mp added; see mp_trainer/backbones.py.
func (m folderModel) isBackbone() bool { return !strings.Contains(m.class, "ForImageClassification") }

// problemType returns the value of the key problem_type, or nil for the default: a softmax, or a sigmoid of one logit.
func (m folderModel) problemType() any {
	switch {
	case m.output == checkpoint.OutputRegression:
		return "regression"
	case m.output == checkpoint.OutputSigmoid && m.outputs > 1:
		return multiLabel
	}
	return nil
}

// transformersConfig returns the config.json of m. It keeps the original's architecture, and none of the keys that
// describe the original's classes, task or files. Without labels, transformers returns the features as logits.
func (m folderModel) transformersConfig() map[string]any {
	config := maps.Clone(m.original)
	delete(config, orientationKey)
	for key := range strings.FieldsSeq(`problem_type function_to_apply finetuning_task _num_labels _name_or_path name_or_path _commit_hash
		transformers_weights image_processor_type torch_dtype use_bfloat16 torchscript return_dict`) {
		delete(config, key)
	}

	labels := map[string]string{}
	ids := map[string]int{}
	for i := range m.outputs {
		name := placeholderName(i)
		if m.classes != nil {
			name = m.classes[i]
		}
		labels[strconv.Itoa(i)] = name
		ids[name] = i
	}
	maps.Copy(config, withoutNulls(map[string]any{
		"architectures": []string{m.class}, "id2label": labels, "label2id": ids, "problem_type": m.problemType(),
		"dtype": "float32", "torch_dtype": "float32", // the name before transformers 4.56
	}))

	if config["model_type"] == "vit_mae" { // mp uses every patch
		config["mask_ratio"] = json.Number("0.0")
	}
	if vision := withoutNulls(config["vision_config"]); len(vision) > 0 {
		delete(vision, "torch_dtype")
		vision["dtype"] = "float32"
		config["vision_config"] = vision
	}
	return config
}
