package worker

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Switch is the error of Worker.Run when a job needs a different arithmetic. The worker has
// drained, and the process must restart with that arithmetic.
type Switch struct{ Arithmetic string }

func (s *Switch) Error() string { return "a job needs " + s.Arithmetic }

// TestVector returns a hash of the results of a fixed forward and backward pass through the kernels
// that libraries select by CPU. Two CPUs with the same instruction set but different hashes would
// not compute the same weights.
func TestVector(ctx context.Context, d *ops.Device) (string, error) {
	threads := d.Threads()
	if err := d.SetThreads(ctx, 1); err != nil {
		return "", err
	}
	hash := sha256.New()
	seed := uint32(1)
	err := d.Do(ctx, func(s *ops.Scope) error {
		random := func(dtype ops.DType, shape ...int64) torch.Tensor {
			values := make([]float32, ops.Numel(shape))
			for i := range values {
				seed = seed*1664525 + 1013904223
				values[i] = float32(int32(seed)>>8) / (1 << 25)
			}
			return s.To(ops.From(s, values, shape...), dtype)
		}
		const n, c, size, k = 8, 32, 8, 48 // samples, channels, image size, classes
		contiguous := func(x torch.Tensor) torch.Tensor { return x }
		for _, dtype := range []ops.DType{ops.Float32, ops.BFloat16} {
			for _, layout := range []func(torch.Tensor) torch.Tensor{s.ChannelsLast, contiguous} {
				x := s.Leaf(layout(random(dtype, n, c, size, size)))
				filters := s.Leaf(layout(random(dtype, c, c, 3, 3)))
				head := s.Leaf(random(dtype, k, c*size*size))
				y := s.GELU(s.Conv2d(x, filters, torch.Tensor{}, ops.ConvGeometry{Padding: 1}))
				y = s.LogSoftmax(s.Linear(s.Reshape(y, n, -1), head, torch.Tensor{}), 1)
				for _, t := range append(s.Grad(s.Sum(s.Mul(y, y)), x, filters, head), y) {
					fmt.Fprint(hash, ops.Values[float32](s, s.To(s.Reshape(t, -1), ops.Float32))[:n*k])
				}
			}
		}
		return s.Err()
	})
	if err != nil {
		return "", fmt.Errorf("compute the test vector: %w", err)
	}
	return hex.EncodeToString(hash.Sum(nil)[:16]), d.SetThreads(ctx, threads)
}

// switchArithmetic drains the worker so that it restarts with the given arithmetic, if that is
// different and supported.
func (w *Worker) switchArithmetic(arithmetic string) {
	if arithmetic != w.Device.Arithmetic() && slices.Contains(w.Arithmetics, arithmetic) {
		w.pendingSwitch.Store(&Switch{arithmetic})
		w.Drain()
	}
}
