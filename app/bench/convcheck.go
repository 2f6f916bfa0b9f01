package bench

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
	"mp/run/job"
	"mp/run/result"
)

// Legend: x input [N Ci H W], w weight [Co Ci K K], b bias [Co], y output [N Co Ho Wo]. The gradients are those of
// the loss sum(y * dy), for a random dy.

const (
	checkBatch = 2 // N

	// numericalSamples is the number of elements of each tensor that are computed numerically. An element of a gradient
	// takes two forward passes.
	numericalSamples = 64
	// differenceStep can be large, because the loss is linear in each element.
	differenceStep = 1.0 / 1024

	toleranceFP32 = 1e-4
	toleranceBF16 = 1.0 / 64 // four roundings to 8 bits
)

// Indices of a convolution's operands and their gradients.
const (
	operandInput = iota
	operandWeight
	operandBias
	numOperands
)

// convFunc is an implementation of the convolution.
type convFunc func(s *ops.Scope, x, w, b torch.Tensor, g ops.ConvGeometry) torch.Tensor

// checkConv compares conv, in the precision and layout of o, with libtorch and with numerical results.
func checkConv(ctx context.Context, o ConvOptions, shapes []result.ConvShape, conv convFunc) ([]result.ConvCheck, error) {
	device, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: o.Threads})
	if err != nil {
		return nil, err
	}
	defer device.Close()

	checks := make([]result.ConvCheck, len(shapes))
	for i, shape := range shapes {
		err := device.Do(ctx, func(s *ops.Scope) error {
			checks[i] = newConvProblem(s, o, shape).check(ctx, s, conv)
			return context.Cause(ctx)
		})
		if err != nil {
			return nil, fmt.Errorf("check %v: %w", shape, err)
		}
	}
	return checks, nil
}

// hostTensor is a tensor's elements in C order.
type hostTensor struct {
	shape  []int64
	values []float64
}

// convProblem has random operands for one shape, which dtype represents exactly.
type convProblem struct {
	shape        result.ConvShape
	dtype        ops.DType
	tolerance    float64
	channelsLast bool
	operands     [numOperands]hostTensor
	dy           hostTensor
	random       *rand.Rand
}

func newConvProblem(s *ops.Scope, o ConvOptions, shape result.ConvShape) *convProblem {
	p := &convProblem{
		shape:        shape,
		dtype:        ops.Float32,
		tolerance:    toleranceFP32,
		channelsLast: o.Layout == LayoutChannelsLast,
		random:       rand.New(rand.NewPCG(1, 2)),
	}
	if o.Precision == job.BF16 {
		p.dtype = ops.BFloat16
		p.tolerance = toleranceBF16
	}

	height, width := computeOutputSize(shape)
	p.operands[operandInput] = p.drawTensor(s, checkBatch, shape.InChannels, shape.Height, shape.Width)
	p.operands[operandWeight] = p.drawTensor(s, shape.OutChannels, shape.InChannels, shape.KernelSize, shape.KernelSize)
	p.operands[operandBias] = p.drawTensor(s, shape.OutChannels)
	p.dy = p.drawTensor(s, checkBatch, shape.OutChannels, height, width)
	return p
}

// drawTensor returns uniform values between -0.8 and 1.2. With a mean of 0, a long sum could cancel out, and its
// rounding would count as a large relative error.
func (p *convProblem) drawTensor(s *ops.Scope, sizes ...int) (t hostTensor) {
	for _, size := range sizes {
		t.shape = append(t.shape, int64(size))
	}

	t.values = make([]float64, ops.Numel(t.shape))
	for i := range t.values {
		t.values[i] = 2*p.random.Float64() - 0.8
	}
	copy(t.values, ops.Values[float64](s, p.upload(s, t, p.dtype))) // rounds them
	return t
}

func (p *convProblem) upload(s *ops.Scope, t hostTensor, dtype ops.DType) torch.Tensor {
	tensor := s.To(ops.From(s, t.values, t.shape...), dtype)
	if p.channelsLast && len(t.shape) == 4 {
		return s.ChannelsLast(tensor)
	}
	return tensor
}

func (p *convProblem) convolve(s *ops.Scope, conv convFunc, operands [numOperands]torch.Tensor) torch.Tensor {
	g := ops.ConvGeometry{Stride: int64(p.shape.Stride), Padding: int64(p.shape.Padding)}
	return conv(s, operands[operandInput], operands[operandWeight], operands[operandBias], g)
}

// convPass holds the results of a forward and a backward pass.
type convPass struct {
	output    []float64
	gradients [numOperands][]float64
}

