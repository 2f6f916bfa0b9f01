package measure

import (
	"context"
	"slices"
	"time"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/attack/method"
	"mp/internal/lists"
	"mp/ops"
	"mp/run/job"
)

// Legend: N images, C channels, S image size, K classes.
//
// The work around an attack runs as stages of an attack.Workspace, each with one upload and one download, so that a batch
// with CUDA graphs takes few launches.

// Tensors of a batch's workspace, besides those of package attack.
const (
	batchBytes      = "batch"            // the samples' keys, labels and pixels
	cleanLogits     = "clean logits"     // float64 [N K]
	measurements    = "measurements"     // float64: the values that evaluate reads, concatenated
	float32Images   = "float32 images"   // the adversarial images, contiguous [N C S S]
	quantizedBytes  = "quantised images" // the bytes of such a tensor
	quantizedLogits = "quantised logits" // float64 [N K]
)

// batchRun is the state of one call of Networks.Attack.
type batchRun struct {
	Networks
	config            Config
	batch             Batch
	victim, evaluated attack.Victim
	workspace         *attack.Workspace
	function          *method.Runner // of Config.Function, or nil
	isStaged          bool
	clean             []float64     // logits [N K]
	paused            time.Duration // in BeforeForward
}

// prepare selects the workspace, and returns the form of the attack to run. A GPU uses the staged form with and without
// graphs, so that they do not change the results.
func (r *batchRun) prepare(s *ops.Scope, general attack.Attack) attack.Attack {
	images := len(r.batch.IDs)
	rescalesOnHost := r.Precision == job.FP16
	r.isStaged = !s.Device().IsCPU() && !rescalesOnHost && attack.NewStaged(general, nil, images) != nil
	if r.isStaged {
		if kept := r.Graphs.workspace(s.Device(), r.config, images); kept != nil {
			r.workspace = kept
		}
		general = attack.NewStaged(general, r.workspace, images)
	}
	r.workspace.OnPass = func() {
		if r.BeforeForward != nil {
			start := time.Now()
			r.BeforeForward()
			r.paused += time.Since(start)
		}
	}
	r.victim, r.evaluated = r.newVictims(r.config, r.workspace.CountPass)
	return general
}

// release frees the function, and the workspace unless it holds graphs. After an error it frees all graphs, whose memory may be needed.
func (r *batchRun) release(err error) {
	if r.function != nil {
		r.function.Free()
	}
	if !r.workspace.Capture {
		r.workspace.Free()
	}
	if err != nil {
		r.Graphs.Free()
	}
}

// classify returns the evaluated classifier's logits, float64 [N K], for images with the given keys [N]. Every call uses
// the same noise, so that clean and attacked predictions differ only by the attack, which never sees that noise.
func (r *batchRun) classify(s *ops.Scope, x, keys torch.Tensor) (logits torch.Tensor) {
	s.KeyNoise(keys)
	s.NoGrad(func() {
		logits = s.Run(func(c *ops.Scope) torch.Tensor { return c.To(r.evaluated.Logits(c, x), ops.Float64) })
	})
	return logits
}

// Rows of the 8-byte numbers [N] that precede the pixels in batchBytes.
const (
	rowKeys = iota
	rowLabels
	rowPixels
)

// uploaded returns a row of batchBytes: int64 [N], or for rowPixels all remaining bytes.
func (r *batchRun) uploaded(s *ops.Scope, row int64) torch.Tensor {
	all := r.workspace.Get(batchBytes)
	size := 8 * int64(len(r.batch.IDs))
	if row == rowPixels {
		return s.Call("slice.Tensor", all, 0, row*size)
	}
	return s.ViewAs(s.Narrow(all, 0, row*size, size), ops.Int64)
}

// classifyClean uploads and classifies the clean images, and returns the input of the attack.
func (r *batchRun) classifyClean(s *ops.Scope) (attack.Batch, error) {
	o := r.config
	b := r.batch
	w := r.workspace
	in := attack.Batch{Keys: attack.Keys(o.Seed, 0, b.IDs), Randomized: o.Smoothing != nil || r.isRandomized()}
	in.SearchInTF32 = r.searchesInTF32(s.Device(), o)
	w.Upload(s, batchBytes, slices.Concat(ops.BytesOf(in.Keys), ops.BytesOf(b.Labels), b.encode(o.Inputs[0].Channels)))
	w.Run(s, "clean", func(c *ops.Scope) {
		x := b.decode(c, r.uploaded(c, rowPixels), o.Images(), dtype(r.Precision))
		w.Set(c, attack.CleanImages, x)
		w.Set(c, cleanLogits, r.classify(c, x, r.uploaded(c, rowKeys)))
	})
	r.clean = ops.Values[float64](s, w.Get(cleanLogits))
	if s.Err() != nil {
		return in, s.Err()
	}

	in.X = w.Get(attack.CleanImages)
	in.Labels = Result{Clean: topClasses(r.clean, len(b.IDs))}.Labels(b)
	if o.Options.Goal == attack.Targeted {
		in.Targets = slices.Repeat([]int64{int64(o.Target)}, len(b.IDs))
	}
	if o.Targets != nil {
		in.Targets = lists.Map(b.IDs, func(id int32) int64 { return o.Targets[id] })
	}
	return in, nil
}

