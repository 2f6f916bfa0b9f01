package attack

import (
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// This file implements transfer attacks, which use one network's gradients to fool others. They never stop early.

// newMIFGSM returns MI-FGSM, which adds momentum (Dong et al., "Boosting Adversarial Attacks with
// Momentum", 2018).
func newMIFGSM(o Options) Attack {
	a := ascentFromOptions(o)
	a.momentum = true
	a.earlyStop = false
	return a
}

// newDIFGSM returns DI-FGSM, which randomly shrinks and shifts the victim's input (Xie et al.,
// "Improving Transferability of Adversarial Examples with Input Diversity", 2019). Its momentum is
// o.Decay.
func newDIFGSM(o Options) Attack {
	a := ascentFromOptions(o)
	a.momentum = true
	a.earlyStop = false
	a.diversity = &inputDiversity{probability: .5, minScale: .9}
	return a
}

// newTIFGSM returns TI-FGSM, which blurs the gradient to approximate an average over translations
// (Dong et al., "Evading Defenses to Transferable Adversarial Examples by Translation-Invariant
// Attacks", 2019). It also transforms the input as DI-FGSM does.
func newTIFGSM(o Options) Attack {
	a := ascentFromOptions(o)
	a.momentum = true
	a.earlyStop = false
	a.diversity = &inputDiversity{probability: .5, minScale: .9}
	a.blurKernel = gaussianKernel(15, 3)
	return a
}

// inputDiversity randomly resizes and pads the victim's images.
type inputDiversity struct {
	probability float64 // of transforming an image
	minScale    float64 // smallest size, as a fraction of the original
}

// wrap returns a victim that transforms its input before calling v. Each image's transform is
// derived from its key. Images keep their size and are padded with black.
func (d *inputDiversity) wrap(v Victim, keys []uint64) Victim {
	return victimFunc(func(s *ops.Scope, x torch.Tensor) torch.Tensor {
		var horizontal, vertical []ops.AxisMap
		for _, key := range keys {
			rng := generator{key: key}
			size := 1.0
			dx := 0.0
			dy := 0.0
			if rng.float() < d.probability {
				size = d.minScale + (1-d.minScale)*rng.float()
				dx = (1 - size) * (2*rng.float() - 1)
				dy = (1 - size) * (2*rng.float() - 1)
			}
			horizontal = append(horizontal, ops.AxisMap{Scale: 1 / size, Shift: -dx / size})
			vertical = append(vertical, ops.AxisMap{Scale: 1 / size, Shift: -dy / size})
		}
		return v.Logits(s, s.Affine(x, horizontal, vertical))
	})
}

// dtypeOf returns the dtype of x, or float32 if x is undefined because its scope has failed.
func dtypeOf(x torch.Tensor) ops.DType {
	if !ops.Defined(x) {
		return ops.Float32
	}
	return x.Dtype()
}

// victimFunc adapts a function to the Victim interface.
type victimFunc func(s *ops.Scope, x torch.Tensor) torch.Tensor

func (f victimFunc) Logits(s *ops.Scope, x torch.Tensor) torch.Tensor { return f(s, x) }

// kernel is a square convolution kernel that is applied to each channel separately.
type kernel struct {
	size    int64
	weights []float64
}

// gaussianKernel returns a normalised size x size Gaussian kernel that extends the given number of
// standard deviations from its centre.
func gaussianKernel(size int64, deviations float64) *kernel {
	line := make([]float64, size)
	sum := 0.0
	for i := range line {
		z := deviations * (2*float64(i)/float64(size-1) - 1)
		line[i] = math.Exp(-z * z / 2)
		sum += line[i]
	}
	k := &kernel{size: size}
	for _, a := range line {
		for _, b := range line {
			k.weights = append(k.weights, a*b/sum/sum)
		}
	}
	return k
}

// blur convolves each channel of grad [N C H W] with the kernel, keeping its size.
func (k *kernel) blur(s *ops.Scope, grad torch.Tensor) torch.Tensor {
	if s.Err() != nil || !ops.Defined(grad) {
		return grad
	}
	channels := grad.Shape()[1]
	var weights []float64
	for range channels {
		weights = append(weights, k.weights...)
	}
	w := s.To(ops.Constant(s, weights, channels, 1, k.size, k.size), grad.Dtype())
	return s.Conv2d(grad, w, torch.Tensor{}, ops.ConvGeometry{Padding: k.size / 2, Groups: channels})
}
