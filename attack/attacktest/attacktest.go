// Package attacktest is the conformance suite for attacks. It checks that the result stays within
// eps and in [0, 1], that it depends on a sample's key but not on the rest of the batch, and that
// the network is unchanged.
//
// It is for tests only and imports attack and ops. Start reading at Run.
package attacktest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/ops"
)

// Case is an attack to be tested.
type Case struct {
	Name    string
	Options attack.Options
	// Unclipped is set if the result may be outside [0, 1], as for the course attack.
	Unclipped bool
	// MaxEpsMultiple is the largest allowed perturbation norm, in units of eps; 0 means 1.
	MaxEpsMultiple float64
}

// Dimensions of the test batch.
const (
	samples   = 6
	classes   = 5
	imageSize = 12
)

// Run runs the conformance suite on one attack.
func Run(t *testing.T, c Case) {
	first := c.runBaseline(t)
	for _, test := range []struct {
		name string
		f    func(*testing.T, Case)
	}{
		{"stays in the ball", first.checkWithinBall},
		{"is independent of the batch", first.checkBatchIndependent},
		{"does not modify the network", first.checkNetworkUnchanged},
		{"works in every precision and layout", checkPrecisions},
		{"stops when cancelled", checkCancellation},
		{"rejects invalid input", checkRejectsInvalidInput},
	} {
		t.Run(test.name, func(t *testing.T) { test.f(t, c) })
	}
}

// WithDevice runs f on a single-threaded CPU device and fails the test on an error.
func WithDevice(t *testing.T, f func(s *ops.Scope) error) {
	t.Helper()
	d, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	if err := d.Do(context.Background(), f); err != nil {
		t.Fatal(err)
	}
}

// Network is a small network with the common layer types: convolution, batch norm, ReLU, max-pool
// and linear.
type Network struct {
	Params, Buffers *ops.Flat
	params          [5]*ops.Param
	buffers         [2]*ops.Param
	dtype           ops.DType
}

// NewNetwork returns a Network with seeded weights. The caller must free it.
func NewNetwork(s *ops.Scope, d ops.DType) (*Network, error) {
	n := &Network{dtype: d}
	n.params = [5]*ops.Param{
		{Name: "conv.weight", Shape: []int64{8, 3, 3, 3}},
		{Name: "norm.weight", Shape: []int64{8}}, {Name: "norm.bias", Shape: []int64{8}},
		{Name: "fc.weight", Shape: []int64{classes, 8 * 6 * 6}}, {Name: "fc.bias", Shape: []int64{classes}},
	}
	n.buffers = [2]*ops.Param{{Name: "norm.mean", Shape: []int64{8}}, {Name: "norm.var", Shape: []int64{8}}}
	var err error
	if n.Params, err = ops.NewFlat(s, n.params[:], d, false, true); err != nil {
		return nil, err
	}
	if n.Buffers, err = ops.NewFlat(s, n.buffers[:], d, false, false); err != nil {
		n.Params.Free()
		return nil, err
	}
	for i, p := range n.params {
		scale := .4
		offset := 0.0
		if p.Name == "norm.weight" {
			scale = .2
			offset = 1
		}
		s.CopyInto(p.Tensor(), s.Offset(s.Scale(noise(s, p.Shape, i), scale), offset))
	}
	for i, p := range n.buffers {
		s.CopyInto(p.Tensor(), s.Offset(s.Scale(noise(s, p.Shape, 10+i), .2), float64(i)))
	}
	return n, s.Err()
}

// noise returns a seeded tensor of uniform values in [-1, 1).
func noise(s *ops.Scope, shape []int64, seed int) torch.Tensor {
	return s.Reshape(s.Uniform(s.Zeros(ops.Float64, 1, ops.Numel(shape)), s.Keys([]uint64{uint64(seed) + 77})), shape...)
}

// Free releases the weights.
func (n *Network) Free() {
	n.Params.Free()
	n.Buffers.Free()
}