// evaluate measures and diagnoses the attack's result, whose images are in the workspace.
func (r *batchRun) evaluate(ctx context.Context, s *ops.Scope, in attack.Batch, res attack.Result) (Result, error) {
	o := r.config
	w := r.workspace
	images := len(in.Labels)
	trial := attack.Trial{Name: o.Attack, Options: o.Options, Batch: in, Result: res, Transfer: len(r.Models) > 1}
	if o.Inspect && o.Smoothing == nil { // a majority vote has no gradient to check
		trial.Victim = r.evaluated
	}
	hasPeaks := ops.Defined(res.GradientPeak)
	probes := r.isStaged && trial.Victim != nil
	if hasPeaks {
		w.Set(s, attack.GradientPeaks, res.GradientPeak)
	}

	w.Run(s, "evaluate", func(c *ops.Scope) {
		x := w.Get(attack.AdversarialImages)
		delta := c.Sub(x, w.Get(attack.CleanImages))
		values := []torch.Tensor{
			c.Largest(c.Abs(delta), 1, 2, 3), c.Sqrt(c.Sum(c.Mul(delta, delta), 1, 2, 3)), c.Sum(c.Abs(delta), 1, 2, 3),
			r.classify(c, x, r.uploaded(c, rowKeys)),
		}
		if hasPeaks {
			values = append(values, w.Get(attack.GradientPeaks))
		}
		if probes {
			trial.Clean = w.Get(cleanLogits)
			labels := r.uploaded(c, rowLabels)
			repeated, stepped := trial.Probe(c, c.Where(c.Call("eq.Scalar", labels, NoLabel), c.Call("argmax", trial.Clean, 1), labels))
			values = append(values, repeated, stepped)
		}
		for i, v := range values {
			values[i] = c.Reshape(c.To(v, ops.Float64), -1)
		}
		w.Set(c, float32Images, c.Contiguous(c.To(x, ops.Float32)))
		w.Set(c, measurements, c.Concat(0, values...))
	})

	values := ops.Values[float64](s, w.Get(measurements))
	if err := s.Err(); err != nil {
		return Result{}, err
	}
	take := func(n int) (first []float64) {
		first = values[:n:n]
		values = values[n:]
		return first
	}

	out := Result{Targets: res.Targets, Linf: take(images), L2: take(images), L1: take(images)}
	e := &attack.Evidence{Clean: r.clean, Attacked: take(len(r.clean)), Distances: out.Linf}
	if hasPeaks {
		e.GradientPeaks = take(images)
	}
	if probes {
		e.Repeated = take(len(r.clean))
		e.Stepped = take(len(r.clean))
	}
	out.Clean = topClasses(e.Clean, images)
	out.Attacked = topClasses(e.Attacked, images)
	trial.Evidence = e
	for _, q := range res.Queries {
		out.Queries += q
	}

	var err error
	out.Diagnostics, err = attack.Diagnose(ctx, s, trial)
	// Comparing two passes misses faint noise and that of a surrogate. A smoothed classifier averages its copies itself.
	if r.isRandomized() && o.Smoothing == nil {
		out.Diagnostics.Randomized = true
	}
	if o.IsClean() {
		out.Diagnostics = attack.Diagnostics{Images: images}
	}
	return out, err
}

// classifyQuantized returns the predictions for adversarial images [N C S S] after Config.Quantize.
func (r *batchRun) classifyQuantized(s *ops.Scope, images []float32) (classes []int) {
	if s.Err() != nil {
		return nil
	}
	w := r.workspace
	n := len(r.batch.IDs)
	size := len(images) / n
	bytesPerImage := len(r.batch.Pixels) / n
	quantized := make([]float32, 0, len(images))
	for i := range n {
		quantized = append(quantized, r.config.Quantize(r.batch.Pixels[i*bytesPerImage:(i+1)*bytesPerImage], images[i*size:(i+1)*size])...)
	}

	w.Upload(s, quantizedBytes, ops.BytesOf(quantized))
	w.Run(s, "quantised", func(c *ops.Scope) {
		x := c.Reshape(c.ViewAs(w.Get(quantizedBytes), ops.Float32), w.Get(float32Images).Shape()...)
		w.Set(c, quantizedLogits, r.classify(c, c.ChannelsLast(c.To(x, dtype(r.Precision))), r.uploaded(c, rowKeys)))
	})
	for _, top := range topClasses(ops.Values[float64](s, w.Get(quantizedLogits)), n) {
		classes = append(classes, top[0])
	}
	return classes
}
