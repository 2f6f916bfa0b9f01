package attack

import (
	"fmt"
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// QuantizeTo8Bit clips images to [0, 1] and rounds them to the 256 levels of an 8-bit image file.
func QuantizeTo8Bit(s *ops.Scope, x torch.Tensor) torch.Tensor {
	return s.Div(s.Round(s.Scale(s.Clamp(x, 0, 1), 255)), ops.From(s, []float32{255}, 1))
}

// Visualization shows an attacked image and its perturbation, each as H x W x 3 RGB bytes.
type Visualization struct {
	Adversarial []byte  // the attacked image
	Difference  []byte  // the perturbation, amplified to fill the value range; grey is zero
	Gain        float64 // amplification factor of Difference
	MaxDelta    float64 // l-infinity norm of the perturbation, for pixels in [0, 1]
}

// float32Tolerance is the largest pixel difference that is attributed to float32 rounding.
const float32Tolerance = 1e-6

// Visualize compares a clean image, H x W x 3 bytes, with the attacked one, C x H x W values in
// [0, 1] with one or three channels.
func Visualize(clean []byte, planes []float32) Visualization {
	vis := Visualization{Adversarial: make([]byte, len(clean)), Difference: make([]byte, len(clean))}
	pixels := len(clean) / 3
	delta := make([]float64, len(clean))
	for p := range pixels {
		for k := range 3 {
			v := float64(planes[(k*pixels+p)%len(planes)])
			vis.Adversarial[3*p+k] = byte(math.Round(255 * min(max(v, 0), 1)))
			delta[3*p+k] = v - float64(clean[3*p+k])/255
			vis.MaxDelta = max(vis.MaxDelta, math.Abs(delta[3*p+k]))
		}
	}
	if vis.MaxDelta < float32Tolerance {
		vis.MaxDelta = 0
		delta = make([]float64, len(clean))
	}
	vis.Gain = .5 / max(vis.MaxDelta, float32Tolerance)
	for i, v := range delta {
		vis.Difference[i] = byte(math.Round(255 * (.5 + vis.Gain*v)))
	}
	return vis
}

// String returns a caption with the amplification factor and the size of the perturbation.
func (vis Visualization) String() string {
	if vis.MaxDelta == 0 {
		return "no perturbation"
	}
	return fmt.Sprintf("x %.0f, at most %.2f/255", vis.Gain, 255*vis.MaxDelta)
}
