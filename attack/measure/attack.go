package measure

import (
	"context"
	"slices"
	"time"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/internal/lists"
	"mp/model"
	"mp/model/network"
	"mp/ops"
	"mp/run/job"
)

// Legend: N images, C channels, S image size, K classes.

// ModelOptions returns the options for building a network that is attacked in the given precision.
// Config.SetGPULayers selects the GPU kernels of each attack.
func ModelOptions(precision string) model.Options {
	return model.Options{ChannelsLast: true, Kernels: network.SelectKernels(job.Spec{}, network.ForAttack), DType: dtype(precision)}
}

func dtype(precision string) ops.DType {
	if precision == FP64 {
		return ops.Float64
	}
	return ops.Float32
}

// Networks holds the models of an attack.
type Networks struct {
	Models        []*model.Model // built with ModelOptions: the evaluated model, then an optional surrogate that is attacked instead
	Teacher       *model.Model   // for Config.Function; may be nil
	Precision     string
	BeforeForward func()  // called on the device's thread before each forward pass; may be nil
	Graphs        *Graphs // nil: no CUDA graphs
}

// Free frees the models and graphs. It must be called on their device's thread.
func (n Networks) Free() {
	n.Graphs.Free()
	for _, m := range n.Models {
		m.Free()
	}
	if n.Teacher != nil {
		n.Teacher.Free()
	}
}

// Attack attacks a batch and evaluates the result. The result is bit-identical for the same
// processor type and thread count, with or without graphs. It blocks until it finishes or ctx is
// cancelled, which it checks between steps. See also RetryIfOutOfMemory.
func (n Networks) Attack(ctx context.Context, s *ops.Scope, o Config, b Batch, want ImageSelection) (out Result, err error) {
	n.setTF32(s)
	run := &batchRun{Networks: n, config: o, batch: b, workspace: &attack.Workspace{}}
	defer func() { run.release(err) }()
	if err := run.compileFunction(s); err != nil {
		return Result{}, err
	}
	attacker, err := run.newAttack(o.Options)
	if err != nil {
		return Result{}, err
	}
	attacker = run.prepare(s, attacker)
	in, err := run.classifyClean(s)
	if err != nil {
		return Result{}, err
	}

	start := time.Now()
	pausedBefore := run.paused
	res, err := attacker.Perturb(ctx, s, run.victim, in)
	if err != nil {
		return Result{}, err
	}
	run.workspace.Set(s, attack.AdversarialImages, res.X)
	synchronize(s)
	seconds := (time.Since(start) - run.paused + pausedBefore).Seconds()

	if out, err = run.evaluate(ctx, s, in, res); err != nil {
		return Result{}, err
	}
	out.Seconds = seconds
	out.SearchedInTF32 = in.SearchInTF32 || n.computesInTF32(s.Device())
	if o.Inspect || want.All || want.First > 0 {
		images := ops.Values[float32](s, run.workspace.Get(float32Images))
		if o.Inspect {
			out.Quantized = run.classifyQuantized(s, images)
		}
		out.keepImages(images, in.Labels, want)
	}
	if s.Err() == nil && o.MinimalEps {
		if out.MinimalEps, err = run.searchMinimalEps(ctx, s, in, out); err != nil {
			return Result{}, err
		}
	}
	return out, s.Err()
}

// setTF32 allows TF32 if that is the precision, and forbids it otherwise.
func (n Networks) setTF32(s *ops.Scope) { s.TF32(n.Precision == job.TF32) }

// computesInTF32 reports whether the precision is TF32 on a device that has it.
func (n Networks) computesInTF32(d *ops.Device) bool {
	return n.Precision == job.TF32 && d.SupportsTF32()
}

// AllowsTF32Search reports whether the precision is Auto on a device that has TF32.
func (n Networks) AllowsTF32Search(d *ops.Device) bool {
	return n.Precision == Auto && d.SupportsTF32()
}

