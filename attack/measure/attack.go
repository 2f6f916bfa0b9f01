package measure

import (
	"context"
	"slices"
	"time"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/model"
	"mp/ops"
)

// Legend: N images, S side of the image, K classes.

// ModelOptions are those of a network under attack.
func ModelOptions(precision string) model.Options {
	return model.Options{ChannelsLast: true, DType: dtype(precision)}
}

func dtype(precision string) ops.DType {
	if precision == FP64 {
		return ops.Float64
	}
	return ops.Float32
}

// Networks are what is attacked and measured, and how it computes.
type Networks struct {
	Models    []*model.Model // made with ModelOptions: the measured one; the attacked one where it is another
	Precision string
	Look      func() // called on the device's thread before a network sees images; may be nil
}

// Free frees the models, on their device's thread.
func (n Networks) Free() {
	for _, m := range n.Models {
		m.Free()
	}
}

// Attack attacks a batch and measures what became of it. Whoever computes it with as many threads on the same kind of
// processor gets the same bits. It blocks until it is done or ctx ends, at which it looks between steps.
func (n Networks) Attack(ctx context.Context, s *ops.Scope, o Order, b Batch, want Pictures) (Found, error) {
	var by attack.Attack = o.Shared
	if o.Shared == nil {
		var err error
		if by, err = attack.New(o.Attack, o.Options); err != nil {
			return Found{}, err
		}
	}
	var err error
	x := Pixels(s, b.Pixels, o.Inputs[0], dtype(n.Precision))
	in := attack.Batch{X: x, Labels: b.Labels, Keys: attack.Keys(o.Seed, 0, b.IDs)}
	if slices.Contains(b.Labels, Unknown) {
		var said Found
		s.NoGrad(func() { said.Clean = Top(s, n.net(0, o, n.Look).Logits(s, x)) })
		if err := s.Err(); err != nil {
			return Found{}, err
		}
		in.Labels = said.Labels(b)
	}
	if o.Options.Goal == attack.Given {
		for range b.IDs {
			in.Targets = append(in.Targets, int64(o.Target))
		}
	}
	began, paused := time.Now(), time.Duration(0)
	look := func() {
		if n.Look != nil {
			at := time.Now()
			n.Look()
			paused += time.Since(at)
		}
	}
	res, err := by.Perturb(ctx, s, n.net(len(n.Models)-1, o, look), in)
	if err != nil {
		return Found{}, err
	}
	far := s.Sub(res.X, x)
	out := Found{Targets: res.Targets, Linf: ops.Values[float64](s, s.Largest(s.Abs(far), 1, 2, 3))}
	out.Seconds = (time.Since(began) - paused).Seconds() // reading the distances waited for the device
	out.L2 = ops.Values[float64](s, s.Sqrt(s.Sum(s.Mul(far, far), 1, 2, 3)))
	out.L1 = ops.Values[float64](s, s.Sum(s.Abs(far), 1, 2, 3))
	measured := n.net(0, o, look)
	trial := attack.Trial{Name: o.Attack, Options: o.Options, Batch: in, Result: res, Transfer: len(n.Models) > 1}
	s.NoGrad(func() {
		trial.Clean, trial.Attacked = measured.Logits(s, x), measured.Logits(s, res.X)
		out.Clean, out.After = Top(s, trial.Clean), Top(s, trial.Attacked)
		if o.Inspect {
			for _, row := range Top(s, measured.Logits(s, quantised(s, o, b, res.X))) {
				out.Rounded = append(out.Rounded, row[0])
			}
		}
	})
	if o.Inspect {
		trial.Victim = measured
	}
	if out.Diagnostics, err = attack.Diagnose(ctx, s, trial); err != nil {
		return Found{}, err
	}
	for _, q := range res.Queries {
		out.Queries += q
	}
	if s.Err() == nil && (want.All || want.First > 0) {
		out.keep(ops.Values[float32](s, res.X), in.Labels, want)
	}
	if s.Err() == nil && o.Smallest {
		if out.Smallest, err = n.smallest(ctx, s, o, in, out); err != nil {
			return Found{}, err
		}
	}
	return out, s.Err()
}

// net returns network i as a function of images in the measured network's pixels. look is called before each pass; it may be nil.
func (n Networks) net(i int, o Order, look func()) *attack.Net {
	net := Net(n.Models[i], o.Inputs[i], o.Inputs[0].Channels, n.Precision)
	if forward := net.Forward; look != nil {
		net.Forward = func(s *ops.Scope, z torch.Tensor) torch.Tensor {
			look()
			return forward(s, z)
		}
	}
	return net
}

// quantised returns adversarial images x [N C S S] as Order.Quantise saves them.
func quantised(s *ops.Scope, o Order, b Batch, x torch.Tensor) torch.Tensor {
	values := ops.Values[float32](s, x)
	if s.Err() != nil {
		return torch.Tensor{}
	}
	size, record := len(values)/len(b.IDs), len(b.Pixels)/len(b.IDs)
	for i := range b.IDs {
		copy(values[i*size:], o.Quantise(b.Pixels[i*record:(i+1)*record], values[i*size:(i+1)*size]))
	}
	return s.ChannelsLast(s.To(ops.From(s, values, x.Shape()...), x.Dtype()))
}

// keep takes the wanted of the changed images [N C S S].
func (f *Found) keep(changed []float32, labels []int64, want Pictures) {
	size := len(changed) / len(labels) // 0: the scope has failed, and says so
	for i, label := range labels {
		if want.All || len(f.Kept) < want.First && f.Clean[i][0] == int(label) {
			f.Kept, f.Images = append(f.Kept, i), append(f.Images, changed[i*size:(i+1)*size]...)
		}
	}
}

// topFive is how many classes count as close.
const topFive = 5

// Top are the five likeliest classes of each row of logits [N K], fewer where there are fewer. Of equal logits, which bfloat16 often
// has, the first class wins: attacks stop by the same rule, so no image that they gave up as fooled counts as correct.
func Top(s *ops.Scope, logits torch.Tensor) [][]int {
	if s.Err() != nil {
		return nil
	}
	k := min(logits.Shape()[1], topFive)
	sorted := s.CallAll("sort.stable", logits, true, 1, true) // values and classes, descending
	if s.Err() != nil {
		return nil
	}
	flat := ops.Values[int64](s, s.Narrow(sorted[1], 1, 0, k))
	var out [][]int
	for row := range slices.Chunk(flat, int(k)) {
		var classes []int
		for _, c := range row {
			classes = append(classes, int(c))
		}
		out = append(out, classes)
	}
	return out
}
