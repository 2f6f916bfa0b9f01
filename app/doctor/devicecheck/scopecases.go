package devicecheck

import (
	"fmt"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// The legend of the dimensions is at dimensionSizes.

// methodList collects the cases of the methods of ops.Scope, which built-in networks and attacks call. A case's operation
// names the methods that it covers.
type methodList struct{ cases []operationCase }

// tensors are the operands of a case.
type tensors = []torch.Tensor

func (l *methodList) addAll(methods string, f func(s *ops.Scope, x tensors) tensors, operands ...operand) *operationCase {
	c := operationCase{operation: methods, apply: func(s *ops.Scope, in inputs) tensors { return f(s, in.x) }}
	for _, o := range operands {
		c.args = append(c.args, o)
	}
	l.cases = append(l.cases, c)
	return &l.cases[len(l.cases)-1]
}

// add is addAll for methods with one result.
func (l *methodList) add(methods string, f func(s *ops.Scope, x tensors) torch.Tensor, operands ...operand) *operationCase {
	return l.addAll(methods, func(s *ops.Scope, x tensors) tensors { return tensors{f(s, x)} }, operands...)
}

// scopeCases returns a case for every method of ops.Scope that computes something, unless it only forwards its arguments to
// an operation of graphCases.
func scopeCases() []operationCase {
	l := &methodList{}
	l.addArithmetic()
	l.addConvolutions()
	l.addBatchNorms()
	l.addLayers()
	l.addAttackSteps()
	return l.cases
}

func (l *methodList) addArithmetic() {
	x := signed("N C 2 W")
	y := signed("C 1 W")
	l.addAll("Add Sub Mul", func(s *ops.Scope, x tensors) tensors {
		return tensors{s.Add(x[0], x[1]), s.Sub(x[0], x[1]), s.Mul(x[0], x[1])}
	}, x, y)
	l.add("AddInPlace", func(s *ops.Scope, x tensors) torch.Tensor { return s.AddInPlace(s.Scale(x[0], 2), x[1]) }, x, y)
	l.addAll("ReLU Sigmoid", func(s *ops.Scope, x tensors) tensors { return tensors{s.ReLU(x[0]), s.Sigmoid(x[0])} }, x)
	l.add("ReLUInPlace", func(s *ops.Scope, x tensors) torch.Tensor { return s.ReLUInPlace(s.Scale(x[0], 2)) }, x)
	l.add("GuidedReLU", func(s *ops.Scope, x tensors) torch.Tensor { return s.GuidedReLU(x[0]) }, x)
	l.add("Where Less", func(s *ops.Scope, x tensors) torch.Tensor { return s.Where(s.Less(x[0], x[1]), x[0], s.Scale(x[1], 3)) }, x, y)

	l.add("Contiguous ChannelsLast", func(s *ops.Scope, x tensors) torch.Tensor { return s.Contiguous(s.Scale(s.ChannelsLast(x[0]), 2)) }, x)
	l.add("Unbind Concat", func(s *ops.Scope, x tensors) torch.Tensor { return s.Concat(1, s.Unbind(x[0], 3)...) }, signed("3 C W"))
	l.addAll("Sum Mean", func(s *ops.Scope, x tensors) tensors {
		return tensors{s.Sum(x[0]), s.Sum(x[0], 1, 3), s.Mean(x[0]), s.Mean(x[0], 0, 2)}
	}, x)
	l.addAll("TopK", func(s *ops.Scope, x tensors) tensors {
		values, places := s.TopK(x[0], 3)
		return tensors{values, places}
	}, x)

	l.add("MatMul", func(s *ops.Scope, x tensors) torch.Tensor { return s.MatMul(x[0], x[1]) }, signed("N T 33"), signed("33 C"))
	l.add("BatchProduct", func(s *ops.Scope, x tensors) torch.Tensor { return s.BatchProduct(x[0], x[1], false) },
		signed("N T 33").fixed(), signed("N 33 C").fixed())

	l.add("PutRows", func(s *ops.Scope, x tensors) torch.Tensor {
		y := s.Scale(x[0], 1)
		s.PutRows(y, ops.From(s, []int64{3, 0}, 2), x[1])
		return y
	}, signed("4 W").fixed(), signed("2 W").fixed())
	l.add("CopyInto Lerp", func(s *ops.Scope, x tensors) torch.Tensor {
		y := s.Scale(x[0], 0)
		s.CopyInto(y, x[0])
		s.Lerp(y, x[1], .25)
		return y
	}, x.fixed(), x.fixed())
	l.add("Norm", func(s *ops.Scope, x tensors) torch.Tensor { return s.Norm(s.To(x[0], ops.Float32)) }, signed("4096").fixed()).isLarge = true
}

func (l *methodList) addConvolutions() {
	for _, c := range []struct {
		input, weight, bias dimensions
		geometry            ops.ConvGeometry
	}{
		{"N 3 H W", "O 3 7 7", "O", ops.ConvGeometry{Stride: 2, Padding: 3}},
		{images, "O C 1 1", "O", ops.ConvGeometry{}},
		{images, "O C 3 3", "O", ops.ConvGeometry{Padding: 1}},
		{"N 6 H W", "16 3 3 3", "16", ops.ConvGeometry{Padding: 1, Groups: 2}},
	} {
		operands := []operand{signed(c.input), signed(c.weight).master(), signed(c.bias).master()}
		detail := fmt.Sprintf("stride %d, padding %d", max(c.geometry.Stride, 1), c.geometry.Padding)
		l.add("Conv2d", func(s *ops.Scope, x tensors) torch.Tensor { return s.Conv2d(x[0], x[1], x[2], c.geometry) }, operands...).detail = detail
		if c.geometry.Groups == 0 {
			l.add("OwnConv2d", func(s *ops.Scope, x tensors) torch.Tensor { return s.OwnConv2d(x[0], x[1], x[2], c.geometry) }, operands...).detail = detail
		}
	}
}

func (l *methodList) addBatchNorms() {
	x := signed(images)
	parameter := signed("C").master()
	operands := []operand{x, parameter, parameter, signed("C").state(), positive("C").state()}
	for _, training := range []bool{true, false} {
		// The running statistics are results too.
		add := func(method string, f func(s *ops.Scope, x tensors, n ops.Norm) torch.Tensor, more ...operand) *operationCase {
			c := l.addAll(method, func(s *ops.Scope, x tensors) tensors {
				n := ops.Norm{Weight: x[1], Bias: x[2], Mean: x[3], Var: x[4], Constants: &ops.NormConstants{Momentum: .25, Eps: normEps}}
				return tensors{f(s, x, n), n.Mean, n.Var}
			}, append(operands[:5:5], more...)...)
			c.detail = fmt.Sprintf("training=%t", training)
			return c
		}
		add("BatchNorm", func(s *ops.Scope, x tensors, n ops.Norm) torch.Tensor { return s.BatchNorm(x[0], n, training) })
		add("BatchNormSiLU", func(s *ops.Scope, x tensors, n ops.Norm) torch.Tensor { return s.BatchNormSiLU(x[0], n, training) })
		add("BatchNormReLU", func(s *ops.Scope, x tensors, n ops.Norm) torch.Tensor {
			return s.BatchNormReLU(x[0], n, x[5], training)
		}, x).needsFloat32 = true
	}
}

func (l *methodList) addLayers() {
	x := signed(images)
	tokens := signed("N T D")
	heads := signed("N A T D")
	perFeature := signed("D").master()
	l.add("Linear", func(s *ops.Scope, x tensors) torch.Tensor { return s.Linear(x[0], x[1], x[2]) }, signed("T 33"), signed("S 33").master(), signed("S").master())
	l.add("MaxPool2d", func(s *ops.Scope, x tensors) torch.Tensor { return s.MaxPool2d(x[0], 3, 2, 1) }, x)
	l.add("AvgPool2d", func(s *ops.Scope, x tensors) torch.Tensor { return s.AvgPool2d(x[0], 2, 2) }, x)
	l.add("LayerNorm", func(s *ops.Scope, x tensors) torch.Tensor { return s.LayerNorm(x[0], x[1], x[2], normEps) }, tokens, perFeature, perFeature)
	l.add("LayerScale", func(s *ops.Scope, x tensors) torch.Tensor { return s.LayerScale(x[0], x[1], x[2], false) }, tokens, perFeature, tokens)
	l.add("LogSoftmax", func(s *ops.Scope, x tensors) torch.Tensor { return s.LogSoftmax(x[0], 2) }, tokens)
	l.add("Attention", func(s *ops.Scope, x tensors) torch.Tensor { return s.Attention(x[0], x[1], x[2]) }, heads, heads, heads)
	l.add("AttentionWeights", func(s *ops.Scope, x tensors) torch.Tensor { return s.AttentionWeights(x[0], x[1]) }, heads, heads)

	logits := signed("N S")
	l.add("CrossEntropy", func(s *ops.Scope, x tensors) torch.Tensor { return s.CrossEntropy(x[0], x[1], .1, ops.ReduceMean) }, logits, indices("N", "S"))
	l.add("CrossEntropy", func(s *ops.Scope, x tensors) torch.Tensor { // with soft labels, as in mixup
		return s.CrossEntropy(x[0], s.Softmax(x[1], 1), 0, ops.ReduceNone)
	}, logits, logits.master())
}

func (l *methodList) addAttackSteps() {
	x := signed("N C 2 W")
	l.addAll("Dropout DropPath", func(s *ops.Scope, x tensors) tensors {
		mask := ops.Mask{P: .4, Keys: sampleKeys(s, x[0].Shape()[0]), Layer: 7}
		return tensors{s.Dropout(x[0], mask), s.DropPath(x[0], mask)}
	}, x)
	l.addAll("Uniform Normal", func(s *ops.Scope, x tensors) tensors {
		keys := sampleKeys(s, x[0].Shape()[0])
		return tensors{s.Uniform(x[0], keys), s.Normal(x[0], keys)}
	}, x.fixed())
	l.add("Affine", func(s *ops.Scope, x tensors) torch.Tensor {
		return s.Affine(x[0], []ops.AxisMap{{Scale: 1.1, Shift: -.07}, {Scale: .8}}, []ops.AxisMap{{Scale: .9, Shift: .3}, {Scale: 1.3}})
	}, signed("2 C H W")).needsFloat32 = true
	l.add("SignStep", func(s *ops.Scope, x tensors) torch.Tensor { // one projected step of an L-infinity attack
		return s.SignStep(x[0], x[1], x[2], .03, ops.SignBall{Eps: .5, Lo: -.9, Hi: .8})
	}, x.fixed(), x.fixed(), x.fixed()).needsFloat32 = true
	l.add("InFloat16", func(s *ops.Scope, x tensors) torch.Tensor {
		// Small integers and powers of two are exact in float16. Without scaling, the gradient would underflow to 0.
		z := s.Leaf(s.Round(s.Scale(x[0], 7)))
		y := s.InFloat16(z, ops.Scaling{}, func(s *ops.Scope, z torch.Tensor) torch.Tensor { return s.Reshape(s.Mul(z, z), 3, 4) })
		gradients := s.Pullback(y, s.Offset(s.Zeros(x[0].Dtype(), 3, 4), 0x1p-30), z)
		return s.Call("detach", s.Add(y, s.Reshape(s.Scale(gradients[0], 0x1p30), 3, 4)))
	}, signed("3 4 1 1").fixed()).needsFloat32 = true
}