// Net returns the network as a victim that computes in the given dtype.
func (n *Network) Net(compute ops.DType) *attack.Net {
	return &attack.Net{
		Mean: []float64{.5, .4, .6}, Std: []float64{.25, .2, .3}, DType: compute,
		Forward: func(s *ops.Scope, z torch.Tensor) torch.Tensor {
			y := s.Conv2d(z, n.params[0].Tensor(), torch.Tensor{}, ops.ConvGeometry{Padding: 1})
			y = s.BatchNorm(y, ops.Norm{
				Weight: n.params[1].Tensor(), Bias: n.params[2].Tensor(), Mean: n.buffers[0].Tensor(), Var: n.buffers[1].Tensor(),
			}, false)
			y = s.MaxPool2d(s.ReLU(y), 2, 2, 0)
			return s.Linear(s.Reshape(s.Contiguous(y), -1, 8*6*6), n.params[3].Tensor(), n.params[4].Tensor())
		},
	}
}

// Batch returns the test batch. Its labels are the network's predictions, except that the last
// sample is misclassified.
func (n *Network) Batch(s *ops.Scope) attack.Batch {
	x := s.Clamp(s.Offset(s.Scale(noise(s, []int64{samples, 3, imageSize, imageSize}, 5), .6), .5), 0, 1) // some values are 0 or 1
	x = s.To(x, n.dtype)
	b := attack.Batch{X: x, Labels: make([]int64, samples), Targets: make([]int64, samples)}
	var ids []int32
	s.NoGrad(func() {
		_, at := s.TopK(n.Net(0).Logits(s, x), 1)
		copy(b.Labels, ops.Values[int64](s, at))
	})
	b.Labels[samples-1] = (b.Labels[samples-1] + 1) % classes
	for i, l := range b.Labels {
		b.Targets[i] = (l + 2) % classes
		ids = append(ids, int32(100+i))
	}
	b.Keys = attack.Keys(1, 2, ids)
	return b
}

// selectSamples returns the given samples of a batch.
func selectSamples(s *ops.Scope, b attack.Batch, at []int) attack.Batch {
	index := make([]int64, len(at))
	out := attack.Batch{}
	for i, r := range at {
		index[i] = int64(r)
		out.Labels = append(out.Labels, b.Labels[r])
		out.Targets = append(out.Targets, b.Targets[r])
		out.Keys = append(out.Keys, b.Keys[r])
	}
	out.X = s.Rows(b.X, ops.From(s, index, int64(len(index))))
	return out
}

// run attacks a batch with the case's attack.
func (c Case) run(t *testing.T, s *ops.Scope, v attack.Victim, b attack.Batch) (attack.Result, []float64) {
	t.Helper()
	a, err := attack.New(c.Name, c.Options)
	if err != nil {
		t.Fatal(err)
	}
	res, err := a.Perturb(context.Background(), s, v, b)
	if err != nil {
		t.Fatal(err)
	}
	return res, ops.Values[float64](s, res.X)
}

// withNetwork runs f with a new Network on a CPU device.
func withNetwork(t *testing.T, d ops.DType, f func(s *ops.Scope, n *Network)) {
	t.Helper()
	WithDevice(t, func(s *ops.Scope) error {
		n, err := NewNetwork(s, d)
		if err != nil {
			return err
		}
		defer n.Free()
		f(s, n)
		return s.Err()
	})
}

// baseline records one attack on the full batch in float64.
type baseline struct {
	clean, images  []float64
	queries        []int
	before, after  [][]byte // weights, statistics and the batch
	paramsWithGrad []string // parameters that have a gradient after the attack
}

