package eval

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack/measure"
	"mp/data/input"
	"mp/model"
	"mp/model/network"
	"mp/ops"
	"mp/ops/pixel"
	"mp/run/job"
)

// Legend: N images, C channels, S size, K classes.

// Models holds a session's networks, built on a device.
type Models struct {
	Device *ops.Device
	All    []*model.Model

	session *Session
}

// LoadModels opens the device and builds every network with its options and frozen weights. The caller must close the
// result.
func (s *Session) LoadModels(ctx context.Context, options func(Network) model.Options) (*Models, error) {
	device, err := s.OpenDevice()
	if err != nil {
		return nil, err
	}

	m := &Models{Device: device, session: s}
	s.fastPaths = device.FastPaths()
	s.warnOfFallbacks()

	err = device.Do(ctx, func(scope *ops.Scope) error {
		for _, n := range s.Networks {
			built, err := n.Build(scope, options(n))
			if err != nil {
				return fmt.Errorf("load %s: %w", n.Path, err)
			}
			built.FreezeWeights()
			m.All = append(m.All, built)
		}
		return nil
	})
	if err != nil {
		m.Close()
		return nil, err
	}
	return m, nil
}

// warnOfFallbacks adds a warning for each fallback that has changed the device's rounding so far.
func (s *Session) warnOfFallbacks() {
	if s.fastPaths == nil {
		return
	}
	for _, text := range measure.RoundingWarnings(s.fastPaths) {
		s.AddWarning(text)
	}
}

// Close frees the models and the device.
func (m *Models) Close() {
	m.session.warnOfFallbacks()
	_ = m.Device.Do(context.Background(), func(*ops.Scope) error { // on an error, closing the device frees the models
		for _, built := range m.All {
			built.Free()
		}
		return nil
	})
	m.Device.Close()
}

// Inference configures how networks compute their logits.
type Inference struct {
	Batch     int
	Conv      string // convolution kernels: job.ConvLibrary for libtorch's, or job.ConvOwn for mp's
	Precision string // job.FP32, TF32, BF16 or FP16; empty: as in each network's validation
	Mirror    bool   // average the logits over the image and its mirror image

	FreeRounding bool // the logits need not have the bits of a run's validation
}

// NoTF32Note explains why a result has another precision than the requested one.
const NoTF32Note = "--precision tf32 needs a GPU of compute capability 8.0 or later, so the results are in fp32"

// Ensemble predicts with the mean of its networks' probabilities. An ensemble of one network
// returns its logits unchanged.
type Ensemble struct {
	*Models
	networks  []Network
	inference Inference

	chunks  model.ChunkRange // zero unless Logits may split a batch; see chunks.go
	threads []*ops.Device    // one for each thread of Device; opened on first use

	keepFeatures bool      // Logits also sets features
	features     []float32 // [N D]: the last batch's inputs to the classifier head
}

// LoadEnsemble loads the networks for inference. The caller must close the result.
func (s *Session) LoadEnsemble(ctx context.Context, c Inference) (*Ensemble, error) {
	purpose := network.ForEvaluation
	if c.FreeRounding {
		purpose = network.ForPrediction
	}

	models, err := s.LoadModels(ctx, func(n Network) model.Options {
		spec, _ := n.Job()
		spec.Conv = c.Conv
		return model.Options{ChannelsLast: true, Kernels: network.SelectKernels(spec, purpose)}
	})
	if err != nil {
		return nil, err
	}

	if c.Precision == job.TF32 && !models.Device.SupportsTF32() {
		s.Note(NoTF32Note)
		c.Precision = job.FP32
	}

	s.UseExactPixels(len(s.Networks))
	e := &Ensemble{Models: models, networks: s.Networks, inference: c}
	s.precision = e.precision(0)
	if err := e.prepareChunks(ctx); err != nil {
		e.Close()
		return nil, err
	}
	return e, nil
}

// Close frees the models and the devices.
func (e *Ensemble) Close() {
	for _, d := range e.threads {
		d.Close()
	}
	e.Models.Close()
}

// precision returns the precision in which a network runs: the configured one, else that of its
// validation, else float32.
func (e *Ensemble) precision(network int) string {
	return cmp.Or(e.inference.Precision, e.networks[network].Meta.Images.Precision, job.FP32)
}

// Logits returns the ensemble's logits or log-probabilities [N K], followed by each network's logits if there are several.
func (e *Ensemble) Logits(ctx context.Context, b Batch) ([][]float32, error) {
	if chunks := e.splitBatch(b); len(chunks) > 1 {
		return e.classifyChunks(ctx, chunks)
	}
	return e.classify(ctx, e.Device, b)
}

