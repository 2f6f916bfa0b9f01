package devicecheck

import (
	"math"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// layout is a way to store a tensor. libtorch chooses kernels by it.
type layout string

const (
	contiguous   layout = "contiguous"
	channelsLast layout = "channels-last" // dimension 1 is innermost
	reshaped     layout = "reshaped"      // channels last, but with stride 1 for sizes of 1, from which libtorch infers contiguous
	transposed   layout = "transposed"    // the last two dimensions are swapped
	headsInside  layout = "permuted"      // dimensions 1 and 2 are swapped, as in the queries of an attention
	sliced       layout = "sliced"        // some of the channels of a channels-last tensor
	strided      layout = "strided"       // every second element, from an unaligned address
)

// storageOrder returns the dimensions of a tensor from the outermost to the innermost.
func (l layout) storageOrder(rank int) []int {
	order := make([]int, rank)
	for i := range order {
		order[i] = i
	}
	isChannelsLast := l == channelsLast || l == reshaped || l == sliced
	switch {
	case isChannelsLast && rank > 2:
		return append(slices.Delete(order, 1, 2), 1)
	case l == transposed && rank > 1:
		slices.Reverse(order[rank-2:])
	case l == headsInside && rank > 2:
		slices.Reverse(order[1:3])
	}
	return order
}

// storage is where the elements of a tensor are, in units of elements.
type storage struct {
	shape, strides []int64
	offset, length int64
}

// arrange returns the storage of a shape, with stride 0 in the broadcast dimensions.
func (l layout) arrange(shape []int64, broadcast []int) storage {
	const vector = 8 // slices of real networks are aligned, and the fused attention kernels require it
	s := storage{shape: shape, strides: make([]int64, len(shape))}
	step := int64(1)
	switch l {
	case sliced:
		s.offset = vector
	case strided:
		s.offset = 1
		step = 2
	}

	needsGap := l == sliced
	for _, dim := range slices.Backward(l.storageOrder(len(shape))) {
		if slices.Contains(broadcast, dim) {
			continue
		}
		s.strides[dim] = step
		if l == reshaped && shape[dim] == 1 {
			s.strides[dim] = 1
		}
		step *= shape[dim]
		if needsGap {
			step += 2*vector - step%vector
			needsGap = false
		}
	}
	s.length = s.offset + step
	return s
}

// visit calls f with the index in C order and the position in the storage of every element.
func (s storage) visit(f func(element int, position int64)) {
	index := make([]int64, len(s.shape))
	position := s.offset
	for element := range int(ops.Numel(s.shape)) {
		f(element, position)
		for dim := len(index) - 1; dim >= 0; dim-- {
			index[dim]++
			position += s.strides[dim]
			if index[dim] < s.shape[dim] {
				break
			}
			position -= index[dim] * s.strides[dim]
			index[dim] = 0
		}
	}
}

// makeConstant overwrites values, in C order, so that they do not vary along the broadcast dimensions.
func makeConstant(values []float64, shape []int64, broadcast []int) {
	if len(broadcast) == 0 {
		return
	}
	distinct := slices.Clone(values)
	contiguous.arrange(shape, broadcast).visit(func(element int, position int64) { values[element] = distinct[position] })
}

// upload returns a tensor with this storage and the given values in C order. The gaps of a floating-point tensor hold
// NaN, which reveals a kernel that reads them.
func (s storage) upload(scope *ops.Scope, values []float64, dtype ops.DType) torch.Tensor {
	memory := make([]float32, s.length)
	if dtype != ops.Bool && dtype != ops.Int64 {
		for i := range memory {
			memory[i] = float32(math.NaN())
		}
	}
	s.visit(func(element int, position int64) { memory[position] = float32(values[element]) })
	return scope.Call("as_strided", scope.To(ops.From(scope, memory, s.length), dtype), s.shape, s.strides, s.offset)
}
