package model

import (
	"fmt"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// This file has the steps of graph operations that differ from ATen's, because a graph fixes neither its precision
// nor the image size.

// passDType stands for the floating-point dtype of the forward pass, which a graph calls "float".
const passDType ops.DType = -1

// graphDType returns the dtype that a cast or scalar node names.
func graphDType(name ops.Text) (d ops.DType, ok bool) {
	d, ok = map[ops.Text]ops.DType{
		"float": passDType, "float16": ops.Float16, "bfloat16": ops.BFloat16, "bool": ops.Bool,
		"uint8": ops.Uint8, "int8": torch.Char, "int16": torch.Short, "int32": ops.Int32, "int64": ops.Int64,
	}[name]
	return d, ok
}

// castStep returns the step that converts value from to the named dtype. A cast to a 16-bit float only rounds: its
// result has the pass's dtype.
func castStep(from ref, name ops.Text) step {
	d, _ := graphDType(name)
	return func(p *graphPass) torch.Tensor {
		return p.Run(func(c *ops.Scope) torch.Tensor {
			x := p.rawValue(from)
			if d != passDType {
				x = c.To(x, d)
			}
			if d == passDType || d == ops.Float16 || d == ops.BFloat16 {
				return c.To(x, p.dtype)
			}
			return x
		})
	}
}

func validatePadSame(n node) error {
	for i := 1; i <= 2; i++ {
		if size, _ := argument[int64](n, i); size < 1 || size > 1<<10 {
			return fmt.Errorf("operation %s has an invalid argument %d: %v", n.op, i, n.args[i])
		}
	}
	return nil
}

// padSameStep returns the step that pads maps [N C H W] as TensorFlow's SAME does for a kernel size and stride.
func padSameStep(v node) step {
	kernel := v.args[1].(int64)
	stride := v.args[2].(int64)
	return func(p *graphPass) torch.Tensor {
		x := p.tensor(v.args[0].(ref))
		if p.Err() != nil || len(x.Shape()) != 4 {
			return p.fail("pad_same takes a tensor with 4 dimensions")
		}
		var padding []int64
		for _, size := range []int64{x.Shape()[3], x.Shape()[2]} {
			total := max(kernel-1-(size-1)%stride, 0)
			padding = append(padding, total/2, total-total/2)
		}
		return p.Call("constant_pad_nd", x, padding, v.args[3])
	}
}

// scalarStep returns the step that makes a tensor without dimensions of a number or a multiple of the batch size.
func scalarStep(number any, name ops.Text) step {
	named, _ := graphDType(name)
	return func(p *graphPass) torch.Tensor {
		d := named
		if d == passDType {
			d = p.dtype
		}
		return p.Call("full", []int64{}, p.resolveArgument(number, "i"), d, nil, p.Device())
	}
}
