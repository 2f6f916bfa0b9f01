package attack

import (
	"context"
	"fmt"
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// UniversalPerturbation is one perturbation for all images. It is either additive and small
// (Moosavi-Dezfooli et al., "Universal adversarial perturbations", 2017), or a patch that is pasted
// at a random position in each image (Brown et al., "Adversarial Patch", 2017). As an Attack it is
// applied without further optimization.
type UniversalPerturbation struct {
	Patch  bool
	Size   int       // width and height in pixels; equal to the image size unless Patch is set
	Values []float32 // [C Size Size]: the additive perturbation, or the patch's pixels
}

// Kinds of UniversalPerturbation.
const (
	Universal = "universal"
	Patch     = "patch"
)

// Name returns the kind: Universal or Patch.
func (p UniversalPerturbation) Name() string {
	if p.Patch {
		return Patch
	}
	return Universal
}

// Perturb implements Attack.
func (p UniversalPerturbation) Perturb(ctx context.Context, s *ops.Scope, v Victim, b Batch) (Result, error) {
	goal := Untargeted
	if b.Targets != nil {
		goal = Targeted
	}
	return runOnBatch(ctx, s, v, b, goal, func(s *ops.Scope, bs *batchState) torch.Tensor {
		return p.apply(s, bs.x, p.tensor(s, dtypeOf(bs.x)), bs.keys)
	})
}

// Channels returns the number of channels of the perturbation.
func (p UniversalPerturbation) Channels() int { return len(p.Values) / (p.Size * p.Size) }

// tensor returns the values as [1 C Size Size].
func (p UniversalPerturbation) tensor(s *ops.Scope, d ops.DType) torch.Tensor {
	return s.To(ops.From(s, p.Values, 1, int64(p.Channels()), int64(p.Size), int64(p.Size)), d)
}

// apply applies the perturbation [1 C Size Size] to images x [N C H W]. keys determine the
// positions of a patch.
func (p UniversalPerturbation) apply(s *ops.Scope, x, perturbation torch.Tensor, keys []uint64) torch.Tensor {
	if s.Err() != nil {
		return torch.Tensor{}
	}
	shape := x.Shape()
	h, w := int(shape[2]), int(shape[3])
	size := p.Size
	if int(shape[1]) != p.Channels() {
		s.Fail(fmt.Errorf("attack: a %d-channel perturbation for %d-channel images: learn one on these images: %w",
			p.Channels(), shape[1], ErrConfig))
		return torch.Tensor{}
	}

	if !p.Patch {
		if h != size || w != size {
			s.Fail(fmt.Errorf("attack: a perturbation of %d x %d pixels for images of %d x %d: %w", size, size, w, h, ErrConfig))
			return torch.Tensor{}
		}
		return s.Clamp(s.Add(x, perturbation), 0, 1)
	}

	if h < size || w < size {
		s.Fail(fmt.Errorf("attack: a patch of %d x %d pixels for images of %d x %d: %w", size, size, w, h, ErrConfig))
		return torch.Tensor{}
	}
	ones := s.Offset(s.Scale(perturbation, 0), 1)
	var patches, masks []torch.Tensor
	for _, key := range deriveKeys(keys, streamPatchPosition, 0, 0) {
		rng := generator{key: key}
		top := int64(rng.intn(h - size + 1))
		left := int64(rng.intn(w - size + 1))
		widths := []int64{left, int64(w-size) - left, top, int64(h-size) - top}
		patches = append(patches, s.Pad(perturbation, widths...))
		masks = append(masks, s.Pad(ones, widths...))
	}
	mask := s.Concat(0, masks...)
	return s.Add(s.Mul(x, s.Offset(s.Scale(mask, -1), 1)), s.Concat(0, patches...))
}

// TrainConfig configures the training of a UniversalPerturbation, which takes one signed gradient
// step per batch.
type TrainConfig struct {
	Eps      float64 // l-infinity bound; a patch is only clipped to [0, 1]
	StepSize float64
	Target   int64 // target class, or -1 for an untargeted attack
}

// lossClip caps the loss of each image, so that a few badly misclassified images do not dominate
// the gradient (Shafahi et al., "Universal Adversarial Training", 2020).
const lossClip = 9

// TrainStep returns the perturbation after one training step on a batch.
func (p UniversalPerturbation) TrainStep(s *ops.Scope, v Victim, b Batch, cfg TrainConfig) (UniversalPerturbation, error) {
	d := s.Child()
	defer d.Close()
	x := atLeastFloat32(d, b.X)
	current := p.tensor(d, dtypeOf(x))
	leaf := d.Leaf(current)
	perturbed := p.apply(d, x, leaf, b.Keys)
	input := d.Leaf(perturbed) // one image's NaN must not reach the sum over the batch
	logits := v.Logits(d, input)
	labels := b.Labels
	targeted := cfg.Target >= 0
	if targeted {
		labels = make([]int64, len(b.Labels))
		for i := range labels {
			labels[i] = cfg.Target
		}
	}
	loss := crossEntropy(labels, targeted)(d, logits)
	if !targeted {
		loss = d.Clamp(loss, math.Inf(-1), lossClip)
	}
	grad := d.Pullback(perturbed, d.Call("nan_to_num", d.Grad(d.Sum(loss), input)[0]), leaf)[0]
	next := d.Add(current, d.Scale(d.Sign(grad), cfg.StepSize))
	if p.Patch {
		next = d.Clamp(next, 0, 1)
	} else {
		next = d.Clamp(next, -cfg.Eps, cfg.Eps)
	}
	p.Values = ops.Values[float32](d, next)
	return p, d.Err()
}

// NewUniversalPerturbation returns the initial value for training: a zero perturbation, or a grey
// patch that covers areaFraction of an image.
func NewUniversalPerturbation(kind string, channels, imageSize int, areaFraction float64) (UniversalPerturbation, error) {
	p := UniversalPerturbation{Patch: kind == Patch, Size: imageSize}
	if p.Patch {
		p.Size = max(int(math.Round(math.Sqrt(areaFraction)*float64(imageSize))), 1)
	}
	validArea := areaFraction > 0 && areaFraction < 1
	knownKind := kind == Patch || kind == Universal
	if !validArea || !knownKind {
		return p, fmt.Errorf("%w: shared perturbation %q with area fraction %g: choose %s or %s, and a fraction between 0 and 1",
			ErrConfig, kind, areaFraction, Universal, Patch)
	}
	p.Values = make([]float32, channels*p.Size*p.Size)
	for i := range p.Values {
		if p.Patch {
			p.Values[i] = .5
		}
	}
	return p, nil
}