// runPass returns no values if the output has a wrong shape.
func (p *convProblem) runPass(s *ops.Scope, conv convFunc, dtype ops.DType) (pass convPass) {
	var operands [numOperands]torch.Tensor
	for i, t := range p.operands {
		operands[i] = s.Leaf(p.upload(s, t, dtype))
	}

	y := p.convolve(s, conv, operands)
	if s.Err() != nil || !slices.Equal(y.Shape(), p.dy.shape) {
		return pass
	}

	pass.output = ops.Values[float64](s, y)
	for i, gradient := range s.Pullback(y, p.upload(s, p.dy, dtype), operands[:]...) {
		pass.gradients[i] = ops.Values[float64](s, gradient)
	}
	return pass
}

func (p *convProblem) check(ctx context.Context, s *ops.Scope, conv convFunc) result.ConvCheck {
	own := p.runPass(s, conv, p.dtype)
	library := p.runPass(s, (*ops.Scope).LibtorchConv2d, ops.Float32)

	exact := convDifferences{problem: p, conv: conv}
	for i, t := range p.operands {
		exact.operands[i] = p.upload(s, t, ops.Float64)
	}
	compareGradient := func(operand int) float64 {
		return p.compareSample(ctx, own.gradients[operand], func(i int) float64 { return exact.differentiate(s, operand, i) })
	}

	check := result.ConvCheck{
		ConvShape: p.shape,
		Tolerance: p.tolerance,
		Library: result.ConvErrors{
			Output:     measureError(own.output, library.output),
			InputGrad:  measureError(own.gradients[operandInput], library.gradients[operandInput]),
			WeightGrad: measureError(own.gradients[operandWeight], library.gradients[operandWeight]),
			BiasGrad:   measureError(own.gradients[operandBias], library.gradients[operandBias]),
		},
		Numerical: result.ConvErrors{
			Output:     p.compareSample(ctx, own.output, p.sumOutput),
			InputGrad:  compareGradient(operandInput),
			WeightGrad: compareGradient(operandWeight),
			BiasGrad:   compareGradient(operandBias),
		},
	}
	check.Passed = max(check.Library.Max(), check.Numerical.Max()) <= check.Tolerance
	return check
}

// compareSample returns the error of a random sample of the values. reference computes the element at an index.
func (p *convProblem) compareSample(ctx context.Context, values []float64, reference func(int) float64) float64 {
	var got, want []float64
	for _, i := range p.random.Perm(len(values)) {
		if len(got) == numericalSamples || ctx.Err() != nil {
			break
		}
		got = append(got, values[i])
		want = append(want, reference(i))
	}
	return measureError(got, want)
}

// sumOutput computes one element of y by the definition of the convolution.
func (p *convProblem) sumOutput(index int) float64 {
	c := p.shape
	height, width := computeOutputSize(c)
	left := index%width*c.Stride - c.Padding
	top := index/width%height*c.Stride - c.Padding
	out := index / (width * height) % c.OutChannels
	image := index / (width * height * c.OutChannels)

	sum := p.operands[operandBias].values[out]
	for in := range c.InChannels {
		plane := p.operands[operandInput].values[(image*c.InChannels+in)*c.Height*c.Width:]
		kernel := p.operands[operandWeight].values[(out*c.InChannels+in)*c.KernelSize*c.KernelSize:]
		for row := max(top, 0); row < min(top+c.KernelSize, c.Height); row++ {
			for column := max(left, 0); column < min(left+c.KernelSize, c.Width); column++ {
				sum += plane[row*c.Width+column] * kernel[(row-top)*c.KernelSize+column-left]
			}
		}
	}
	return sum
}

// convDifferences computes numerical gradients from the forward pass of conv in float64.
type convDifferences struct {
	problem  *convProblem
	conv     convFunc
	operands [numOperands]torch.Tensor
}

// differentiate returns the central difference of the loss for one element of an operand.
func (d convDifferences) differentiate(s *ops.Scope, operand, index int) float64 {
	values := d.problem.operands[operand].values
	original := values[index]

	values[index] = original + differenceStep
	above := d.computeLoss(s, operand)
	values[index] = original - differenceStep
	below := d.computeLoss(s, operand)
	values[index] = original

	return (above - below) / (2 * differenceStep)
}

// computeLoss uploads the changed operand again, and runs the forward pass.
func (d convDifferences) computeLoss(s *ops.Scope, changed int) (loss float64) {
	c := s.Child()
	defer c.Close()

	p := d.problem
	operands := d.operands
	operands[changed] = p.upload(c, p.operands[changed], ops.Float64)
	for i, y := range ops.Values[float64](c, p.convolve(c, d.conv, operands)) {
		loss += y * p.dy.values[i]
	}
	return loss
}

// measureError returns max|got - want| / max(1, max|want|), as result.ConvErrors describes it.
func measureError(got, want []float64) float64 {
	if len(got) == 0 || len(got) != len(want) {
		return 1
	}

	difference := 0.0
	magnitude := 1.0
	for i := range got {
		difference = max(difference, math.Abs(got[i]-want[i]))
		magnitude = max(magnitude, math.Abs(want[i]))
	}
	if math.IsNaN(difference) || math.IsInf(difference, 0) { // JSON has neither
		return 1
	}
	return difference / magnitude
}
