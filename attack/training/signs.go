package training

import (
	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Free training's perturbation moves by eps and stays within eps, so each of its values is -eps, 0 or eps: two bits.

// signsPerWord is how many signs an int32 holds.
const signsPerWord = 16

// Words is how many int32 hold n signs.
func Words(n int) int { return (n + signsPerWord - 1) / signsPerWord }

// PackSigns returns the signs of float32 values, in C order, as the bytes of Words int32: two bits each from the lowest on, 0 for zero, 1 for
// above and 2 for below.
func PackSigns(s *ops.Scope, values torch.Tensor) torch.Tensor {
	return s.Run(func(c *ops.Scope) torch.Tensor {
		codes := c.Reshape(c.Call("remainder.Scalar", c.Sign(values), 3.), -1)
		if c.Err() != nil {
			return torch.Tensor{}
		}
		if rest := codes.Shape()[0] % signsPerWord; rest > 0 {
			codes = c.Pad(codes, 0, signsPerWord-rest)
		}
		places := c.To(ops.Constant(c, []float64{1, 4, 16, 64}, 4), ops.Float32)
		return c.To(c.Call("mv", c.Reshape(codes, -1, 4), places), ops.Uint8)
	})
}

// UnpackSigns is PackSigns's inverse: float32 values of that shape, each -1, 0 or 1.
func UnpackSigns(s *ops.Scope, packed torch.Tensor, shape []int64) torch.Tensor {
	table := make([]float64, 256*4) // the four signs of each byte
	for i := range table {
		table[i] = [4]float64{0, 1, -1, 0}[i/4>>(2*(i%4))&3]
	}
	return s.Run(func(c *ops.Scope) torch.Tensor {
		signs := c.Rows(c.To(ops.Constant(c, table, 256, 4), ops.Float32), c.To(packed, ops.Int32))
		return c.Reshape(c.Narrow(c.Reshape(signs, -1), 0, 0, ops.Numel(shape)), shape...)
	})
}
