package model

import (
	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Legend: N samples, C channels, H height, W width, K classes.

// canFold reports whether a pass of images x may use folded segments. A CPU computes them slowly, and so only to simulate FP8.
func (m *Model) canFold(s *ops.Scope, x torch.Tensor, mode Mode) bool {
	isPlain := !mode.Train && !mode.DoubleBackward && mode.Probe == nil && mode.onInput == nil && mode.onFeatures == nil
	if !mode.Folding.IsEnabled || !isPlain || m.summary.enabled || m.options.Kernels.OwnConv {
		return false
	}
	if s.Device().IsCPU() {
		return mode.Folding.FP8 || mode.Folding.Verifies
	}
	return s.UsesTunedGPULayers() && x.Dtype() == ops.BFloat16 && m.options.DType == ops.Float32 && s.Device().HasFoldedKernels()
}

// forwardFolded maps images [N C H W] to logits [N K].
func (m *Model) forwardFolded(s *ops.Scope, x torch.Tensor, mode Mode) torch.Tensor {
	logits := m.foldableNet(s, [2]int64(x.Shape()[2:])).forward(s, x, mode)
	if mode.Folding.FP8 {
		return s.NormalizeGradient(logits)
	}
	return logits
}

// foldableNet returns the network as a graph. A built-in one is traced for the image size, and stays as it is if it has no segments.
func (m *Model) foldableNet(s *ops.Scope, size [2]int64) layer {
	if m.options.Graph != nil {
		return m.net
	}
	if n, ok := m.traced[size]; ok {
		return n
	}

	chosen := m.net
	if g := m.traceSize(s, size); g != nil {
		if n := m.compileAgain(g, nil); len(n.segments) > 0 {
			chosen = n
		}
	}
	if s.Err() == nil {
		m.traced[size] = chosen
	}
	return chosen
}

// runSegment computes the last value of a segment, and reports whether the pass folds it.
func (p *graphPass) runSegment(s *segment) bool {
	x := p.rawValue(s.input)
	if !p.mode.Folding.IsEnabled || !ops.Defined(x) {
		return false
	}
	y, ok := p.FoldedSegment(x, s.units, p.mode.Folding)
	if ok {
		p.Drop(p.values[s.input])
		p.values[s.input] = torch.Tensor{}
		p.values[s.last] = y
	}
	return ok
}
