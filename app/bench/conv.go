package bench

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	torch "github.com/wangkuiyi/gotorch"

	"mp/internal/host"
	"mp/internal/median"
	"mp/ops"
	"mp/run/job"
	"mp/run/result"
)

// Legend: N batch size, Ci and Co input and output channels, H input height and width, K kernel
// size.

// convLayer is one convolution of SimpleNet.
type convLayer struct {
	name                             string
	in, out, kernel, stride, padding int64
	size                             int64 // H for images of 128 x 128
	first                            bool  // the input is the image, which needs no gradient
}

func simpleNetConvolutions() []convLayer {
	return []convLayer{
		{name: "features.0", in: 3, out: 64, kernel: 7, stride: 2, padding: 3, size: 128, first: true},
		{name: "features.3", in: 64, out: 64, kernel: 1, stride: 1, size: 32},
		{name: "features.5", in: 64, out: 64, kernel: 3, stride: 1, padding: 1, size: 32},
		{name: "features.7", in: 64, out: 256, kernel: 1, stride: 1, size: 32},
		{name: "features.10", in: 256, out: 128, kernel: 1, stride: 1, size: 16},
		{name: "features.12", in: 128, out: 128, kernel: 3, stride: 1, padding: 1, size: 16},
		{name: "features.14", in: 128, out: 512, kernel: 1, stride: 1, size: 16},
	}
}

func (l convLayer) outputSize() int64 { return (l.size+2*l.padding-l.kernel)/l.stride + 1 }

func (l convLayer) geometry() ops.ConvGeometry {
	return ops.ConvGeometry{Stride: l.stride, Padding: l.padding}
}

func (l convLayer) String() string {
	return fmt.Sprintf("%s %d->%d k%d s%d %dx%d", l.name, l.in, l.out, l.kernel, l.stride, l.size, l.size)
}

// The implementations that are compared. They index the results of a round, which measures each
// once.
const (
	implOwn     = iota // mp's own convolution (--conv own)
	implPyTorch        // libtorch's convolution, as used by PyTorch
	implDefault        // mp's default: Winograd where it is faster, else libtorch
	numConvImpls
)

// Memory formats.
const (
	LayoutContiguous   = "contiguous"    // N C H W
	LayoutChannelsLast = "channels_last" // N H W C
)

// ConvOptions configures `mp bench conv`.
type ConvOptions struct {
	Batch, Repetitions, Threads int
	Layout, Precision           string

	Shapes    ConvShapes // of the check
	CheckOnly bool
	Run       string // directory of the run that stores the results; may be empty
}

// validate checks the options and fills in the default number of threads.
func (o *ConvOptions) validate() error {
	if o.Batch < 1 || o.Repetitions < 1 || o.Threads < 0 {
		return fmt.Errorf("%w: --batch-size and --repetitions must be at least 1, and --threads not negative", job.ErrConfig)
	}
	if !slices.Contains([]string{LayoutContiguous, LayoutChannelsLast}, o.Layout) {
		return fmt.Errorf("%w: --layout %q: choose %s or %s", job.ErrConfig, o.Layout, LayoutChannelsLast, LayoutContiguous)
	}
	if !slices.Contains([]string{job.FP32, job.BF16}, o.Precision) {
		return fmt.Errorf("%w: --precision %q: choose %s or %s", job.ErrConfig, o.Precision, job.FP32, job.BF16)
	}
	if o.Precision == job.BF16 && o.Layout == LayoutContiguous {
		return fmt.Errorf("%w: --precision %s requires channels last, as in training", job.ErrConfig, job.BF16)
	}
	o.Threads = cmp.Or(o.Threads, host.Local.Cores())
	return nil
}

// convCost is the time and peak memory of one forward and backward pass.
type convCost struct {
	seconds float64
	bytes   int64
}

// measureConv measures each convolution of SimpleNet and then a whole training step.
func measureConv(ctx context.Context, h Host, o ConvOptions) ([]Row, error) {
	var rows []Row
	// Over all convolutions: the sum of the times and the maximum of the memory.
	var all, largest convTotals
	for _, l := range simpleNetConvolutions() {
		rounds, err := measureLayer(ctx, o, l)
		if err != nil {
			return nil, fmt.Errorf("measure %v: %w", l, err)
		}
		var seconds, bytes convTotals
		for i, round := range rounds {
			for impl, m := range round {
				seconds.add(impl, i, m.seconds)
				all.add(impl, i, m.seconds)
				bytes.add(impl, i, float64(m.bytes))
				largest.updateMax(impl, i, float64(m.bytes))
			}
		}

		rows = append(rows, seconds.row(implOwn, l.String(), "ms", 1e3))
		if l.kernel == 3 {
			rows = append(rows, seconds.row(implDefault, l.String()+", Winograd", "ms", 1e3))
		}
		// Peak tensor memory.
		rows = append(rows, bytes.row(implOwn, l.name+" tensors", "MB", 1e-6))
		fmt.Fprintf(h.Progress, "%-36s %.2fx time, %.2fx memory\n", l, seconds.row(implOwn, "", "", 1).Ratio, bytes.row(implOwn, "", "", 1).Ratio)
	}

	rows = append(rows, all.row(implOwn, result.ConvTimeRow, "ms", 1e3), all.row(implDefault, "all convolutions, Winograd", "ms", 1e3),
		largest.row(implOwn, result.ConvMemoryRow, "MB", 1e-6))
	steps, err := compareConvSteps(ctx, o)
	if err != nil {
		return nil, err
	}
	return append(rows, steps...), nil
}

