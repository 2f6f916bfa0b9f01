package job

import (
	"slices"
	"strings"

	"mp/data/input"
	"mp/internal/arch"
)

// Origin is where the design of a network is from. Reports compare networks by it.
type Origin string

// The origins.
const (
	OriginCourse    Origin = "course"    // a network of the course's exercise
	OriginPublished Origin = "published" // a known network, for which others offer weights
	OriginOwn       Origin = "own"       // our own design
)

// Model is what packages other than model need to know of a network: its recipes, its input, and how its files are
// recognised. Its layers are in package model under the same name.
type Model struct {
	Name        string
	Origin      Origin
	Transformer bool   // attends to patches and drops paths; it has no convolution that --conv own could compute
	ImageSize   int    // side in pixels of the only images that it takes; 0: any
	Tensor      string // a parameter that no other network has, by which a file is recognised that does not name its network

	// On AMD's processors with AVX2 and without AVX-512, whether bfloat16 is faster, and whether channels last is slower.
	FastBF16, SlowChannelsLast bool

	course        settings
	ownConvEpochs int // the course's epochs with --conv own; 0: as many as with the library's
	best          settings
	grows         bool // our recipe trains it on small images first
	fast          bool // the recipe fast is tuned for it, and beats best
	flipEpochs    int  // the recipe fast uses no random crops up to this length; 0: briefEpochs
}

// Fuses says whether the network may have layers that --layers fused is for.
func (m Model) Fuses() bool { return m.Transformer || Exported(m.Name) }

// settings is what a recipe says about one network.
type settings struct {
	epochs      int
	optimizer   string
	lr          float64
	momentum    float64
	weightDecay float64
	clipGrad    float64
	ema         float64
}

// Models is the table of networks. The course's settings are the command lines of the reference (its README; main.py's defaults).
func Models() []Model {
	return []Model{
		{
			Name: ModelSimpleNet, Origin: OriginCourse, Tensor: "features.14.weight", FastBF16: true,
			//               epochs  optimizer  lr  momentum  decay  clip  ema
			course:        settings{60, SGD, 0.1, 0.9, 1e-4, 0, 0},
			ownConvEpochs: 10,
			best:          settings{60, SGD, 0.05, 0.9, 1e-4, 1, 0.998},
		},
		{
			Name: ModelSimpleViT, Origin: OriginCourse, Tensor: "pos_embed", Transformer: true, ImageSize: input.MiniPlacesSize, SlowChannelsLast: true,
			course: settings{90, AdamW, 0.01, 0, 0.05, 1, 0},
			best:   settings{90, AdamW, 0.001, 0, 0.05, 1, 0.998},
		},
		{
			Name: ModelResNet18, Origin: OriginPublished, Tensor: "layer4.1.conv2.weight",
			course: settings{60, SGD, 0.1, 0.9, 1e-4, 0, 0},
			best:   settings{30, SGD, 0.025, 0.9, 1e-4, 0, 0.998},
		},
		{
			Name: ModelSceneNet, Origin: OriginOwn, Tensor: "stem.3.weight",
			course: settings{60, SGD, 0.1, 0.9, 1e-4, 0, 0},
			best:   settings{26, SGD, 0.1, 0.9, 5e-4, 0, 0.998},
			grows:  true, fast: true,
		},
		{
			Name: ModelSmallNet, Origin: OriginOwn, Tensor: "stage3.conv2.weight",
			course: settings{60, SGD, 0.1, 0.9, 1e-4, 0, 0},
			best:   settings{26, SGD, 0.1, 0.9, 5e-4, 0, 0.998},
			fast:   true, flipEpochs: 30,
		},
	}
}

// Exported says whether a network's name is that of a file which PyTorch exported.
func Exported(name string) bool { return strings.HasSuffix(name, ".safetensors") }

// FromHub reports whether a value of --model is a Hugging Face name or the path of a model's folder. Commands convert it to a file.
func FromHub(name string) bool { return strings.Contains(name, "/") && !Exported(name) }

// FindModel returns the network of that name, or the zero Model where there is none. A file's has the recipes of resnet18.
func FindModel(name string) Model {
	if _, ok := arch.Parse(name); ok {
		m := FindModel(ModelResNet18)
		if arch.ForCIFAR(name) {
			m = FindModel(ModelSmallNet)
		}
		return Model{Name: name, Origin: OriginPublished, course: m.course, best: m.best}
	}
	if Exported(name) || FromHub(name) {
		m := FindModel(ModelResNet18)
		return Model{Name: name, Origin: OriginOwn, course: m.course, best: m.best}
	}
	all := Models()
	if i := slices.IndexFunc(all, func(m Model) bool { return m.Name == name }); i >= 0 {
		return all[i]
	}
	return Model{}
}

// ModelNames lists the networks in the table's order.
func ModelNames() []string {
	var names []string
	for _, m := range Models() {
		names = append(names, m.Name)
	}
	return names
}

// ModelChoices is ModelNames with a common name of each family of package arch.
func ModelChoices() []string { return append(ModelNames(), arch.Examples()...) }

// BuiltIn reports whether name is a network that needs no file.
func BuiltIn(name string) bool {
	return FindModel(name).Name != "" && !Exported(name) && !FromHub(name)
}

// convolutional names the networks that --conv own is for, as "a, b or c".
func convolutional() string {
	var names []string
	for _, m := range Models() {
		if !m.Transformer {
			names = append(names, m.Name)
		}
	}
	last := len(names) - 1
	return strings.Join(names[:last], ", ") + " or " + names[last]
}

// SmallImageAdvice suggests smallnet for a new run of scenenet whose images are too small for it; else it is empty.
func (s Spec) SmallImageAdvice() string {
	if size := s.Input().Size; s.Model != ModelSceneNet || s.Init+s.Resume != "" || size == 0 || size > 40 || s.IsGiven("image-size") {
		return ""
	}
	return "tip: scenenet's stem discards most of so small an image: --model smallnet is more accurate"
}