// classify is Logits on one device.
func (e *Ensemble) classify(ctx context.Context, d *ops.Device, b Batch) ([][]float32, error) {
	return e.computeLogits(ctx, d, func(s *ops.Scope, i int) torch.Tensor {
		x := normalizeBatch(s, b, i, e.networks[i].Transform.Input)
		x = s.To(x, network.DType(e.precision(i)))

		var logits torch.Tensor
		if e.keepFeatures {
			var features torch.Tensor
			features, logits = e.All[i].Features(s, x)
			e.features = ops.Values[float32](s, s.Contiguous(features))
		} else {
			logits = e.All[i].Forward(s, x, model.Mode{})
		}
		logits = s.To(logits, ops.Float32)
		if e.inference.Mirror {
			logits = s.Scale(s.Add(logits, s.To(e.All[i].Forward(s, s.Flip(x, 3), model.Mode{}), ops.Float32)), .5)
		}
		return logits
	})
}

// networkLogits returns network i's logits [N K] for images x [N C S S] in [0, 1] of any size.
func (e *Ensemble) networkLogits(s *ops.Scope, i int, x torch.Tensor, channels int) torch.Tensor {
	return s.To(measure.Net(e.All[i], e.networks[i].Transform.Input, channels, e.precision(i)).Logits(s, x), ops.Float32)
}

// computeLogits is classify with a custom forward pass.
func (e *Ensemble) computeLogits(ctx context.Context, d *ops.Device, forward func(s *ops.Scope, network int) torch.Tensor) (out [][]float32, err error) {
	err = d.DoWithOOMRetry(ctx, func(s *ops.Scope) error {
		out = nil
		s.NoGrad(func() {
			combined, perNetwork := e.combineLogits(s, forward)
			for _, logits := range append([]torch.Tensor{combined}, perNetwork...) {
				out = append(out, ops.Values[float32](s, logits))
			}
		})
		return s.Err()
	})
	return out, err
}

// combineLogits runs every network and returns the logarithm of their mean probabilities, and their
// individual logits. For a single network it returns only its logits.
func (e *Ensemble) combineLogits(
	s *ops.Scope, forward func(s *ops.Scope, network int) torch.Tensor,
) (combined torch.Tensor, perNetwork []torch.Tensor) {
	for i := range e.All {
		s.TF32(e.precision(i) == job.TF32)
		perNetwork = append(perNetwork, forward(s, i))
	}
	if len(perNetwork) == 1 {
		return perNetwork[0], nil
	}
	sum := s.Softmax(perNetwork[0], 1)
	for _, logits := range perNetwork[1:] {
		sum = s.Add(sum, s.Softmax(logits, 1))
	}
	return s.Log(s.Clamp(s.Scale(sum, 1/float64(len(perNetwork))), 1e-37, 1)), perNetwork
}

// normalizeBatch returns a network's input [N C S S].
func normalizeBatch(s *ops.Scope, b Batch, network int, in input.Spec) torch.Tensor {
	exact := b.ExactFor(network)
	if exact == nil {
		return normalizedInput(s, b.Pixels[network], in)
	}
	perChannel := func(values []float64) torch.Tensor {
		return s.To(ops.Constant(s, values, 1, int64(in.Channels), 1, 1), ops.Float32)
	}
	x := measure.Batch{Exact: exact}.Tensor(s, in, ops.Float32)
	return s.Div(s.Sub(x, perChannel(in.Mean)), perChannel(in.Std))
}

// normalizedInput converts RGB bytes [N S S 3] to the network input [N C S S], with the same
// rounding as the validation loader.
func normalizedInput(s *ops.Scope, rgb []byte, in input.Spec) torch.Tensor {
	spec := pixel.OutSpec{RecordSize: in.Size, Size: in.Size, DType: pixel.F32, Layout: pixel.NHWC}
	spec = spec.Normalized(in.Mean[:in.Channels], in.Std[:in.Channels])
	if s.Device().IsCPU() && in.Channels == 3 {
		return s.Permute(gatherOnHost(s, rgb, spec), 0, 3, 1, 2)
	}

	mean, scale := spec.Factors()
	size := int64(in.Size)
	channels := int64(in.Channels)
	images := int64(len(rgb) / spec.RecordBytes())
	x := s.To(ops.From(s, measure.SelectChannels(rgb, in.Channels), images, size, size, channels), ops.Float32)
	s.Call("sub_.Tensor", x, ops.From(s, mean[:channels], channels))
	s.Call("mul_.Tensor", x, ops.From(s, scale[:channels], channels))
	return s.Permute(x, 0, 3, 1, 2)
}

// gatherOnHost returns the normalized images [N S S 3]. The loader's kernel makes one pass over them, where libtorch needs four.
func gatherOnHost(s *ops.Scope, rgb []byte, spec pixel.OutSpec) torch.Tensor {
	index := make([]int32, len(rgb)/spec.RecordBytes())
	for i := range index {
		index[i] = int32(i)
	}
	size := int64(spec.Size)
	x := s.Call("new_empty", s.Zeros(ops.Float32, 0), []int64{int64(len(index)), size, size, 3})
	if s.Err() != nil {
		return x
	}

	values, err := ops.Bytes(x)
	if err == nil {
		warps := slices.Repeat([]pixel.Warp{pixel.IdentityOf(spec.Size, spec.Size)}, len(index))
		err = pixel.Gather(values, rgb, index, warps, spec)
	}
	if err != nil {
		s.Fail(fmt.Errorf("normalize images: %w", err))
	}
	return x
}
