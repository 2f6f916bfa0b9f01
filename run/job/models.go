package job

import (
	"slices"
	"strings"

	"mp/data/input"
	"mp/internal/arch"
)

// Origin is the source of a model's architecture. Reports group models by it.
type Origin string

// Values of Origin.
const (
	OriginCourse    Origin = "course"    // from the MiniPlaces course
	OriginPublished Origin = "published" // a published architecture with pretrained weights
	OriginOwn       Origin = "own"       // designed for this project, or by the user
)

// Model describes an architecture: its recipe settings, its input, and how to recognize its
// checkpoints. Package model defines its layers under the same name.
type Model struct {
	Name        string
	Origin      Origin
	Transformer bool   // a vision transformer; --conv own does not apply
	ImageSize   int    // required image size in pixels; 0: any
	Tensor      string // a parameter unique to this model; identifies checkpoints without metadata

	course                hyperparameters // of the recipe course
	ownConvEpochs         int             // epochs of the recipe course with --conv own; 0: same as with --conv library
	best                  hyperparameters // of the recipe best
	progressiveResize     bool            // the recipes start with smaller images
	tunedForFast          bool            // the recipe fast is tuned for it, and beats best
	maxEpochsWithoutCrops int             // the recipe fast uses no random crops up to this length; 0: shortRunEpochs
}

// SupportsFusedLayers reports whether the model may have transformer layers, which --layers fused computes with
// custom CPU kernels.
func (m Model) SupportsFusedLayers() bool { return m.Transformer || IsExported(m.Name) }

// hyperparameters holds a recipe's run length and optimizer settings for one model.
type hyperparameters struct {
	epochs      int
	optimizer   string
	lr          float64
	momentum    float64
	weightDecay float64
	clipGrad    float64
	ema         float64
}

// Models returns the table of built-in models. The course settings are those of the reference
// implementation: its README and the defaults of main.py.
func Models() []Model {
	return []Model{
		{
			Name: ModelSimpleNet, Origin: OriginCourse, Tensor: "features.14.weight",
			//               epochs  optimizer  lr  momentum  decay  clip  ema
			course:        hyperparameters{60, SGD, 0.1, 0.9, 1e-4, 0, 0},
			ownConvEpochs: 10,
			best:          hyperparameters{60, SGD, 0.05, 0.9, 1e-4, 1, 0.998},
		},
		{
			Name: ModelSimpleViT, Origin: OriginCourse, Tensor: "pos_embed",
			Transformer: true, ImageSize: input.MiniPlacesSize,
			course: hyperparameters{90, AdamW, 0.01, 0, 0.05, 1, 0},
			best:   hyperparameters{90, AdamW, 0.001, 0, 0.05, 1, 0.998},
		},
		{
			Name: ModelResNet18, Origin: OriginPublished, Tensor: "layer4.1.conv2.weight",
			course: hyperparameters{60, SGD, 0.1, 0.9, 1e-4, 0, 0},
			best:   hyperparameters{30, SGD, 0.025, 0.9, 1e-4, 0, 0.998},
		},
		{
			Name: ModelSceneNet, Origin: OriginOwn, Tensor: "stem.3.weight",
			course:            hyperparameters{60, SGD, 0.1, 0.9, 1e-4, 0, 0},
			best:              hyperparameters{26, SGD, 0.1, 0.9, 5e-4, 0, 0.998},
			progressiveResize: true, tunedForFast: true,
		},
		{
			Name: ModelSmallNet, Origin: OriginOwn, Tensor: "stage3.conv2.weight",
			course:       hyperparameters{60, SGD, 0.1, 0.9, 1e-4, 0, 0},
			best:         hyperparameters{26, SGD, 0.1, 0.9, 5e-4, 0, 0.998},
			tunedForFast: true, maxEpochsWithoutCrops: 30,
		},
	}
}

// IsExported reports whether a value of --model is a file exported from PyTorch.
func IsExported(name string) bool { return strings.HasSuffix(name, ".safetensors") }

// IsHubModel reports whether a value of --model is a Hugging Face name or the path of a model's folder. Commands convert it to a file.
func IsHubModel(name string) bool { return strings.Contains(name, "/") && !IsExported(name) }

// FindModel returns the named model, or the zero Model if there is none. Models that are not in the table use the
// settings of resnet18, or those of smallnet if they are published ResNets for CIFAR.
func FindModel(name string) Model {
	if _, ok := arch.Parse(name); ok {
		m := FindModel(ModelResNet18)
		if arch.HasCIFARStem(name) {
			m = FindModel(ModelSmallNet)
		}
		return Model{Name: name, Origin: OriginPublished, course: m.course, best: m.best}
	}
	if name == arch.SmallNetSiLU {
		m := FindModel(ModelSmallNet)
		m.Name = name
		return m
	}
	if IsExported(name) || IsHubModel(name) {
		m := FindModel(ModelResNet18)
		return Model{Name: name, Origin: OriginOwn, course: m.course, best: m.best}
	}
	all := Models()
	if i := slices.IndexFunc(all, func(m Model) bool { return m.Name == name }); i >= 0 {
		return all[i]
	}
	return Model{}
}

// ModelNames returns the names in Models, in order.
func ModelNames() []string {
	var names []string
	for _, m := range Models() {
		names = append(names, m.Name)
	}
	return names
}

// ModelChoices returns ModelNames, their variants, and an example of each model family in package arch.
func ModelChoices() []string {
	return slices.Concat(ModelNames(), []string{arch.SmallNetSiLU}, arch.Examples())
}

// IsBuiltIn reports whether name is a model that needs no file.
func IsBuiltIn(name string) bool {
	return FindModel(name).Name != "" && !IsExported(name) && !IsHubModel(name)
}

// listConvolutionalModels lists the models that support --conv own, as "a, b or c".
func listConvolutionalModels() string {
	var names []string
	for _, m := range Models() {
		if !m.Transformer {
			names = append(names, m.Name)
		}
	}
	last := len(names) - 1
	return strings.Join(names[:last], ", ") + " or " + names[last]
}

// SmallImageAdvice suggests smallnet if a new run's images are too small for scenenet. Otherwise it returns "".
func (s Spec) SmallImageAdvice() string {
	size := s.Input().Size
	isNewSceneNet := s.Model == ModelSceneNet && s.Init+s.Resume == ""
	isSmall := size != 0 && size <= 40
	if !isNewSceneNet || !isSmall || s.IsExplicit("image-size") {
		return ""
	}
	return "tip: scenenet's stem discards most of so small an image: --model smallnet is more accurate"
}

// hasGraphModel reports whether the model is a graph from PyTorch, rather than a built-in one.
func (s Spec) hasGraphModel() bool { return IsExported(s.Model) || IsHubModel(s.Model) }
