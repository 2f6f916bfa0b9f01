package devicecheck

import (
	"context"
	"fmt"
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// fusedCase is a test case of the fused GPU layers: a max pool if window is set, and otherwise a batch norm or a tuned layer.
type fusedCase struct {
	shape  []int64  // [N C H W]
	window [3]int64 // size, stride and padding

	training, relu, residual bool
	fork                     bool // two layers read the output
	inputOnly                bool // as in an attack, the parameters need no gradients

	tuned string // normSiLU, layerScale or ""
}

// The values of fusedCase.tuned.
const normSiLU, layerScale = "batch norm and SiLU", "layer scale"

func (f fusedCase) String() string {
	if f.window[0] > 0 {
		return fmt.Sprintf("max pool %v of %v fork=%t", f.window, f.shape, f.fork)
	}
	if f.tuned != "" {
		return fmt.Sprintf("%s of %v training=%t input only=%t", f.tuned, f.shape, f.training, f.inputOnly)
	}
	return fmt.Sprintf("batch norm of %v training=%t relu=%t residual=%t fork=%t input only=%t",
		f.shape, f.training, f.relu, f.residual, f.fork, f.inputOnly)
}

// quickFusedCases runs every kernel with vector and with scalar loads, and with several blocks.
func quickFusedCases() (all []fusedCase) {
	for _, shape := range [][]int64{{2, 24, 19, 19}, {2, 19, 7, 9}} {
		all = append(all,
			fusedCase{shape: shape, training: true, relu: true},
			fusedCase{shape: shape, training: true, relu: true, residual: true, fork: true},
			fusedCase{shape: shape, relu: true, residual: true, fork: true, inputOnly: true},
			fusedCase{shape: shape, window: [3]int64{3, 2, 1}, fork: true})
	}
	for _, shape := range [][]int64{{2, 24, 7, 7}, {2, 19, 3, 3}} {
		all = append(all, fusedCase{shape: shape, tuned: normSiLU, training: true}, fusedCase{shape: shape, tuned: layerScale, residual: true})
	}
	return all
}

// allFusedCases adds every combination of options, and the shapes at which the kernels' tiling changes.
func allFusedCases() []fusedCase {
	all := quickFusedCases()
	for _, shape := range [][]int64{{3, 8, 5, 3}, {2, 5, 3, 3}} {
		for bits := range 1 << 5 {
			has := func(bit int) bool { return bits>>bit&1 != 0 }
			if f := (fusedCase{shape, [3]int64{}, has(0), has(1), has(2), has(3), has(4), ""}); f.relu || !f.residual {
				all = append(all, f)
			}
		}
		all = append(all,
			fusedCase{shape: shape, tuned: normSiLU, inputOnly: true},
			fusedCase{shape: shape, tuned: layerScale, residual: true, inputOnly: true})
		for _, window := range [][3]int64{{1, 1, 0}, {2, 2, 0}, {2, 3, 1}, {3, 1, 1}, {15, 4, 7}} {
			all = append(all, fusedCase{shape: shape, window: window})
		}
	}
	for _, shape := range [][]int64{
		{1, 1, 47, 45},  // one channel
		{5, 136, 1, 1},  // fewer rows than threads, and a partial tile
		{2, 12, 17, 21}, // vectors only in float32
		{3, 67, 33, 31}, // more chunks than the threads that add them up
	} {
		all = append(all,
			fusedCase{shape: shape, training: true, relu: true, residual: true, fork: true},
			fusedCase{shape: shape, tuned: layerScale, residual: true},
			fusedCase{shape: shape, window: [3]int64{3, 2, 1}})
	}
	return all
}

// checkFusedLayers compares the fused GPU layers' outputs, gradients and running statistics with those of
// libtorch's layers on the CPU, in float64.
func (c *suite) checkFusedLayers(ctx context.Context) error {
	if c.Device.IsCPU() || c.Device.Warning() != "" { // no kernels to check
		return nil
	}
	cases := allFusedCases()
	if c.quick {
		cases = quickFusedCases()
	}

	for _, f := range cases {
		want, err := f.compute(ctx, c.Host, ops.Float64)
		if err != nil {
			return fmt.Errorf("compute %s on the CPU: %w", f, err)
		}
		for _, p := range []struct {
			dtype ops.DType
			limit float64
		}{{ops.Float32, 2e-5}, {ops.BFloat16, 4e-3}, {ops.Float16, 5e-4}} { // 16 bits: one rounding
			if f.tuned == normSiLU { // The gradient is also rounded between the two layers.
				p.limit *= 3
			}
			err := c.runCheck(ctx, "fused layers, "+dtypeName(p.dtype), f.String(), p.limit, func() (float64, error) {
				got, err := f.compute(ctx, c.Device, p.dtype)
				return maxRelativeError(got, want), err
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// coarseTensor returns seeded multiples of 1/64 in [-1, 1]. They and their pairwise sums are exact in every dtype,
// and a max pool meets ties.
func coarseTensor(s *ops.Scope, name string, d ops.DType, shape ...int64) torch.Tensor {
	values := seededValues(name, ops.Numel(shape))
	for i, v := range values {
		values[i] = math.Round(v*64) / 64
	}
	return s.To(ops.From(s, values, shape...), d)
}

// compute returns the layer's output, its gradients and a batch norm's running statistics.
func (f fusedCase) compute(ctx context.Context, d *ops.Device, dtype ops.DType) (results [][]float64, err error) {
	err = d.Do(ctx, func(s *ops.Scope) error {
		activation := func(name string, shape []int64) torch.Tensor {
			return s.ChannelsLast(coarseTensor(s, f.String()+name, dtype, shape...))
		}
		x := s.Leaf(activation("x", f.shape))
		inputs := []torch.Tensor{x}
		state := []torch.Tensor{}
		layer := func(c *ops.Scope) torch.Tensor { return c.MaxPool2d(x, f.window[0], f.window[1], f.window[2]) }

		if f.window[0] == 0 {
			n := f.seededNorm(s, dtype)
			var residual torch.Tensor
			if f.residual {
				residual = s.Leaf(activation("residual", f.shape))
				inputs = append(inputs, residual)
			}

			state = append(state, n.Mean, n.Var)
			if !f.inputOnly {
				inputs = append(inputs, n.Weight)
			}
			if !f.inputOnly && f.tuned != layerScale {
				inputs = append(inputs, n.Bias)
			}

			layer = func(c *ops.Scope) torch.Tensor {
				switch {
				case f.tuned == normSiLU:
					return c.BatchNormSiLU(x, n, f.training)
				case f.tuned == layerScale:
					return c.LayerScale(x, n.Weight, residual, true)
				case f.relu:
					return c.BatchNormReLU(x, n, residual, f.training)
				}
				return c.BatchNorm(x, n, f.training)
			}
		}

		y := s.WithTunedGPULayers(layer)
		if s.Err() != nil {
			return s.Err()
		}

		loss := s.Sum(s.Mul(y, activation("dy", y.Shape())))
		if f.fork {
			alias := s.WithTunedGPULayers(func(c *ops.Scope) torch.Tensor { return c.Fork(y) })
			loss = s.Add(loss, s.Sum(s.Mul(alias, activation("second dy", y.Shape()))))
		}
		for _, t := range append(append(s.Grad(loss, inputs...), y), state...) {
			results = append(results, ops.Values[float64](s, t))
		}
		return s.Err()
	})
	return results, err
}

// seededNorm returns the state of a batch norm for activations of the given dtype.
func (f fusedCase) seededNorm(s *ops.Scope, dtype ops.DType) ops.Norm {
	if dtype != ops.Float64 {
		dtype = ops.Float32
	}
	perChannel := func(name string) torch.Tensor { return seededTensor(s, f.String()+name, dtype, f.shape[1]) }
	return ops.Norm{
		Weight: s.Leaf(perChannel("weight")), Bias: s.Leaf(s.Scale(perChannel("bias"), .25)),
		Mean: s.Scale(perChannel("mean"), .25), Var: s.Offset(perChannel("variance"), 1.5),
		Constants: &ops.NormConstants{Momentum: .25, Eps: 1e-3},
	}
}