// runBaseline runs the case's attack on the full batch, and records the state before and after it.
func (c Case) runBaseline(t *testing.T) baseline {
	t.Helper()
	var a baseline
	withNetwork(t, ops.Float64, func(s *ops.Scope, n *Network) {
		b := n.Batch(s)
		read := func() [][]byte {
			var out [][]byte
			for _, f := range []*ops.Flat{n.Params, n.Buffers} {
				for _, p := range f.Params() {
					v, err := f.ReadParam(p)
					if err != nil {
						t.Fatal(err)
					}
					out = append(out, v)
				}
			}
			return append(out, fmt.Append(nil, ops.Values[float64](s, b.X), b.Labels, b.Targets, b.Keys))
		}

		a.clean = ops.Values[float64](s, b.X)
		a.before = read()
		res, images := c.run(t, s, n.Net(0), b)
		a.images = images
		a.queries = res.Queries
		a.after = read()

		for _, p := range n.Params.Params() {
			// A missing gradient has no valid dtype.
			if info, err := ops.Describe(p.Tensor().Grad()); err == nil && info.DType == n.dtype {
				a.paramsWithGrad = append(a.paramsWithGrad, p.Name)
			}
		}
	})
	return a
}

func (a baseline) checkWithinBall(t *testing.T, c Case) {
	moved := false
	for i := range samples {
		var distance, squares, sum float64
		for j := i * len(a.images) / samples; j < (i+1)*len(a.images)/samples; j++ {
			d := a.images[j] - a.clean[j]
			if c.Unclipped {
				d /= []float64{.25, .2, .3}[j/imageSize/imageSize%3]
			} else if !(a.images[j] >= 0 && a.images[j] <= 1) {
				t.Fatalf("sample %d has the value %g, want one in [0, 1]", i, a.images[j])
			}
			distance = max(distance, math.Abs(d))
			squares += d * d
			sum += math.Abs(d)
		}

		moved = moved || squares > 0
		switch c.Options.Norm {
		case attack.L2:
			distance = math.Sqrt(squares)
		case attack.L1:
			distance = sum
		}
		if reach := max(c.MaxEpsMultiple, 1) * c.Options.Eps; !(distance <= reach*(1+1e-9)) {
			t.Errorf("sample %d has a perturbation of norm %g, want at most %g", i, distance, reach)
		}
		if a.queries[i] < 1 {
			t.Errorf("sample %d has no queries", i)
		}
	}
	if !moved {
		t.Error("no image was changed")
	}
}

// tolerance is how much a float64 image may differ between batches. libtorch chooses the order of
// sums, such as an image's norm, by the shape of the entire tensor.
func (c Case) tolerance() float64 {
	if c.Options.Norm != attack.Linf {
		return 1e-7
	}
	return 1e-14
}

// checkBatchIndependent repeats the attack, and runs it on subsets and permutations of the batch.
func (a baseline) checkBatchIndependent(t *testing.T, c Case) {
	withNetwork(t, ops.Float64, func(s *ops.Scope, n *Network) {
		b := n.Batch(s)
		want := a.images
		_, again := c.run(t, s, n.Net(0), b)
		if !slices.Equal(want, again) {
			t.Error("a second run produced different images")
		}
		size := len(want) / samples
		for _, at := range [][]int{{4}, {3, 0}, {5, 2, 1, 0, 3, 4}} {
			_, got := c.run(t, s, n.Net(0), selectSamples(s, b, at))
			for i, r := range at {
				maxDiff := 0.0
				for j := range size {
					maxDiff = max(maxDiff, math.Abs(got[i*size+j]-want[r*size+j]))
				}
				if maxDiff > c.tolerance() {
					t.Errorf("sample %d in the batch %v differs by %g from its result in the full batch", r, at, maxDiff)
				}
			}
		}
	})
}

// checkNetworkUnchanged compares weights, statistics and gradients before and after the attack.
func (a baseline) checkNetworkUnchanged(t *testing.T, _ Case) {
	for i, v := range a.after {
		if !bytes.Equal(v, a.before[i]) {
			t.Errorf("the attack changed part %d of network and batch", i)
		}
	}
	for _, name := range a.paramsWithGrad {
		t.Errorf("%s has a gradient", name)
	}
}

