package model

import (
	"fmt"
	"math/bits"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Legend: N samples, H height, W width, K classes. Shapes in comments are those of 32 x 32 images.

// smallNet is for images of about 32 pixels: a fixed whitening layer at full resolution, then three
// stages of two convolutions. With 10 classes it has 1.97 million parameters and 147 million
// multiply-adds. DESIGN.md has the sources and the ablations.
type smallNet struct {
	layers sequence
	fc     *linear
}

// SmallNet builds the network for small images.
func (Architectures) SmallNet(b *builder) layer {
	in := int64(haarFilters)
	stem := b.conv("stem.conv", conv2d{In: 3, Out: in, Kernel: 3, Padding: 1, NoBias: true, Init: haarInit})
	b.params[len(b.params)-1].fixed = true                           // the stem's weight is never trained
	n := &smallNet{layers: sequence{stem, b.normAct("stem.bn", in)}} // [N 24 32 32]
	for i, out := range []int64{64, 256, 256} {                      // 16 x 16, 8, 4
		name := fmt.Sprintf("stage%d", i+1)
		n.layers = append(n.layers,
			identityConv(b, name+".conv1", in, out), b.maxPool(name+".pool", [3]int64{2, 2, 0}), b.normAct(name+".bn1", out),
			identityConv(b, name+".conv2", out, out), b.normAct(name+".bn2", out))
		in = out
	}
	n.fc = b.markHead(b.linearWithInit("fc", [2]int64{in, int64(b.options.Classes)}, truncNormal(.01), constant(0)))
	return n
}

// buildSmallNetSiLU builds SmallNet with SiLU in place of ReLU.
func buildSmallNetSiLU(b *builder) layer {
	b.silu = true
	return Architectures{}.SmallNet(b)
}

// forward maps images [N 3 H W] of any size to logits [N K].
func (n *smallNet) forward(s *ops.Scope, x torch.Tensor, m Mode) torch.Tensor {
	return n.fc.forward(s, s.GlobalAvgPool(n.layers.forward(s, x, m)), m)
}

// identityConv declares a 3x3 convolution whose first filters copy its input, as torch.nn.init.dirac_ does.
func identityConv(b *builder, name string, in, out int64) *conv {
	return b.conv(name, conv2d{In: in, Out: out, Kernel: 3, Padding: 1, NoBias: true, Init: func(r *randomStream, v []float32) {
		kaimingUniform(9*in)(r, v)
		clear(v[:9*in*in])
		for i := range in {
			v[9*(i*in+i)+4] = 1
		}
	}})
}

// haarFilters is 4 wavelets times 3 colours, each with both signs so that the ReLU loses no
// information.
const haarFilters = 24

// haarInit writes the 2x2 Haar wavelets of luminance and two opponent colours into 3x3 filters. They nearly decorrelate the patches of any
// photograph, so the batch norm that follows completes the whitening, and the initial weights need no data.
func haarInit(_ *randomStream, v []float32) {
	colors := [3][3]float32{{1, 1, 1}, {1, 0, -1}, {1, -2, 1}}
	for filter := range haarFilters {
		wavelet := filter % 4
		negated := filter / 12
		for c, weight := range colors[filter%12/4] {
			for tap := range 4 {
				sign := 1 - 2*((bits.OnesCount(uint(wavelet&tap))+negated)%2)
				v[9*(3*filter+c)+3*(1+tap/2)+1+tap%2] = weight * float32(sign)
			}
		}
	}
}
