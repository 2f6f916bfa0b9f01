package devicecheck

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strings"

	torch "github.com/wangkuiyi/gotorch"

	"mp/model"
	"mp/ops"
	"mp/run/job"
)

// Legend: N batch size, S image size, K classes.

const (
	batchSize = 4
	imageSize = 128 // the only size that every model accepts
	classes   = 100
)

// variant is a precision and memory format in which models are checked, with its tolerances.
type variant struct {
	name      string
	options   model.Options
	inputType ops.DType
	logitsTol float64 // tolerance of the logits
	// gradientTol is looser. In float32, rounding crosses a few kinks of ReLU and max pooling. In
	// bfloat16, batch norm over few images amplifies it.
	gradientTol float64
}

func variants() []variant {
	return []variant{
		{"float64", model.Options{DType: ops.Float64}, ops.Float64, 1e-9, 1e-9},
		{"float32", model.Options{}, ops.Float32, 1e-4, 2e-2},
		{"float32 channels last", model.Options{ChannelsLast: true, Kernels: ops.Kernels{TunedGPULayers: true}}, ops.Float32, 1e-4, 2e-2},
		// With mp's custom convolution instead of libtorch's.
		{"float32 own convolution", model.Options{ChannelsLast: true, Kernels: ops.Kernels{OwnConv: true}}, ops.Float32, 1e-4, 2e-2},
		{"bfloat16", model.Options{ChannelsLast: true, Kernels: ops.Kernels{TunedGPULayers: true}}, ops.BFloat16, 1e-1, 6e-1},
		{"float16", model.Options{ChannelsLast: true, Kernels: ops.Kernels{TunedGPULayers: true}}, ops.Float16, 2e-2, 3e-1},
	}
}

// passResult holds the outputs of one forward and backward pass.
type passResult struct {
	logits, loss []float64
	grads        [][]float64 // by parameter, in name order
	flat         []byte      // the same gradients as the flat buffer of a training step
	statistics   [][]float64 // batch norm running statistics after the pass
}