// checkPrecisions runs the attack in float32 and bfloat16, with both memory layouts.
func checkPrecisions(t *testing.T, c Case) {
	withNetwork(t, ops.Float32, func(s *ops.Scope, n *Network) {
		b := n.Batch(s)
		for _, p := range []struct {
			name         string
			compute      ops.DType
			channelsLast bool
		}{{"float32", 0, false}, {"float32, channels last", 0, true}, {"bfloat16, channels last", ops.BFloat16, true}} {
			in := b
			if p.channelsLast {
				in.X = s.ChannelsLast(b.X)
			}
			res, got := c.run(t, s, n.Net(p.compute), in)
			info, err := ops.Describe(res.X)
			if err != nil {
				t.Fatal(err)
			}
			if info.DType != ops.Float32 {
				t.Errorf("%s: the result is of type %d, want float32", p.name, info.DType)
			}

			clean := ops.Values[float64](s, b.X)
			for i := range got {
				d := math.Abs(got[i] - clean[i])
				if c.Unclipped {
					d /= .3
				}
				withinEps := d <= max(c.MaxEpsMultiple, 1)*c.Options.Eps*1.001+1e-6
				isPixel := got[i] >= 0 && got[i] <= 1
				inRange := c.Unclipped || isPixel
				if !withinEps || !inRange {
					t.Fatalf("%s: value %d went from %g to %g", p.name, i, clean[i], got[i])
				}
			}
		}
	})
}

// checkCancellation cancels the context before a short attack and during each of its forward
// passes. The attack must return the context's error, without using the results of a step that did
// not run.
func checkCancellation(t *testing.T, c Case) {
	c.Options.Steps = min(c.Options.Steps, 3)
	withNetwork(t, ops.Float32, func(s *ops.Scope, n *Network) {
		a, err := attack.New(c.Name, c.Options)
		if err != nil {
			t.Fatal(err)
		}
		b := n.Batch(s)
		for cancelAt := range 40 {
			ctx, cancel := context.WithCancel(context.Background())
			net := n.Net(0)
			passes := 0
			forward := net.Forward
			net.Forward = func(s *ops.Scope, z torch.Tensor) torch.Tensor {
				passes++
				if passes == cancelAt {
					cancel()
				}
				return forward(s, z)
			}
			if cancelAt == 0 {
				cancel()
			}

			d := s.Child() // FreeExcept, unlike Close, does not pass the expected error to s
			_, err := a.Perturb(ctx, d, net, b)
			d.FreeExcept()
			canceled := ctx.Err() != nil
			cancel()

			unexpectedErr := err != nil && !(canceled && errors.Is(err, context.Canceled))
			ignoredCancel := cancelAt == 0 && err == nil
			if unexpectedErr || ignoredCancel {
				t.Fatalf("cancelled at pass %d: got %v, want context.Canceled", cancelAt, err)
			}
			if !canceled {
				return
			}
		}
	})
}

func checkRejectsInvalidInput(t *testing.T, c Case) {
	withNetwork(t, ops.Float32, func(s *ops.Scope, n *Network) {
		b := n.Batch(s)
		short := b
		short.Labels = b.Labels[:2]
		a, err := attack.New(c.Name, c.Options)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := a.Perturb(context.Background(), s, n.Net(0), short); !errors.Is(err, attack.ErrConfig) {
			t.Errorf("with 2 labels for %d images: got %v, want ErrConfig", samples, err)
		}
		for _, bad := range []func(*attack.Options){
			func(o *attack.Options) { o.Eps = 0 }, func(o *attack.Options) { o.Eps = math.Inf(1) }, func(o *attack.Options) { o.Steps = 0 },
			func(o *attack.Options) { o.StepSize = -1 }, func(o *attack.Options) { o.Restarts = -1 },
		} {
			o := c.Options
			bad(&o)
			if _, err := attack.New(c.Name, o); !errors.Is(err, attack.ErrConfig) {
				t.Errorf("%+v: got %v, want ErrConfig", o, err)
			}
		}
	})
}