// convTotals holds one value per implementation and round.
type convTotals [numConvImpls][]float64

// at returns a pointer to a value, and grows t if necessary.
func (t *convTotals) at(impl, round int) *float64 {
	for len(t[impl]) <= round {
		t[impl] = append(t[impl], 0)
	}
	return &t[impl][round]
}

func (t *convTotals) add(impl, round int, v float64) { *t.at(impl, round) += v }

func (t *convTotals) updateMax(impl, round int, v float64) {
	*t.at(impl, round) = max(*t.at(impl, round), v)
}

// row compares an implementation with PyTorch's.
func (t *convTotals) row(impl int, name, unit string, scale float64) Row {
	return pairRow(name, unit, scale, t[impl], "PyTorch", t[implPyTorch])
}

// pairRow compares measurements v with the baseline's measurements p, pair by pair. It reports
// their medians, multiplied by scale, and the median of the ratios.
func pairRow(name, unit string, scale float64, v []float64, baseline string, p []float64) Row {
	return Row{Name: name, Value: median.Of(v) * scale, Unit: unit, Ratio: medianRatio(v, p), Baseline: fmt.Sprintf("%s %.4g", baseline, median.Of(p)*scale)}
}

// measureLayer measures each implementation once per round, in rotating order, after one warm-up
// round.
func measureLayer(ctx context.Context, o ConvOptions, l convLayer) ([][numConvImpls]convCost, error) {
	device, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: o.Threads})
	if err != nil {
		return nil, err
	}
	defer device.Close()
	defer ops.TrimMemory()

	var rounds [][numConvImpls]convCost
	err = device.Do(ctx, func(s *ops.Scope) error {
		b := newConvBench(s, o, l)
		impls := [numConvImpls]convFunc{
			implOwn: (*ops.Scope).OwnConv2d, implPyTorch: (*ops.Scope).LibtorchConv2d, implDefault: (*ops.Scope).Conv2d,
		}
		for i := range o.Repetitions + 1 {
			var round [numConvImpls]convCost
			for turn := range impls {
				impl := (i + turn) % len(impls)
				round[impl] = b.measurePass(s, impls[impl])
			}
			if err := context.Cause(ctx); err != nil || s.Err() != nil {
				return err
			}
			if i > 0 {
				rounds = append(rounds, round)
			}
		}
		return nil
	})
	return rounds, err
}

// convBench holds a layer's inputs and the gradient of its output.
type convBench struct {
	layer       convLayer
	x, w, b, dy torch.Tensor
	bytes       int64 // total size of the four tensors
}

// newConvBench creates random tensors for l, in the precision and layout of o.
func newConvBench(s *ops.Scope, o ConvOptions, l convLayer) *convBench {
	z := uint32(1)
	randomTensor := func(shape ...int64) torch.Tensor { // uniform in -1..1
		values := make([]float32, ops.Numel(shape))
		for i := range values {
			z = z*1664525 + 1013904223
			values[i] = float32(z)/(1<<31) - 1
		}
		return ops.From(s, values, shape...)
	}

	layout := func(t torch.Tensor) torch.Tensor {
		if o.Precision == job.BF16 {
			t = s.To(t, ops.BFloat16)
		}
		if o.Layout == LayoutChannelsLast {
			t = s.ChannelsLast(t)
		}
		return t
	}

	n := int64(o.Batch)
	b := &convBench{layer: l}
	b.x = layout(randomTensor(n, l.in, l.size, l.size))
	b.w = s.Leaf(layout(randomTensor(l.out, l.in, l.kernel, l.kernel)))
	b.b = s.Leaf(s.To(randomTensor(l.out), b.w.Dtype()))
	b.dy = layout(randomTensor(n, l.out, l.outputSize(), l.outputSize()))
	if !l.first {
		b.x = s.Leaf(b.x)
	}

	s.FreeExcept(b.x, b.w, b.b, b.dy)
	for _, t := range []torch.Tensor{b.x, b.w, b.b, b.dy} {
		if s.Err() == nil {
			b.bytes += ops.Numel(t.Shape()) * int64(ops.SizeOf(t.Dtype()))
		}
	}
	return b
}

// measurePass runs the layer forward and backward with conv, and returns the time and peak memory.
func (b *convBench) measurePass(s *ops.Scope, conv convFunc) convCost {
	c := s.Child()
	defer c.Close()
	inputs := []torch.Tensor{b.w, b.b}
	if !b.layer.first {
		inputs = append(inputs, b.x)
	}

	before := ops.HostMemory().Used
	ops.ResetPeak()
	start := time.Now()
	y := conv(c, b.x, b.w, b.b, b.layer.geometry())
	c.Pullback(y, b.dy, inputs...) // the backward pass
	return convCost{time.Since(start).Seconds(), ops.HostMemory().Peak - before + b.bytes}
}
