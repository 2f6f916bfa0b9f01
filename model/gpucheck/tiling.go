package gpucheck

import (
	"fmt"
	"math"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// cuDNN and cuBLAS select their kernels by the batch size. The GPU therefore computes the job's batch, in which image i
// is a copy of captured image i mod 2, and every copy is compared with the CPU's result for its original.

// tiling has the layouts of an operation's tensors for one batch size.
type tiling struct {
	op       *operation
	images   int
	inputs   map[*input]tiledLayout
	results  []tiledLayout
	gradient tiledLayout // of the first result, in a backward pass
}

// tiledLayout is a layout whose dimension dim is proportional to the batch size.
type tiledLayout struct {
	ops.Layout
	dim int // noBatch for a tensor such as a weight
}

const noBatch = -1

// planReplays returns a replay for each batch size of the job. One at the captured size stands for those that cannot be tiled.
func (op *operation) planReplays() (replays []*replay) {
	hasCapturedSize := false
	for _, b := range op.batches {
		call := *op
		if !b.hasGradient {
			call.gradientLayout = nil
		}
		r := &replay{operation: &call, tiling: call.planTiling(b.images)}
		if r.tiling != nil || !hasCapturedSize {
			replays = append(replays, r)
		}
		hasCapturedSize = hasCapturedSize || r.tiling == nil
	}
	return replays
}

// planTiling returns nil unless the operation can be tiled to more images than were captured.
func (op *operation) planTiling(images int) *tiling {
	if op.usesBatchStatistics() { // They equal the CPU's only if both images have as many copies.
		images -= images % maxImages
	}
	if images <= maxImages || !op.matchesLarger() {
		return nil
	}

	isTileable := true
	grow := func(small, large ops.Layout) tiledLayout {
		l, ok := extrapolateLayout(small, large, images)
		isTileable = isTileable && ok && (l.dim == noBatch || op.isTileableAlong(l.dim))
		return l
	}
	t := &tiling{op: op, images: images, inputs: map[*input]tiledLayout{}}
	for i, in := range op.inputs {
		t.inputs[in] = grow(in.layout, op.larger.inputs[i].layout)
	}
	for i, layout := range op.resultLayouts {
		t.results = append(t.results, grow(layout, op.larger.resultLayouts[i]))
	}
	if !isTileable || t.results[0].dim == noBatch {
		return nil
	}

	if op.gradientLayout != nil {
		t.gradient = grow(*op.gradientLayout, *op.larger.gradientLayout)
		if !isTileable || t.gradient.Strides[t.gradient.dim] == 0 {
			return nil
		}
	}
	return t
}

// matchesLarger reports whether op.larger differs from op only in its tensors.
func (op *operation) matchesLarger() bool {
	other := op.larger
	if other == nil || len(other.inputs) != len(op.inputs) || other.results != op.results {
		return false
	}
	if op.gradientLayout != nil && other.gradientLayout == nil {
		return false
	}
	omit := func(*input) torch.Tensor { return torch.Tensor{} }
	return fmt.Sprint(op.resolveArguments(omit)) == fmt.Sprint(other.resolveArguments(omit))
}

// extrapolateLayout returns a tensor's layout for a number of images, given those for two and three. It fails unless at
// most one dimension grows, and in proportion.
func extrapolateLayout(two, three ops.Layout, images int) (l tiledLayout, ok bool) {
	l = tiledLayout{Layout: ops.Layout{Offset: two.Offset}, dim: noBatch}
	if len(two.Shape) != len(three.Shape) {
		return l, false
	}

	extrapolate := func(a, b int64) int64 { return a + (b-a)*int64(images-maxImages) }
	isProportional := func(a, b int64) bool { return a*(maxImages+1) == b*maxImages }
	for dim, size := range two.Shape {
		if size != three.Shape[dim] {
			if l.dim != noBatch || !isProportional(size, three.Shape[dim]) {
				return l, false
			}
			l.dim = dim
		}
		stride := two.Strides[dim]
		if stride != three.Strides[dim] && !isProportional(stride, three.Strides[dim]) {
			return l, false
		}
		l.Shape = append(l.Shape, extrapolate(size, three.Shape[dim]))
		l.Strides = append(l.Strides, extrapolate(stride, three.Strides[dim]))
	}
	// Above this size, the guards of package ops may split the job's call.
	return l, l.Extent() <= math.MaxInt32
}

// upload returns an input or the output's gradient on the GPU, with its images copied.
func (t *tiling) upload(gpu *ops.Scope, in *input, isGradient bool) torch.Tensor {
	l := t.inputs[in]
	if isGradient {
		l = t.gradient
	}
	return gpu.Run(func(c *ops.Scope) torch.Tensor {
		originals := c.WithLayout(c.ToDevice(in.storage), omitRepeats(in.layout))
		storage := c.Zeros(in.storage.Dtype(), l.Extent())
		copies := c.WithLayout(storage, omitRepeats(l.Layout))
		if l.dim == noBatch || l.Strides[l.dim] == 0 {
			c.Call("copy_", copies, originals)
			return c.WithLayout(storage, l.Layout)
		}

		originals = splitImages(c, originals, l.dim, maxImages)
		copies = splitImages(c, copies, l.dim, t.images)
		for i := range int64(maxImages) {
			c.Call("copy_", selectCopies(c, copies, l.dim, i), c.Narrow(originals, int64(l.dim), i, 1))
		}
		if isGradient {
			c.Call("mul_.Tensor", copies, t.weighImages(c, copies, l.dim))
		}
		return c.WithLayout(storage, l.Layout)
	})
}

// omitRepeats shortens each expanded dimension to one element, so that the layout can be written.
func omitRepeats(l ops.Layout) ops.Layout {
	l.Shape = slices.Clone(l.Shape)
	for dim, stride := range l.Strides {
		if stride == 0 {
			l.Shape[dim] = 1
		}
	}
	return l
}

// splitImages returns a view of x in which dim has one element per image, and the next dimension that image's rows.
func splitImages(s *ops.Scope, x torch.Tensor, dim, images int) torch.Tensor {
	return s.Call("unflatten.int", x, dim, []int64{int64(images), -1})
}

// selectCopies returns a view of the copies of one original in a result of splitImages.
func selectCopies(s *ops.Scope, x torch.Tensor, dim int, original int64) torch.Tensor {
	return s.Call("slice.Tensor", x, dim, original, nil, maxImages)
}

// countPairs returns the number of complete copies of the captured batch.
func (t *tiling) countPairs() int { return t.images / maxImages }

// scaleGradient returns the factor of the output's gradient. Copies add up in a weight's gradient, which would overflow
// float16; with this factor it grows as it does for distinct images. It is a power of two, so that nothing is rounded.
func (t *tiling) scaleGradient() float64 {
	return math.Exp2(-math.Floor(math.Log2(float64(t.countPairs())) / 2))
}

// weighImages returns the factor of each image's gradient, for x from splitImages. In an odd batch the first and the last
// image count half, so that both originals have the same weight.
func (t *tiling) weighImages(s *ops.Scope, x torch.Tensor, dim int) torch.Tensor {
	if s.Err() != nil {
		return torch.Tensor{}
	}
	weights := slices.Repeat([]float64{t.scaleGradient()}, t.images)
	if t.images%maxImages != 0 {
		weights[0] /= 2
		weights[t.images-1] /= 2
	}
	shape := slices.Repeat([]int64{1}, len(x.Shape()))
	shape[dim] = int64(t.images)
	return s.To(ops.From(s, weights, shape...), x.Dtype())
}

// download returns the GPU's quantity with the given index on the CPU, as it would be for the captured batch.
func (t *tiling) download(gpu, host *ops.Scope, q quantity, index int) quantity {
	dim := noBatch
	if q.of != nil {
		dim = t.inputs[q.of].dim
	} else if index < len(t.results) {
		dim = t.results[index].dim
	}
	if dim != noBatch {
		return t.downloadExtremes(gpu, host, q, dim)
	}

	q.value = host.ToDevice(q.value)
	switch {
	case q.of != nil:
		q.value = host.Scale(host.To(q.value, ops.Float64), 1/(float64(t.countPairs())*t.scaleGradient()))
	case q.name == runningVariance && t.op.usesBatchStatistics():
		q.value = t.convertVariance(host, q.value)
	}
	return q
}

// downloadExtremes reduces the copies of each image to their maximum and minimum, either of which keeps a NaN.
func (t *tiling) downloadExtremes(gpu, host *ops.Scope, q quantity, dim int) quantity {
	c := gpu.Child()
	defer c.Close()
	shape := slices.Clone(q.value.Shape())
	shape[dim] = shape[dim] / int64(t.images) * maxImages
	x := splitImages(c, q.value, dim, t.images)
	if q.of != nil {
		x = c.Div(x, t.weighImages(c, x, dim))
	}

	reduce := func(name string) torch.Tensor {
		const keepDim = true
		var extremes []torch.Tensor
		for i := range int64(maxImages) {
			extremes = append(extremes, c.Call(name, selectCopies(c, x, dim, i), []int64{int64(dim)}, keepDim))
		}
		joined := c.Reshape(c.Concat(int64(dim), extremes...), shape...)
		if c.Err() != nil {
			return torch.Tensor{}
		}
		return host.ToDevice(joined)
	}
	q.value = reduce("amax")
	q.lowest = reduce("amin")
	return q
}

// convertVariance returns a batch norm's running variance with the Bessel's correction of the captured batch.
func (t *tiling) convertVariance(host *ops.Scope, variance torch.Tensor) torch.Tensor {
	correction := func(values float64) float64 { return values / (values - 1) }
	values := float64(t.op.countNormalizedValues())
	ratio := correction(values) / correction(values*float64(t.countPairs()))

	before := t.op.args[t.op.listStatistics()[1]].(*input)
	kept := host.Scale(host.To(host.WithLayout(before.storage, before.layout), ops.Float64), 1-t.op.readMomentum())
	return host.Add(kept, host.Scale(host.Sub(host.To(variance, ops.Float64), kept), ratio))
}

// selectWorst sets each element of q.value to that of the copy which is furthest from want.
func (q *quantity) selectWorst(host *ops.Scope, want torch.Tensor) {
	if !ops.Defined(q.lowest) {
		return
	}
	subtract := func(a, b torch.Tensor) torch.Tensor { return host.Call("sub.Tensor", a, b, 1) } // also of a pool's indices
	q.value = host.Where(host.Less(subtract(q.value, want), subtract(want, q.lowest)), q.lowest, q.value)
}
