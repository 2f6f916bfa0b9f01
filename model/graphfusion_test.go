package model_test

import (
	"fmt"
	"slices"
	"testing"

	"mp/model"
	"mp/ops"
)

// Fused chains run the same kernels on bands of rows, so they must have the bits of the separate layers.
func TestFusedChainsMatchSeparateLayers(t *testing.T) {
	type writer = *graphWriter
	const wide, pipeline, concatenate = 200, "mp::packed_pipeline", "mp::packed_concatenate"
	conv := func(w writer, x string, in, out, kernel, stride, padding, groups int) string {
		return w.op("conv2d", x, w.param(out, in/groups, kernel, kernel), w.param(out), []int{stride, stride}, []int{padding, padding}, []int{1, 1}, groups)
	}
	pointwise := func(w writer, x string, in, out int) string { return conv(w, x, in, out, 1, 1, 0, 1) }
	inverted := func(kernel, stride, padding int) func(writer, string) string {
		return func(w writer, x string) string {
			x = conv(w, w.op("relu6", pointwise(w, x, graphWidth, wide)), wide, wide, kernel, stride, padding, wide)
			return w.op("hardswish", pointwise(w, w.op("silu", x), wide, graphWidth))
		}
	}
	for name, c := range map[string]struct {
		kernel string // empty: the fused kernels must decline
		block  func(w writer, x string) string
	}{
		"3 x 3":                {pipeline, inverted(3, 1, 1)},
		"5 x 5 with stride":    {pipeline, inverted(5, 2, 2)},
		"skipped rows":         {pipeline, inverted(1, 2, 0)},
		"rows of only padding": {pipeline, inverted(3, 2, 9)},
		"residual": {pipeline, func(w writer, x string) string {
			y := w.op("gelu", pointwise(w, w.conv(x, 7, graphWidth), graphWidth, wide))
			return w.op("silu", w.op("add.Tensor", pointwise(w, y, wide, graphWidth), x))
		}},
		"stem and pooling": {pipeline, func(w writer, x string) string {
			x = w.op("relu", conv(w, w.op("narrow", x, 1, 0, 3), 3, wide, 3, 1, 1, 1))
			return pointwise(w, w.op("max_pool2d", x, []int{3, 3}, []int{2, 2}, []int{0, 0}, []int{1, 1}, true), wide, graphWidth)
		}},
		"slice of the channels": {pipeline, func(w writer, x string) string {
			return w.conv(pointwise(w, w.op("narrow", x, 1, 5, 7), 7, graphWidth), 3, graphWidth)
		}},
		"linear layers": {pipeline, func(w writer, x string) string {
			x = w.op("gelu", w.op("linear", w.op("permute", x, []int{0, 2, 3, 1}), w.param(wide, graphWidth)))
			return w.op("permute", w.op("tanh", w.op("linear", x, w.param(graphWidth, wide))), []int{0, 3, 1, 2})
		}},
		"gate": {pipeline, func(w writer, x string) string {
			x = w.conv(x, 1, 1)
			return w.conv(w.op("mul.Tensor", w.op("mean.dim", x, []int{2, 3}, true), x), 1, 1)
		}},
		"branches": {concatenate, func(w writer, x string) string {
			branches := []string{w.op("relu", pointwise(w, x, graphWidth, 5)), w.op("silu", w.conv(x, 3, 1)), w.conv(x, 5, 1)}
			return pointwise(w, w.op("cat", branches, 1), 2*graphWidth+5, graphWidth)
		}},
		"large depthwise kernel": {"", inverted(9, 2, 4)},
		"gate of the pixels": {"", func(w writer, x string) string {
			x = w.conv(x, 1, 1)
			return w.conv(w.op("mul.Tensor", x, w.op("mean.dim", x, []int{1}, true)), 1, 1)
		}},
		"broadcast residual": {"", func(w writer, x string) string {
			return w.op("add.Tensor", w.conv(w.conv(x, 1, 1), 1, 1), w.param(graphWidth, 1, 1))
		}},
		"depthwise branch": {"", func(w writer, x string) string {
			return pointwise(w, w.op("cat", []string{w.conv(x, 1, 1), w.conv(x, 3, graphWidth)}, 1), 2*graphWidth, graphWidth)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			g := blockGraph(t, c.block)
			withPackedScope(t, func(s *ops.Scope) {
				build := func(k ops.Kernels) *model.Model {
					return newRandomModel(t, s, "Net", model.Options{Graph: g, Kernels: k})
				}
				plain, separate := build(ops.Kernels{LibtorchLayers: true}), build(ops.Kernels{PackedLayers: true})
				fused := build(ops.Kernels{PackedLayers: true, FreeRounding: true})
				for _, size := range []int64{5, 28, 33} {
					x := randomImages(s, 3, 3, size)
					got := runPass(s, fused, x, false)
					got.compare(t, fmt.Sprint("separate layers at size ", size), runPass(s, separate, x, false), 0)
					got.compareByImage(t, fmt.Sprint("libtorch at size ", size), runPass(s, plain, x, false), 3)
				}
				defer fused.FreezeWeights()()
				costs, err := ops.Profile(func() error {
					s.NoGrad(func() { fused.Forward(s, randomImages(s, 3, 3, 8), model.Mode{}) })
					return nil
				})
				s.Fail(err)
				for _, kernel := range []string{pipeline, concatenate} {
					if ran := slices.ContainsFunc(costs, func(c ops.Cost) bool { return c.Name == kernel }); ran != (kernel == c.kernel) {
						t.Errorf("%s ran: %t", kernel, ran)
					}
				}
			})
		})
	}
}