// checkNetworks compares the logits, loss, gradients and running statistics of every model in every
// variant. It also checks that a second pass is bit-identical.
func (c *suite) checkNetworks(ctx context.Context) error {
	names := c.Networks
	if len(names) == 0 {
		names = model.Names()
	}
	for _, arch := range names {
		if !c.takeUnit() {
			continue
		}
		want, err := c.runPass(ctx, c.Host, arch, variants()[0])
		if err != nil {
			return fmt.Errorf("compute %s on the CPU: %w", arch, err)
		}
		for _, f := range variants() {
			if f.inputType == ops.BFloat16 && !c.Device.SupportsBF16() {
				continue
			}

			var got passResult
			err := c.runCheck(ctx, "networks, "+f.name, arch, f.logitsTol, func() (float64, error) {
				got, err = c.runPass(ctx, c.Device, arch, f)
				return max(relativeError(got.logits, want.logits), relativeError(got.loss, want.loss), maxRelativeError(got.statistics, want.statistics)), err
			})
			if err != nil {
				return err
			}
			if got.grads == nil {
				continue
			}

			err = c.runCheck(ctx, "gradients of networks, "+f.name, arch, f.gradientTol, func() (float64, error) {
				return relativeError(slices.Concat(got.grads...), slices.Concat(want.grads...)), nil
			})
			if err == nil && f.inputType != ops.Float64 {
				// A second pass must give bit-identical gradients.
				err = c.runCheck(ctx, "same bits twice, "+f.name, arch, 0, func() (float64, error) {
					again, err := c.runPass(ctx, c.Device, arch, f)
					if err == nil && !bytes.Equal(again.flat, got.flat) {
						return 1, nil
					}
					return 0, err
				})
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// runPass runs one forward and backward pass. Transformers run in evaluation mode, without
// drop-path, because another implementation would sample other masks.
// The device's float32 inputs, weights, logits and gradients are also passed to saveTensor.
func (c *suite) runPass(ctx context.Context, d *ops.Device, arch string, f variant) (p passResult, err error) {
	err = withModel(ctx, d, arch, f.options, func(s *ops.Scope, m *model.Model) error {
		size := int64(imageSize)
		if arch == job.ModelSmallNet { // Its stem has no stride, so larger images would dominate the suite's time.
			size = 32
		}
		x := seededTensor(s, "images", f.inputType, batchSize, 3, size, size)
		if f.options.ChannelsLast {
			x = s.ChannelsLast(x)
		}

		labels := make([]int64, batchSize)
		keys := make([]uint64, batchSize)
		for i := range labels {
			labels[i] = int64(7 * i % classes)
			keys[i] = uint64(i)
		}

		logits := m.Forward(s, x, model.Mode{Train: !job.FindModel(arch).Transformer, Keys: s.Keys(keys)})
		loss := s.CrossEntropy(logits, ops.From(s, labels, batchSize), 0, ops.ReduceMean)
		saves := d == c.Device && f.name == variants()[1].name
		if saves {
			c.saveTensor(s, arch+"/images", x)
			c.saveTensor(s, arch+"/logits", logits)
		}

		p.logits = ops.Values[float64](s, logits)
		p.loss = ops.Values[float64](s, loss)

		flatGrads := s.Zeros(m.Params.Buffer().Dtype(), m.Params.Len())
		s.GradInto(loss, m.Params, flatGrads, nil)
		if err := s.Err(); err != nil {
			return err
		}
		p.flat = make([]byte, m.Params.Len()*int64(ops.SizeOf(flatGrads.Dtype())))
		if err := ops.Read(flatGrads, p.flat); err != nil {
			return err
		}

		for _, q := range m.Params.Params() {
			at, n := m.Params.Span(q) // offset and length in the flat buffer
			g := unflattenGrad(s, s.Narrow(flatGrads, 0, at, n), q.Shape, f.options.ChannelsLast)
			p.grads = append(p.grads, ops.Values[float64](s, g))
			if saves {
				c.saveTensor(s, arch+"/gradients/"+q.Name, g)
				c.saveTensor(s, arch+"/weights/"+q.Name, q.Tensor())
			}
		}

		for _, q := range m.Buffers.Params() {
			p.statistics = append(p.statistics, ops.Values[float64](s, q.Tensor()))
		}
		return s.Err()
	})
	return p, err
}

// withModel runs f with a model whose weights are seeded by their names. With the model's own
// initialization, some gradients would be 0.
func withModel(ctx context.Context, d *ops.Device, arch string, o model.Options, f func(*ops.Scope, *model.Model) error) error {
	return d.Do(ctx, func(s *ops.Scope) error {
		o.Classes = classes
		m, err := model.New(s, arch, o)
		if err != nil {
			return err
		}
		defer m.Free()

		weights := map[string]model.Array{}
		for _, flat := range []*ops.Flat{m.Params, m.Buffers, m.Fixed} {
			for _, p := range flat.Params() {
				weights[p.Name] = seededWeight(p.Name, p.Shape)
			}
		}
		if _, err := m.Load(s, weights, model.Exact); err != nil {
			return err
		}
		return f(s, m)
	})
}

// seededWeight generates a parameter or buffer, scaled according to its role.
func seededWeight(name string, shape []int64) model.Array {
	n := ops.Numel(shape)
	scale := .1
	offset := 0.
	switch {
	case name == "pos_embed":
		scale = .5
	case len(shape) > 1: // Kaiming uniform, which preserves the scale of activations
		scale = math.Sqrt(6 / float64(n/shape[0]))
	case strings.HasSuffix(name, ".running_var"):
		scale = .5
		offset = 1
	case strings.HasSuffix(name, ".weight"):
		scale = .25
		offset = 1
	}

	a := model.Array{Shape: shape}
	for _, v := range seededValues(name, n) {
		a.Data = binary.LittleEndian.AppendUint32(a.Data, math.Float32bits(float32(offset+scale*v)))
	}
	return a
}

// unflattenGrad returns a parameter's gradient in its logical shape, given its slice of the flat
// buffer.
func unflattenGrad(s *ops.Scope, flat torch.Tensor, shape []int64, channelsLast bool) torch.Tensor {
	if channelsLast && len(shape) == 4 {
		return s.Permute(s.Reshape(flat, shape[0], shape[2], shape[3], shape[1]), 0, 3, 1, 2)
	}
	return s.Reshape(flat, shape...)
}
