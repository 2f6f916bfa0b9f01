package model

import (
	"fmt"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Legend: N samples, H height and W width in patches, D features (192), A heads (4), B sequences of
// T tokens, P window size (4), K classes.

// The course's hyperparameters. LayerNorm's epsilon is PyTorch's default of 1e-5, since the course
// uses nn.LayerNorm(dim), as ViTDet does by default.
const (
	vitImage    = 128
	vitPatch    = 16
	vitGrid     = vitImage / vitPatch
	vitWidth    = 192
	vitDepth    = 4
	vitHeads    = 4
	vitMLP      = 4 // hidden width of the MLP, as a multiple of vitWidth
	vitWindow   = 4
	vitDropPath = 0.1
	vitStd      = 0.02 // standard deviation of the initial weights
)

// simpleViT is the course's vision transformer, a small ViTDet backbone (Li et al., 2022). It has
// window attention in blocks 0 and 2, global attention in blocks 1 and 3, a mean over tokens and a
// linear head.
//
// No norm follows the last block, which gives 1,958,692 parameters with 100 classes (1,959,076 with
// one). The course specifies neither that norm nor the exact count.
type simpleViT struct {
	patch  *conv
	pos    *ops.Param // [1 H W D]
	blocks sequence
	head   *linear
}

// SimpleViT builds the course's vision transformer.
func (Architectures) SimpleViT(b *builder) layer {
	n := &simpleViT{
		patch: b.conv("patch_embed.proj", conv2d{In: 3, Out: vitWidth, Kernel: vitPatch, Stride: vitPatch}),
		pos:   b.undecayedParam("pos_embed", truncNormal(vitStd), 1, vitGrid, vitGrid, vitWidth),
	}
	for i := range vitDepth {
		window := int64(0)
		if i%2 == 0 {
			window = vitWindow
		}
		n.blocks = append(n.blocks, newVitBlock(b, i, window))
	}
	n.head = b.markHead(vitLinear(b, "head", vitWidth, int64(b.options.Classes)))
	return n
}

// forward maps images [N 3 128 128] to logits [N K].
func (n *simpleViT) forward(s *ops.Scope, x torch.Tensor, m Mode) torch.Tensor {
	if shape := x.Shape(); shape[2] != vitImage || shape[3] != vitImage {
		s.Fail(fmt.Errorf("simplevit: images of shape %v, but its position embeddings are for [N 3 %d %d]", shape, vitImage, vitImage))
		return torch.Tensor{}
	}
	x = s.Run(func(c *ops.Scope) torch.Tensor {
		x := c.Permute(n.patch.forward(c, x, m), 0, 2, 3, 1)          // [N H W D]
		return c.Contiguous(c.Add(x, c.To(tensor(n.pos), x.Dtype()))) // one copy here instead of one in every norm
	})
	x = n.blocks.forward(s, x, m)
	x = s.Mean(x, 1, 2) // [N D]
	return n.head.forward(s, x, m)
}

// vitBlock is a pre-norm transformer block: x + attention(norm(x)), then x + MLP(norm(x)). In
// training, each branch is dropped per sample with probability drop (stochastic depth).
type vitBlock struct {
	name         string
	index        int
	drop         float64
	window       int64 // window size; 0 means global attention
	norm1, norm2 *layerNorm
	attn         *attention
	fc1, fc2     *linear
}

func newVitBlock(b *builder, i int, window int64) *vitBlock {
	name := fmt.Sprintf("blocks.%d", i)
	b.featureLayers = append(b.featureLayers, name)
	return &vitBlock{
		name:   name,
		index:  i,
		drop:   vitDropPath * float64(i) / (vitDepth - 1),
		window: window,
		norm1:  b.layerNorm(name+".norm1", vitWidth),
		attn:   newAttention(b, name+".attn"),
		norm2:  b.layerNorm(name+".norm2", vitWidth),
		fc1:    vitLinear(b, name+".mlp.fc1", vitWidth, vitMLP*vitWidth),
		fc2:    vitLinear(b, name+".mlp.fc2", vitMLP*vitWidth, vitWidth),
	}
}

// forward maps x [N H W D] to the same shape; the last block may return the mean [N 1 1 D].
func (v *vitBlock) forward(s *ops.Scope, x torch.Tensor, m Mode) torch.Tensor {
	return s.Run(func(c *ops.Scope) torch.Tensor {
		attend := func(t torch.Tensor) torch.Tensor { return v.attn.forward(c, t, m) }
		y := attendInWindows(c, v.norm1.forward(c, x, m), v.window, attend)
		y, x := v.norm2.addAndNorm(c, x, v.dropPath(c, y, m, 0)) // x is now the residual sum, and y its norm
		c.FreeExcept(x, y)
		y = v.fc1.apply(c, y, true) // with GELU: [N H W 4D]
		needsAllTokens := m.isProbed() || v.fc2.summary.enabled
		if v.index == vitDepth-1 && v.fc2.transformerOps.Fused && !needsAllTokens {
			// Everything from here to the mean over tokens is linear. Taking the mean first saves a
			// thirteenth of the network's multiplications.
			mean := func(t torch.Tensor) torch.Tensor { return c.Call("mean.dim", t, []int64{1, 2}, true) }
			x = mean(x)
			y = mean(y)
		}
		y = v.fc2.forward(c, y, m)
		return m.hookTokenOutput(c, v.name, c.Add(x, v.dropPath(c, y, m, 1)))
	})
}

// dropPath applies stochastic depth in training to y, the output of branch 0 (attention) or 1
// (MLP).
func (v *vitBlock) dropPath(s *ops.Scope, y torch.Tensor, m Mode, branch int) torch.Tensor {
	if !m.Train || v.drop == 0 {
		return y
	}
	return s.DropPath(y, ops.Mask{P: v.drop, Keys: m.Keys, Layer: uint64(2*v.index + branch)})
}

// attendInWindows applies attend, which maps [B T D] to [B T D], to each window of size x size tokens of x
// [N H W D], or to all tokens if size is 0. x is zero-padded at the bottom and right to a multiple
// of size. The padding is not masked.
func attendInWindows(s *ops.Scope, x torch.Tensor, size int64, attend func(torch.Tensor) torch.Tensor) torch.Tensor {
	if s.Err() != nil {
		return torch.Tensor{}
	}
	shape := x.Shape()
	n := shape[0]
	h := shape[1]
	w := shape[2]
	d := shape[3]
	if size == 0 {
		return s.Reshape(attend(s.Reshape(x, n, h*w, d)), n, h, w, d)
	}
	rows := (h + size - 1) / size
	columns := (w + size - 1) / size
	if rows*size != h || columns*size != w {
		x = s.Pad(x, 0, 0, 0, columns*size-w, 0, rows*size-h)
	}
	x = s.Permute(s.Reshape(x, n, rows, size, columns, size, d), 0, 1, 3, 2, 4, 5)
	x = attend(s.Reshape(x, n*rows*columns, size*size, d))
	x = s.Permute(s.Reshape(x, n, rows, columns, size, size, d), 0, 1, 3, 2, 4, 5)
	x = s.Reshape(x, n, rows*size, columns*size, d)
	if rows*size != h || columns*size != w {
		x = s.Narrow(s.Narrow(x, 1, 0, h), 2, 0, w)
	}
	return x
}

// attention is multi-head self-attention (Vaswani et al., 2017).
type attention struct {
	name      string
	qkv, proj *linear
	summary   *summaryRecorder
}

func newAttention(b *builder, name string) *attention {
	return &attention{
		name:    name,
		qkv:     vitLinear(b, name+".qkv", vitWidth, 3*vitWidth),
		proj:    vitLinear(b, name+".proj", vitWidth, vitWidth),
		summary: b.summary,
	}
}

// forward maps tokens x [B T D] to [B T D].
func (a *attention) forward(s *ops.Scope, x torch.Tensor, m Mode) torch.Tensor {
	if s.Err() != nil {
		return torch.Tensor{}
	}
	shape := x.Shape()
	n, t, d := shape[0], shape[1], shape[2]
	qkv := s.Reshape(a.qkv.forward(s, x, m), n, t, 3, vitHeads, d/vitHeads)
	qkv = s.Permute(qkv, 2, 0, 3, 1, 4) // [3 B A T D/A]
	m.hookAttention(s, a.name, qkv)
	y := a.qkv.transformerOps.Attention(s, qkv) // [B A T D/A]
	y = s.Reshape(s.Permute(y, 0, 2, 1, 3), n, t, d)
	a.summary.addRow(a.name, "attention", y, func([]int64) int64 { return 2 * n * t * t * d })
	return a.proj.forward(s, y, m)
}

// vitLinear declares a linear layer with the course's initialisation.
func vitLinear(b *builder, name string, in, out int64) *linear {
	l := b.linearWithInit(name, [2]int64{in, out}, truncNormal(vitStd), constant(0))
	l.transformerOps = b.transformerOps()
	return l
}
