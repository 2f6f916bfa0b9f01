// Package explain computes attribution maps, which show how much each pixel contributes to a
// prediction. Each method has its own file. render.go draws the maps, and deletion.go,
// infidelity.go and sanity.go score them.
//
// It imports only ops, gotorch's tensor type and internal helpers, and accesses a network through
// the Network interface. Everything is computed in batches on the device. Random numbers are a
// function of a sample's key, never of its batch. Images are normalised network inputs, so 0 is the
// dataset's mean colour. A label is the class to explain.
//
// Start reading at Network, then Methods, then saliency.go.
package explain

import (
	"fmt"
	"slices"
	"strings"

	torch "github.com/wangkuiyi/gotorch"

	"mp/internal/badinput"
	"mp/ops"
)

// Legend: N samples, C channels, H height, W width, K classes, A heads, T tokens, B groups of tokens, M masks.

// ErrConfig is wrapped by errors that a retry cannot fix: an unknown method or layer, a network
// that a method does not support, or invalid settings.
var ErrConfig = badinput.New("invalid attribution options")

// Network is the classifier to explain. It is called only on its device's goroutine.
type Network interface {
	// Logits returns the evaluation-mode logits [N K] for images x [N 3 H W], in x's dtype. They
	// are differentiable if x requires a gradient. The probe may be nil. The result belongs to s,
	// and errors fail s.
	Logits(s *ops.Scope, x torch.Tensor, p *Probe) torch.Tensor
	// Layers returns the names of the layers that a Probe can hook, in forward order.
	Layers() []string
	// Traits reports which layer types the network has.
	Traits() Traits
}

// Traits are the properties of a network that some methods require.
type Traits struct {
	ReLU      bool // it has ReLUs, and a Probe can replace all of them
	Attention bool // it has attention layers between the tokens of a square grid
	// MapSizes has the longer side of each layer's output at the current input size. It may be nil.
	MapSizes map[string]int64
	// DefaultLayer is the layer for Grad-CAM; "" means the last.
	DefaultLayer string
}

// Probe is a set of hooks that observe or modify a forward pass; it is unrelated to a linear probe.
// Any hook may be nil. A hook's scope is closed before the pass ends, so tensors that the hook
// retains must be created in another scope.
type Probe struct {
	// Layer receives the output y [N C H W] of each layer in Network.Layers. It returns the input
	// of the following layers: y, or a tensor of the same shape that they may overwrite.
	Layer func(s *ops.Scope, name string, y torch.Tensor) torch.Tensor
	// ReLU replaces every ReLU. It may overwrite x.
	ReLU func(s *ops.Scope, x torch.Tensor) torch.Tensor
	// Attention receives each attention layer's weights, softmax(q kT / sqrt(D)) [B A T T]. B is N
	// times the number of windows. Windows, and the tokens in each, are in row-major order.
	Attention func(s *ops.Scope, name string, weights torch.Tensor)
}

// Batch is a batch of images to explain.
type Batch struct {
	Images torch.Tensor // [N 3 H W], normalised; owned by the caller
	Labels []int64      // N: the class to explain, usually the prediction
	Keys   []uint64     // N: from Key; they determine each sample's random numbers
}

// Method is an attribution method.
type Method interface {
	// Attribute returns the contribution to the label's logit of each input value, [N 3 H W], or of
	// each position, [N 1 h w], possibly at a lower resolution. The result belongs to s, and errors
	// fail s.
	Attribute(s *ops.Scope, n Network, b Batch) torch.Tensor
	// Check returns an error that wraps ErrConfig if the method does not support n.
	Check(n Network) error
}

// Entry describes one method.
type Entry struct {
	Name    string
	Summary string // one line for the help text
	Coarse  bool   // highlights regions rather than single pixels
	New     func(c Config) Method
}

