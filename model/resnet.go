package model

import (
	"fmt"

	torch "github.com/wangkuiyi/gotorch"

	"mp/internal/arch"
	"mp/ops"
)

// Legend: N samples, C channels, H height, W width, K classes.

// resNet is a residual network: a stem, blocks, global average pooling and a linear head.
type resNet struct {
	stem   sequence
	blocks sequence
	fc     *linear
}

// forward maps images [N 3 H W] of any size to logits [N K].
func (n *resNet) forward(s *ops.Scope, x torch.Tensor, m Mode) torch.Tensor {
	x = n.stem.forward(s, x, m)
	x = n.blocks.forward(s, x, m)
	return n.fc.forward(s, s.GlobalAvgPool(x), m)
}

// ResNet18 is torchvision's ResNet-18.
func (Architectures) ResNet18(b *builder) layer {
	return b.buildResNet(arch.Net{Family: arch.ResNet, Depth: 18})
}

// buildResNet builds a ResNet (He et al., 2015), or delegates to buildPreActResNet. Depths 18 and 50 have
// torchvision's layout, names and initialisation. Depths 6n+2 are the paper's CIFAR networks with
// projection shortcuts, as in locuslab/smoothing. cifar-resnet18 is ResNet-18 without downsampling
// in the stem, as in YisenWang/MART.
func (b *builder) buildResNet(a arch.Net) layer {
	b.silu = a.SiLU
	// largeTiles allows 4 x 4 Winograd tiles in more layers. They round differently, so ResNet-18 does without.
	b.largeTiles = a != arch.Net{Family: arch.ResNet, Depth: 18}

	widths := []int64{64, 128, 256, 512}
	counts := []int64{2, 2, 2, 2}
	style := blockStyle{resConv, ".downsample", a.Depth == 50}
	head := "fc"
	switch n := (a.Depth - 2) / 6; {
	case a.Family == arch.CIFARResNet:
		style.conv = plainConv
		style.skip = ".shortcut"
		head = "linear"
	case a.Family != arch.ResNet:
		return b.buildPreActResNet(a)
	case style.bottleneck:
		widths = []int64{256, 512, 1024, 2048}
		counts = []int64{3, 4, 6, 3}
	case a.Depth != 18:
		widths = []int64{16, 32, 64}
		counts = []int64{n, n, n}
	}

	n := &resNet{}
	in := min(widths[0], 64)
	if a.Family == arch.ResNet && len(widths) == 4 {
		n.stem = sequence{
			resConv(b, "conv1", conv2d{In: 3, Out: in, Kernel: 7, Stride: 2, Padding: 3}),
			b.normAct("bn1", in),
			b.maxPool("maxpool", [3]int64{3, 2, 1}),
		}
	} else {
		n.stem = sequence{style.conv(b, "conv1", conv2d{In: 3, Out: in, Kernel: 3, Padding: 1}), b.normAct("bn1", in)}
	}

	for i, out := range widths {
		stride := int64(min(i+1, 2))
		for j := range counts[i] {
			n.blocks = append(n.blocks, style.block(b, fmt.Sprintf("layer%d.%d", i+1, j), conv2d{In: in, Out: out, Stride: stride}))
			in = out
			stride = 1
		}
	}
	n.fc = b.markHead(b.linear(head, in, int64(b.options.Classes)))
	return n
}

// basicBlock computes relu(x + norm(branch(x))). If the shape changes, skip projects x.
type basicBlock struct {
	branch     sequence
	norm       *batchNorm
	skip       sequence
	activation relu
}

// blockStyle holds the options that all blocks of a network share.
type blockStyle struct {
	conv       func(b *builder, name string, c conv2d) *conv
	skip       string // the shortcut's name
	bottleneck bool
}

// block declares a basic or bottleneck block with the channels and stride of c.
func (t blockStyle) block(b *builder, name string, c conv2d) *basicBlock {
	convs := []conv2d{
		{In: c.In, Out: c.Out, Kernel: 3, Stride: c.Stride, Padding: 1},
		{In: c.Out, Out: c.Out, Kernel: 3, Padding: 1},
	}
	if t.bottleneck {
		mid := c.Out / 4
		convs = []conv2d{
			{In: c.In, Out: mid, Kernel: 1},
			{In: mid, Out: mid, Kernel: 3, Stride: c.Stride, Padding: 1},
			{In: mid, Out: c.Out, Kernel: 1},
		}
	}

	block := &basicBlock{}
	for i, c := range convs {
		if i > 0 {
			block.branch = append(block.branch, b.normAct(fmt.Sprintf("%s.bn%d", name, i), c.In))
		}
		block.branch = append(block.branch, t.conv(b, fmt.Sprintf("%s.conv%d", name, i+1), c))
	}
	block.norm = b.batchNorm(fmt.Sprintf("%s.bn%d", name, len(convs)), c.Out, 1)
	if c.In != c.Out || c.Stride != 1 {
		block.skip = sequence{
			t.conv(b, name+t.skip+".0", conv2d{In: c.In, Out: c.Out, Kernel: 1, Stride: c.Stride}),
			b.batchNorm(name+t.skip+".1", c.Out, 1),
		}
	}
	block.activation = b.relu(name)
	return block
}

// forward maps x [N C H W] to [N C' H' W'].
func (r *basicBlock) forward(s *ops.Scope, x torch.Tensor, m Mode) torch.Tensor {
	return s.Run(func(c *ops.Scope) torch.Tensor {
		y := r.branch.forward(c, x, m)
		shortcut := m.fork(c, x)
		if r.skip != nil {
			shortcut = r.skip.forward(c, shortcut, m)
		}
		return r.norm.forwardFused(c, y, shortcut, r.activation, m) // activation(norm(y) + shortcut)
	})
}

// resConv declares a convolution without bias, with torchvision's ResNet initialisation.
func resConv(b *builder, name string, c conv2d) *conv {
	c.NoBias = true
	c.Init = kaimingNormal(c.Out * c.Kernel * c.Kernel)
	return b.conv(name, c)
}

// plainConv declares a convolution without bias, with PyTorch's default initialisation.
func plainConv(b *builder, name string, c conv2d) *conv {
	c.NoBias = true
	return b.conv(name, c)
}
