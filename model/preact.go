package model

import (
	"fmt"

	torch "github.com/wangkuiyi/gotorch"

	"mp/internal/arch"
	"mp/ops"
)

// Legend: N samples, C channels, H height, W width.

// preActNames are the parameter names of a network family. block is a format string for the stage
// number, which starts at first, and the residual block's index in the stage.
type preActNames struct {
	stem, block                      string
	first                            int
	norm1, conv1, norm2, conv2, skip string
	norm, head                       string
}

// buildPreActResNet builds PreActResNet-18 (He et al., 2016) or a wide ResNet (Zagoruyko & Komodakis, 2016) without dropout. Names and
// initialisation are those of locuslab/robust_overfitting and, for DeepMind's variants, of wzekai99/DM-Improves-AT.
func (b *builder) buildPreActResNet(a arch.Net) layer {
	names := map[string]preActNames{
		arch.WRN:    {"conv1", "block%d.layer.%d", 1, ".bn1", ".conv1", ".bn2", ".conv2", ".convShortcut", "bn1", "fc"},
		arch.PreAct: {"conv1", "layer%d.%d", 1, ".bn1", ".conv1", ".bn2", ".conv2", ".shortcut.0", "bn", "linear"},
		arch.DMWRN: {"init_conv", "layer.%d.block.%d", 0, ".batchnorm_0", ".conv_0", ".batchnorm_1", ".conv_1",
			".shortcut", "batchnorm", "logits"},
		arch.DMPreAct: {"conv_2d", "layer_%d.%d", 0, ".batchnorm_0", ".conv_2d_1", ".batchnorm_1", ".conv_2d_2",
			".shortcut", "batchnorm", "logits"},
	}[a.Family]

	in := int64(64)
	widths := []int64{64, 128, 256, 512}
	blocksPerStage := int64(2)
	declareConv := plainConv
	headBias := kaimingUniform(512)
	if a.Width > 0 {
		in = 16
		widths = []int64{16 * a.Width, 32 * a.Width, 64 * a.Width}
		blocksPerStage = (a.Depth - 4) / 6
		declareConv = resConv
		headBias = constant(0)
	}

	isDeepMind := a.Family == arch.DMWRN || a.Family == arch.DMPreAct
	conv3x3 := func(name string, c conv2d) layer {
		c.Kernel = 3
		if c.Stride == 2 && isDeepMind {
			return sequence{samePadding{}, declareConv(b, name, c)}
		}
		c.Padding = 1
		return declareConv(b, name, c)
	}

	n := &resNet{stem: sequence{conv3x3(names.stem, conv2d{In: 3, Out: in})}}
	for i, out := range widths {
		stride := int64(min(i+1, 2))
		for j := range blocksPerStage {
			name := fmt.Sprintf(names.block, names.first+i, j)
			c := conv2d{In: in, Out: out, Kernel: 1, Stride: stride}
			block := &preActBlock{name: name, rawSkip: a.RawSkip, norm: b.normAct(name+names.norm1, in), branch: sequence{
				conv3x3(name+names.conv1, c),
				b.normAct(name+names.norm2, out),
				conv3x3(name+names.conv2, conv2d{In: out, Out: out}),
			}}
			if in != out && a.Family == arch.DMPreAct {
				block.skip = conv3x3(name+names.skip, c)
				block.rawSkip = true
			} else if in != out {
				block.skip = declareConv(b, name+names.skip, c)
			}
			n.blocks = append(n.blocks, block)
			b.featureLayers = append(b.featureLayers, name)
			in = out
			stride = 1
		}
	}

	if !a.NoBN {
		n.blocks = append(n.blocks, normAct{b.batchNorm(names.norm, in, 1), b.relu("relu")})
	}
	n.fc = b.markHead(b.linearWithInit(names.head, [2]int64{in, int64(b.options.Classes)}, kaimingUniform(in), headBias))
	return n
}

// preActBlock computes x + branch(norm(x)). If the shape changes, skip projects norm(x), or x
// itself if rawSkip is set.
type preActBlock struct {
	name    string
	norm    normAct
	branch  sequence
	skip    layer
	rawSkip bool
}

// forward maps x [N C H W] to [N C' H' W'].
func (r *preActBlock) forward(s *ops.Scope, x torch.Tensor, m Mode) torch.Tensor {
	return s.Run(func(c *ops.Scope) torch.Tensor {
		activated := r.norm.forward(c, x, m)
		y := r.branch.forward(c, activated, m)
		if r.skip != nil {
			if !r.rawSkip {
				x = m.fork(c, activated)
			}
			x = r.skip.forward(c, x, m)
		}
		return m.hookOutput(c, r.name, c.AddInPlace(y, x))
	})
}

// samePadding adds a row below and a column on the right: TensorFlow's SAME for a 3x3 kernel with stride 2 and an even size.
type samePadding struct{}

func (samePadding) forward(s *ops.Scope, x torch.Tensor, _ Mode) torch.Tensor {
	if s.Err() == nil && (x.Shape()[2]|x.Shape()[3])%2 != 0 {
		s.Fail(fmt.Errorf("a dm- model needs an image size that is a multiple of 4 (dm-preactresnet18: of 8): %w", ErrConfig))
	}
	return s.Pad(x, 0, 1, 0, 1)
}
