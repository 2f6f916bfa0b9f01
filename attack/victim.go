package attack

import (
	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Net is a Victim, a classifier under attack that maps images in [0, 1] to logits. It normalises the
// images and passes them to a network.
type Net struct {
	// Forward returns logits [N K] of normalised images z [N C H W] of dtype DType.
	Forward func(s *ops.Scope, z torch.Tensor) torch.Tensor
	// Mean and Std normalise each channel of images in [0, 1]: z = (x - Mean) / Std. An empty Std
	// disables normalisation.
	Mean, Std []float64
	// DType is the network's compute dtype; 0 means that of the images. Only the normalised input of
	// the network is converted to it. The attack's images in [0, 1] keep their precision, because one
	// bfloat16 ulp is as large as an eps of 1/255.
	DType ops.DType
	// Scaling is the loss scaling of the input gradient in float16.
	Scaling ops.Scaling
	// Resize maps the attacked images to those of the network, both in [0, 1]. It may be nil.
	Resize func(s *ops.Scope, x torch.Tensor) torch.Tensor
}

// Logits implements Victim.
func (n *Net) Logits(s *ops.Scope, x torch.Tensor) torch.Tensor {
	if n.Resize != nil {
		x = n.Resize(s, x)
	}
	return n.forwardNormalized(s, n.Normalize(s, x))
}

// forwardNormalized returns the logits of normalised images of any float dtype.
func (n *Net) forwardNormalized(s *ops.Scope, z torch.Tensor) torch.Tensor {
	if n.DType == ops.Float16 {
		// InFloat16 runs the forward pass in float16, with loss scaling in its backward pass.
		return s.InFloat16(z, n.Scaling, n.Forward)
	}
	if n.DType != 0 {
		z = s.To(z, n.DType)
	}
	return n.Forward(s, z)
}

// Normalize returns (x - Mean) / Std of images x [N C H W] in [0, 1].
func (n *Net) Normalize(s *ops.Scope, x torch.Tensor) torch.Tensor {
	if len(n.Std) == 0 || s.Err() != nil || !ops.Defined(x) {
		return x
	}
	mean := n.perChannelTensor(s, n.Mean, x.Dtype())
	std := n.perChannelTensor(s, n.Std, x.Dtype())
	isRGBOnCPU := len(n.Std) == 3 && s.Device().IsCPU()
	if info, err := ops.Describe(x); err == nil && info.ChannelsLast && isRGBOnCPU {
		// Whole rows, because libtorch does not vectorize a loop over three channels.
		row := []int64{1, -1, 1, info.Shape[3]}
		mean = s.ChannelsLast(s.Call("expand", mean, row))
		std = s.ChannelsLast(s.Call("expand", std, row))
	}
	return s.Div(s.Sub(x, mean), std)
}

// Denormalize is the inverse of Normalize: it maps normalised images, such as a loader's, to [0, 1].
// The result is float64 if z is, and otherwise float32.
func (n *Net) Denormalize(s *ops.Scope, z torch.Tensor) torch.Tensor {
	z = atLeastFloat32(s, z)
	if len(n.Std) == 0 || s.Err() != nil || !ops.Defined(z) {
		return z
	}
	mean := n.perChannelTensor(s, n.Mean, z.Dtype())
	std := n.perChannelTensor(s, n.Std, z.Dtype())
	return s.Add(s.Mul(z, std), mean)
}

// perChannelTensor converts one value per channel to a tensor [1 C 1 1].
func (n *Net) perChannelTensor(s *ops.Scope, v []float64, d ops.DType) torch.Tensor {
	return s.To(ops.Constant(s, v, 1, int64(len(v)), 1, 1), d)
}

// atLeastFloat32 converts x to float32 unless it is float64.
func atLeastFloat32(s *ops.Scope, x torch.Tensor) torch.Tensor {
	if s.Err() == nil && ops.Defined(x) && x.Dtype() != ops.Float64 {
		return s.To(x, ops.Float32)
	}
	return x
}
