package method

import (
	"fmt"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/model"
	"mp/ops"
)

// Network is a model that a method can call, with its preprocessing.
type Network struct {
	Model     *model.Model
	Mean, Std []float64 // normalize pixels in [0, 1]
	Size      int       // images are resized to it; 0 keeps their size
	IsEncoder bool      // its head is a placeholder, so a call returns its features
}

// weights are the tensors with which a network computes, in the order of its model's Params and Buffers.
type weights struct{ params, buffers []torch.Tensor }

// callNetwork computes node i, a call of a network on pixels x [M C H W]. It returns the logits [M K] in x's dtype.
func (r *run) callNetwork(s *ops.Scope, i int, x torch.Tensor) (y torch.Tensor) {
	op := r.method.program.Nodes[i].Op
	net := r.networkOf(i)
	m := net.Model
	if shape := x.Shape(); len(shape) != 4 || shape[0] == 0 || shape[0]%r.samples != 0 {
		s.Fail(fmt.Errorf("%w: %s of shape %v: want images, a multiple of the shard's %d", r.method.errInvalid(), op, shape, r.samples))
		return torch.Tensor{}
	}
	mode := model.Mode{DoubleBackward: r.method.uses[i]&twice != 0, AppendFeatures: r.method.hasFeatures[i] || net.IsEncoder}
	switch {
	case r.isDryRun && mode.AppendFeatures:
		y = s.Zeros(r.dtype, x.Shape()[0], int64(m.Classes()+r.featureCounts[m]))
	case r.isDryRun:
		y = s.Zeros(r.dtype, x.Shape()[0], int64(m.Classes()))
	case r.method.Kind == Training:
		y = r.callInTraining(s, i, x, mode)
	default:
		y = s.To(r.queryVictim(s, i, x, mode), r.dtype)
	}
	if mode.AppendFeatures {
		features := s.Contiguous(s.Call("slice.Tensor", y, 1, m.Classes()))
		if r.method.hasFeatures[i] {
			r.features[i] = r.scope.Share(features)
		}
		y = s.Contiguous(s.Narrow(y, 1, 0, int64(m.Classes())))
		if net.IsEncoder {
			y = features
		}
	}
	if op == opNet && r.method.inputOp(i) == opAdversarial {
		r.out.Logits = r.scope.Share(y)
	}
	return y
}

// networkOf returns the network of call i.
func (r *Runner) networkOf(i int) Network {
	if r.method.program.Nodes[i].Op == opTeacher {
		return r.Teacher
	}
	return r.Net
}

// checkFeatures counts the features of the networks, and fails if they do not suit the method.
func (r *Runner) checkFeatures() error {
	r.featureCounts = map[*model.Model]int{}
	for _, m := range []*model.Model{r.Net.Model, r.Teacher.Model} {
		if m != nil {
			r.featureCounts[m] = model.FeatureCount(m.Arch, m.Graph())
		}
	}
	return r.method.CheckSizes(Sizes{Features: r.featureCounts[r.Net.Model], TeacherFeatures: r.featureCounts[r.Teacher.Model]})
}