// Methods returns all methods. The first is that of the MiniPlaces reference implementation.
func Methods() []Entry {
	return []Entry{
		{"saliency", "gradient of the loss, largest of the three channels (Simonyan et al., 2013)",
			false, func(Config) Method { return Saliency{} }},
		{"inputxgradient", "gradient of the logit times the image (Shrikumar et al., 2016)",
			false, func(Config) Method { return InputXGradient{} }},
		{"smoothgrad", "mean gradient of noisy copies of the image (Smilkov et al., 2017)",
			false, func(c Config) Method { return SmoothGrad{Samples: c.Samples, Noise: c.Noise} }},
		{"integratedgradients", "gradient integrated from the mean colour to the image (Sundararajan et al., 2017)",
			false, func(c Config) Method { return IntegratedGradients{Steps: c.Steps} }},
		{"gradcam", "feature maps weighted by their gradients (Selvaraju et al., 2016)",
			true, func(c Config) Method { return GradCAM{Layer: c.Layer} }},
		{"guidedbackprop", "gradient without the negative values at each ReLU (Springenberg et al., 2014)",
			false, func(Config) Method { return GuidedBackprop{} }},
		{"occlusion", "decrease of the logit when a patch is hidden (Zeiler & Fergus, 2013)",
			true, func(c Config) Method { return Occlusion{Window: c.Window, Stride: c.Stride} }},
		{"rise", "mean of random masks, weighted by the network's score of the masked image (Petsiuk et al., 2018)",
			true, func(c Config) Method { return RISE{Masks: c.Masks, Grid: c.Grid, Keep: c.Keep} }},
		{"rollout", "attention combined over all layers; the same for every class (Abnar & Zuidema, 2020)",
			true, func(Config) Method { return Rollout{} }},
	}
}

// Config holds the settings of all methods.
type Config struct {
	Layer   string  // Grad-CAM: target layer; "" selects one, see GradCAM.TargetLayer
	Samples int     // SmoothGrad: noisy copies of an image, at least 1
	Noise   float64 // SmoothGrad: standard deviation of the noise, as a fraction of the image's value range; positive
	Steps   int     // integrated gradients: quadrature points, at least 1
	Window  int64   // occlusion: size of the square window in pixels, at least 1
	Stride  int64   // occlusion: stride of the window in pixels, 1 to Window
	Masks   int     // RISE: masks per image, at least 1
	Grid    int64   // RISE: a mask has Grid x Grid cells; at least 1
	Keep    float64 // RISE: probability that a cell stays visible, between 0 and 1
}

// DefaultConfig returns the papers' settings, except for 1,000 RISE masks instead of 4,000.
func DefaultConfig() Config {
	return Config{Samples: 25, Noise: .15, Steps: 50, Window: 16, Stride: 8, Masks: 1000, Grid: 7, Keep: .5}
}

// Validate returns an error for the first invalid setting.
func (c Config) Validate() error {
	for _, r := range []struct {
		bad  bool
		text string
	}{
		{c.Samples < 1, fmt.Sprintf("%d noisy copies: choose at least 1", c.Samples)},
		{!(c.Noise > 0) || c.Noise > 10,
			fmt.Sprintf("noise of %g: choose more than 0 and at most 10 times the image's range, such as 0.15", c.Noise)},
		{c.Steps < 1 || c.Steps > 10000, fmt.Sprintf("%d steps of integrated gradients: choose 1 to 10,000", c.Steps)},
		{c.Window < 1, fmt.Sprintf("a window of %d pixels: choose at least 1", c.Window)},
		{c.Stride < 1 || c.Stride > c.Window,
			fmt.Sprintf("a stride of %d pixels with a window of %d: choose 1 to %[2]d, so that every pixel is hidden once",
				c.Stride, c.Window)},
		{c.Masks < 1, fmt.Sprintf("%d masks: choose at least 1", c.Masks)},
		{c.Grid < 1, fmt.Sprintf("a grid of %d cells: choose at least 1", c.Grid)},
		{!(c.Keep > 0 && c.Keep < 1), fmt.Sprintf("a probability of %g that a cell stays visible: choose one between 0 and 1", c.Keep)},
	} {
		if r.bad {
			return fmt.Errorf("%w: %s", ErrConfig, r.text)
		}
	}
	return nil
}

// Find returns the named methods in order, without duplicates. "all" selects every method that
// supports the network.
func Find(names []string, n Network, c Config) ([]Entry, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}

	table := Methods()
	var all []string
	for _, e := range table {
		all = append(all, e.Name)
	}
	var found []Entry
	add := func(e Entry) {
		if !slices.ContainsFunc(found, func(f Entry) bool { return f.Name == e.Name }) {
			found = append(found, e)
		}
	}

	for _, name := range names {
		if name == "all" {
			for _, e := range table {
				if e.New(c).Check(n) == nil {
					add(e)
				}
			}
			continue
		}
		i := slices.Index(all, name)
		if i < 0 {
			return nil, fmt.Errorf("%w: unknown method %q: choose from %s, or all", ErrConfig, name, strings.Join(all, ", "))
		}
		if err := table[i].New(c).Check(n); err != nil {
			return nil, err
		}
		add(table[i])
	}

	if len(found) == 0 {
		return nil, fmt.Errorf("%w: no method: choose from %s, or all", ErrConfig, strings.Join(all, ", "))
	}
	return found, nil
}
