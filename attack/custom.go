package attack

import (
	"context"
	"fmt"
	"math"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Custom is the name under which New returns the user's own attack. WithFunction supplies its code.
const Custom = "your attack"

// Function is the user's loss or attack, which calls the victim's network itself. A loss returns one value [N] per
// image, and the logits [N K] of FunctionInput.Adversarial if it has computed them. An attack returns images [N C H W].
// s owns the results.
type Function func(s *ops.Scope, in FunctionInput) (result, logits torch.Tensor)

// FunctionInput is the argument of a Function.
type FunctionInput struct {
	Clean       torch.Tensor // [N C H W]
	Adversarial torch.Tensor // [N C H W]: the leaf at which a loss is evaluated; undefined for an attack
	Labels      torch.Tensor // int64 [N]
	Targets     torch.Tensor // int64 [N]; undefined if untargeted
	Keys        []uint64     // N: the samples' random keys, which differ from call to call
	Eps         float64

	batch *batchState
}

// Query returns v's output for x, which has one or more copies of the batch, and counts the passes.
func (in FunctionInput) Query(s *ops.Scope, v Victim, x torch.Tensor) torch.Tensor {
	bs := in.batch
	if bs.checkErr(s) != nil {
		return torch.Tensor{}
	}
	s.KeyNoise(s.Keys(bs.noiseKeys()))
	for i := range bs.queries {
		bs.addQueries(i, int(x.Shape()[0])/len(bs.labels))
	}
	return v.Logits(s, x)
}

// QueryClean is Query for the clean images, without a gradient. Later steps on the same samples reuse the result, which
// id identifies.
func (in FunctionInput) QueryClean(s *ops.Scope, v Victim, id int) torch.Tensor {
	bs := in.batch
	output, isCached := bs.cleanOutputs[id]
	if isCached && !bs.randomized {
		return s.Share(output.tensor)
	}
	if bs.cleanOutputs == nil {
		bs.cleanOutputs = map[int]ownedTensor{}
	}
	s.NoGrad(func() { output.set(s, in.Query(s, v, in.Clean)) })
	bs.cleanOutputs[id] = output
	return s.Share(output.tensor)
}

// RecordGradient adds a gradient to the diagnostics, if it has the shape of the images.
func (in FunctionInput) RecordGradient(s *ops.Scope, grad torch.Tensor) {
	if s.Err() == nil && slices.Equal(grad.Shape(), in.Clean.Shape()) {
		s.NoGrad(func() { in.batch.recordGradPeaks(s, s.To(maxAbs(s, grad), in.Clean.Dtype())) })
	}
}

// WithFunction returns an attack from New with f as its loss or, for Custom, as its code. See SupportsCustomLoss.
func WithFunction(a Attack, f Function) (Attack, error) {
	switch a := a.(type) {
	case ascent:
		a.customLoss = f
		return a, nil
	case apgd:
		a.customLoss = f
		return a, nil
	case custom:
		a.function = f
		return a, nil
	}
	return nil, fmt.Errorf("%w: this attack has no loss to replace", ErrConfig)
}

// newFunctionInput returns the argument of a Function's next call.
func (bs *batchState) newFunctionInput(s *ops.Scope, eps float64) FunctionInput {
	in := FunctionInput{Clean: bs.x, Labels: classTensor(s, bs.labels), Eps: eps, batch: bs}
	in.Keys = deriveKeys(bs.keys, streamFunction, 0, 0)
	for i := range in.Keys {
		in.Keys[i] = mix(in.Keys[i] + bs.countCall(i))
	}
	if bs.guideClasses != nil {
		in.Targets = classTensor(s, bs.guideClasses)
	} else if bs.targets != nil {
		in.Targets = classTensor(s, bs.targets)
	}
	return in
}

// countCall counts a Function's call for a sample, and returns their number. Unlike that of the queries, it does not
// depend on when QueryClean recomputes, and so not on the other samples.
func (bs *batchState) countCall(row int) uint64 {
	if bs.parent != nil {
		return bs.parent.countCall(bs.parentRows[row])
	}
	if bs.functionCalls == nil {
		bs.functionCalls = make([]uint64, len(bs.labels))
	}
	bs.functionCalls[row]++
	return bs.functionCalls[row]
}

// customObjective returns the objective of the loss f. Its logits are those of the victim on the iterate itself,
// whichever images the loss passes to the network.
func (bs *batchState) customObjective(f Function, eps float64) imageObjective {
	return func(s *ops.Scope, x torch.Tensor) (losses, logits torch.Tensor) {
		in := bs.newFunctionInput(s, eps)
		in.Adversarial = x
		if losses, logits = f(s, in); !ops.Defined(logits) {
			s.NoGrad(func() { logits = bs.query(s, x) })
		}
		return s.Call("nan_to_num", losses, -math.MaxFloat32), logits // a NaN could not be ranked
	}
}

// custom is the user's own attack.
type custom struct {
	function Function
	ball     ball
	restarts int // each attacks the samples that are not fooled yet
	goal     Goal
}

func newCustom(o Options) Attack {
	return custom{ball: ball{o.Norm, o.Eps}, restarts: max(o.Restarts, 1), goal: o.Goal}
}

// Perturb implements Attack. It fails if the function's images violate the threat model.
func (a custom) Perturb(ctx context.Context, s *ops.Scope, v Victim, b Batch) (Result, error) {
	if a.function == nil {
		return Result{}, fmt.Errorf("%w: name your attack as FILE.py:NAME", ErrConfig)
	}
	return runOnBatch(ctx, s, v, b, a.goal, a.runRestarts)
}

func (a custom) runRestarts(s *ops.Scope, bs *batchState) torch.Tensor {
	var result resultBuffer
	defer result.free()
	remaining := indexRange(len(bs.labels))
	for restart := 1; len(remaining) > 0 && s.Err() == nil; restart++ {
		c := s.Child()
		sub := bs.subset(c, remaining)
		x, _ := a.function(c, sub.newFunctionInput(c, a.ball.eps))
		c.Fail(a.ball.checkImages(c, x, sub.x))
		var unfooled []int
		if restart < a.restarts {
			for i, row := range sub.forward(c, x) {
				if !sub.isFooled(i, row) {
					unfooled = append(unfooled, remaining[i])
				}
			}
		}
		result.store(c, bs, remaining, cloneTensor(c, x))
		remaining = unfooled
		sub.free()
		c.Close()
	}
	return result.release(s, bs)
}

// The rounding errors of float32 that checkImages allows.
const (
	pixelTolerance = 0x1p-23 // of each value
	normTolerance  = 1e-4    // relative, of a sum over an image
)

// checkImages returns an error unless the images x are finite, in [0, 1], and in the ball around x0.
func (b ball) checkImages(s *ops.Scope, x, x0 torch.Tensor) error {
	x = s.To(x, ops.Float64)
	x0 = s.To(x0, ops.Float64)
	distances := b.distance(s, x, x0)
	overshoots := ball{norm: Linf}.distance(s, x, s.Clamp(x, 0, 1))
	if err := s.Err(); err != nil {
		return err
	}

	values := valuesPerImage(x)
	limit := b.eps*(1+normTolerance) + pixelTolerance*map[Norm]float64{Linf: 1, L2: math.Sqrt(values), L1: values}[b.norm]

	var problem string
	distance := slices.Max(distances)
	overshoot := slices.Max(overshoots)
	switch {
	case math.IsNaN(distance) || math.IsInf(distance, 0):
		problem = "a pixel is NaN or infinite: look for a division by a zero gradient"
	case distance > limit:
		problem = fmt.Sprintf("a perturbation has the %s norm %.6g, and eps is %.6g: project onto the ball of s.norm and s.eps, or change --norm and --eps",
			b.norm, distance, b.eps)
	case overshoot > pixelTolerance:
		problem = fmt.Sprintf("a pixel is outside [0, 1] by %.3g: return images.clamp(0, 1)", overshoot)
	default:
		return nil
	}
	return fmt.Errorf("%w: the attack violates the threat model: %s", ErrConfig, problem)
}