// callInTraining returns the output of network call i of a training method.
//
// No call modifies a tensor that an earlier one has used, because that call's backward pass may still need it: one
// with batch statistics works on a copy of the running statistics, which mode "train" passes on to later calls.
func (r *run) callInTraining(s *ops.Scope, i int, x torch.Tensor, mode model.Mode) torch.Tensor {
	n := r.method.program.Nodes[i]
	use := r.method.uses[i]
	s.Fail(r.ctx.Err())
	r.OnProgress()

	net := r.networkOf(i)
	w := weights{}
	switch {
	case n.Op == opTeacher, n.Op == opEMA && r.in.IsValidation: // The model has the EMA during validation.
		w = weights{r.viewsOf(net.Model.Params, net.Model.Params.Buffer()), r.viewsOf(net.Model.Buffers, net.Model.Buffers.Buffer())}
	case n.Op == opEMA:
		w = weights{r.viewsOf(net.Model.Params, r.EMA.Weights()), r.viewsOf(net.Model.Buffers, r.EMA.Statistics())}
	default:
		statistics := r.out.Statistics
		mode.Train = n.Args[1] != modeEval && !r.in.IsValidation
		if mode.Train {
			mode.Keys = r.imageKeys(s, i, x.Shape()[0])
			statistics = r.scope.Scale(statistics, 1)
		}
		if n.Args[1] == modeTrain {
			r.out.Statistics = statistics
		}
		w = weights{r.paramsOf(s, n, use), r.viewsOf(net.Model.Buffers, statistics)}
	}
	s.Fail(r.scope.Err())
	if s.Err() != nil {
		return torch.Tensor{}
	}

	defer net.Model.Params.Substitute(w.params)()
	defer net.Model.Buffers.Substitute(w.buffers)()
	needsWeightGradient := n.Op == opNet && use&forWeights != 0
	onlyInputGradient := use&twice == 0 && !needsWeightGradient
	return s.To(r.forward(s, net, x, mode, onlyInputGradient), r.dtype)
}

// copyStride separates the keys of a sample's copies. It is an arbitrary odd number, unrelated to SplitMix64's increment.
const copyStride int64 = 0x2545f4914f6cdd1d

// imageKeys returns a key for each of the images, a multiple of N, of network call i.
func (r *run) imageKeys(s *ops.Scope, i int, images int64) torch.Tensor {
	keys := r.keysOf(s, i)
	if images == r.samples {
		return keys
	}
	copies := s.Reshape(s.Call("arange", images/r.samples, ops.Int64, nil, s.Device()), -1, 1)
	return s.Reshape(s.Call("add.Tensor", keys, copies, copyStride), -1)
}

// paramsOf returns the parameters for a call of the network in training. They require grad only if a backward pass
// wants their gradients, which saves the memory of the layers' inputs in an attack.
func (r *run) paramsOf(s *ops.Scope, n model.ProgramNode, use gradientUse) []torch.Tensor {
	flat := r.Net.Model.Params
	params := flat.Leaves()
	if use&forWeights == 0 {
		params = slices.Clone(r.viewsOf(flat, flat.Buffer()))
	}
	if at, ok := n.Args[2].(int); ok {
		for k, step := range r.perturbations[at] {
			if ops.Defined(step) {
				params[k] = s.Add(params[k], step)
			}
		}
	}
	return params
}

// viewsOf is Flat.Views, cached for the run.
func (r *run) viewsOf(f *ops.Flat, buffer torch.Tensor) []torch.Tensor {
	if r.views[buffer] == nil {
		r.views[buffer] = f.Views(r.scope, buffer)
		r.scope.WeightCache().AddViews(f, buffer, r.views[buffer])
	}
	return r.views[buffer]
}

// forward preprocesses pixels x and returns the logits, computed in the job's precision.
func (r *run) forward(s *ops.Scope, net Network, x torch.Tensor, mode model.Mode, onlyInputGradient bool) torch.Tensor {
	x = s.To(x, r.dtype)
	if size := int64(net.Size); size > 0 && s.Err() == nil && !slices.Equal(x.Shape()[2:], []int64{size, size}) {
		x = s.Call("upsample_bilinear2d", x, []int64{size, size}, false)
	}
	if r.ChannelsLast {
		x = s.ChannelsLast(x)
	} else {
		x = s.Contiguous(x)
	}
	target := attack.Net{Mean: net.Mean, Std: net.Std, DType: r.DType}
	target.Forward = func(s *ops.Scope, z torch.Tensor) torch.Tensor { return net.Model.Forward(s, z, mode) }
	if r.Scaler == nil {
		return target.Logits(s, x)
	}
	if onlyInputGradient { // Each sample's gradient is scaled by itself, as in the built-in attacks.
		target.Scaling = ops.Scaling{Scale: r.sampleScale(s), Coupled: mode.Train}
		return target.Logits(s, x)
	}
	return target.Forward(s, s.To(target.Normalize(s, x), r.DType))
}