// searchesInTF32 returns attack.Batch.SearchInTF32 for o.
func (n Networks) searchesInTF32(d *ops.Device, o Config) bool {
	return n.AllowsTF32Search(d) && attack.CanSearchInTF32(o.Attack) && !o.IsClean()
}

// synchronize waits for the work that is enqueued on the device.
func synchronize(s *ops.Scope) {
	clock := s.StartClock()
	clock.Stop(s)
	_, err := clock.Read()
	s.Fail(err)
}

// attacked returns the model whose gradients an attack follows.
func (n Networks) attacked() *model.Model { return n.Models[len(n.Models)-1] }

// newVictims returns the classifier to attack and the one to evaluate. beforeForward may be nil.
func (n Networks) newVictims(o Config, beforeForward func()) (attacked, evaluated attack.Victim) {
	attacked = n.net(n.attacked(), model.Mode{}, o, beforeForward)
	evaluated = n.net(n.Models[0], model.Mode{}, o, beforeForward)
	if o.Smoothing == nil {
		return attacked, evaluated
	}
	return softSmoothed{*o.Smoothing, attacked}, majorityVote{*o.Smoothing, evaluated}
}

// isRandomized reports whether a model draws random numbers in each pass.
func (n Networks) isRandomized() bool {
	return slices.ContainsFunc(n.Models, func(m *model.Model) bool { return m.Graph().IsRandomized() })
}

// net returns one of the models, or the teacher, as a victim for Config.Images. beforeForward may be nil.
func (n Networks) net(m *model.Model, mode model.Mode, o Config, beforeForward func()) *attack.Net {
	in := o.TeacherInput
	if i := slices.Index(n.Models, m); i >= 0 {
		in = o.Inputs[i]
	}
	net := netInMode(m, mode, in, o.Inputs[0].Channels, n.Precision)
	if o.OriginalSize > 0 {
		net.Resize = func(s *ops.Scope, x torch.Tensor) torch.Tensor { return ResizeOriginals(s, x, in) }
	}

	if !o.LibraryGPULayers && !mode.DoubleBackward {
		forward := net.Forward
		net.Forward = func(s *ops.Scope, z torch.Tensor) torch.Tensor {
			return s.WithTunedGPULayers(func(c *ops.Scope) torch.Tensor { return forward(c, z) })
		}
	}
	if beforeForward != nil {
		forward := net.Forward
		net.Forward = func(s *ops.Scope, z torch.Tensor) torch.Tensor {
			beforeForward()
			return forward(s, z)
		}
	}
	return net
}

// keepImages copies the selected adversarial images [N C S S] into f.
func (f *Result) keepImages(adversarial []float32, labels []int64, want ImageSelection) {
	size := len(adversarial) / len(labels)
	if size == 0 { // the scope has failed, which the caller reports
		return
	}

	var selected []int
	for i, label := range labels {
		if want.All || f.Clean[i][0] == int(label) {
			selected = append(selected, i)
		}
	}
	if !want.All {
		selected = lists.ChooseVaried(selected, want.First, func(i int) int64 { return labels[i] })
	}
	for _, i := range selected {
		f.Kept = append(f.Kept, i)
		f.Images = append(f.Images, adversarial[i*size:(i+1)*size]...)
	}
}

// topK is the number of classes reported per image, for top-5 accuracy.
const topK = 5

// topClasses returns the up to five most likely classes of each row of logits [images K]. Ties, which
// are common in bfloat16, go to the lowest class. Attacks use the same rule, so an image that they
// consider fooled never counts as correct.
func topClasses(logits []float64, images int) (all [][]int) {
	if len(logits) == 0 { // the scope has failed
		return nil
	}
	for row := range slices.Chunk(logits, len(logits)/images) {
		var top []int
		for class, v := range row {
			rank := len(top)
			for rank > 0 && v > row[top[rank-1]] {
				rank--
			}
			if rank < topK {
				top = slices.Insert(top[:min(len(top), topK-1)], rank, class)
			}
		}
		all = append(all, top)
	}
	return all
}
