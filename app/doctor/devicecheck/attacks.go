package devicecheck

import (
	"context"
	"fmt"
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/model"
	"mp/model/explain"
	"mp/ops"
	"mp/run/job"
)

// The attacked model is small, so that the CPU reference is fast.
const (
	attackedArch = "simplenet"
	attackedSize = 32
)

// checkAttacks runs every attack in float32 on the device and in float64 on the CPU, with the same
// images and random keys. It compares the resulting losses under the float64 CPU model, because
// rounding flips the sign of a few gradients and so the adversarial images differ. A perturbation
// outside the eps ball is an error.
func (c *suite) checkAttacks(ctx context.Context) error {
	for _, name := range attack.Names() {
		if !c.takeUnit() {
			continue
		}
		o, err := attack.Defaults(name)
		if err != nil {
			return err
		}
		o.Steps = min(o.Steps, 8)
		o.Restarts = min(o.Restarts, 2)
		o.Classes = min(o.Classes, 3)
		o.EarlyStop = false

		want, err := c.adversarialLoss(ctx, c.Host, ops.Float64, name, o)
		if err != nil {
			return fmt.Errorf("attack with %s on the CPU: %w", name, err)
		}

		limit := .02
		if attack.AmplifiesRounding(name) {
			limit = .1
		}
		err = c.runCheck(ctx, "attacks, float32", name, limit, func() (float64, error) {
			got, err := c.adversarialLoss(ctx, c.Device, ops.Float32, name, o)
			return math.Abs(got-want) / want, err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// adversarialLoss runs an attack on d and returns the float64 CPU model's loss on the adversarial
// images.
func (c *suite) adversarialLoss(ctx context.Context, d *ops.Device, dtype ops.DType, name string, o attack.Options) (float64, error) {
	a, err := attack.New(name, o)
	if err != nil {
		return 0, err
	}

	var adversarial []float64
	err = withVictim(ctx, d, dtype, func(s *ops.Scope, v *attack.Net) error {
		b := attack.Batch{X: cleanImages(s, dtype), Labels: make([]int64, batchSize), Keys: attack.Keys(1, 2, []int32{0, 1, 2, 3})}
		for i := range b.Labels {
			b.Labels[i] = int64(3 * i)
		}
		found, err := a.Perturb(ctx, s, v, b)
		if err != nil {
			return err
		}
		adversarial = ops.Values[float64](s, found.X)
		if d == c.Device {
			c.saveTensor(s, "attacks/"+name, found.X)
			c.saveTensor(s, "attacked", b.X)
		}
		return s.Err()
	})
	if err != nil {
		return 0, err
	}

	var loss float64
	err = withVictim(ctx, c.Host, ops.Float64, func(s *ops.Scope, v *attack.Net) error {
		clean := ops.Values[float64](s, cleanImages(s, ops.Float64))
		if err := checkEpsBall(adversarial, clean, name, o); err != nil {
			return err
		}
		x := ops.From(s, adversarial, batchSize, 3, attackedSize, attackedSize)
		s.NoGrad(func() {
			loss = s.Item(s.CrossEntropy(v.Logits(s, x), ops.From(s, []int64{0, 3, 6, 9}, batchSize), 0, ops.ReduceMean))
		})
		return s.Err()
	})
	return loss, err
}

// checkEpsBall returns an error if a perturbation exceeds eps, unless the attack allows that.
func checkEpsBall(adversarial, clean []float64, name string, o attack.Options) error {
	if attack.MayLeavePixelBall(name) {
		return nil
	}
	n := len(clean) / batchSize
	for i := range batchSize {
		norm := 0.0
		square := 0.0
		for j := i * n; j < (i+1)*n; j++ {
			d := math.Abs(adversarial[j] - clean[j])
			norm = max(norm, d)
			square += d * d
		}
		if o.Norm == attack.L2 {
			norm = math.Sqrt(square)
		}
		if !(norm <= o.Eps*1.0001+1e-6) {
			return fmt.Errorf("image %d was perturbed by %g, more than eps %g", i, norm, o.Eps)
		}
	}
	return nil
}

// cleanImages returns deterministic images [N 3 S S] in [0, 1].
func cleanImages(s *ops.Scope, d ops.DType) torch.Tensor {
	return s.Offset(s.Scale(seededTensor(s, "pictures", d, batchSize, 3, attackedSize, attackedSize), .4), .5)
}

// withVictim runs f on d with the model to attack, whose weights are the same on every device.
func withVictim(ctx context.Context, d *ops.Device, dtype ops.DType, f func(*ops.Scope, *attack.Net) error) error {
	return withModel(ctx, d, attackedArch, model.Options{DType: dtype}, func(s *ops.Scope, m *model.Model) error {
		forward := func(s *ops.Scope, z torch.Tensor) torch.Tensor { return m.Forward(s, z, model.Mode{}) }
		return f(s, &attack.Net{Mean: []float64{.5, .4, .6}, Std: []float64{.25, .2, .3}, Forward: forward})
	})
}

// checkExplanations compares every attribution method in float32 on the device with float64 on the
// CPU.
func (c *suite) checkExplanations(ctx context.Context) error {
	settings := explain.DefaultConfig()
	settings.Samples = 3
	settings.Steps = 5
	settings.Masks = 20

	for _, e := range explain.Methods() {
		if !c.takeUnit() {
			continue
		}
		arch := attackedArch
		if e.Name == "rollout" { // attention rollout needs a transformer
			arch = job.ModelSimpleViT
		}
		method := e.New(settings)
		want, err := computeAttributions(ctx, c.Host, arch, ops.Float64, method)
		if err != nil {
			return fmt.Errorf("explain with %s on the CPU: %w", e.Name, err)
		}

		err = c.runCheck(ctx, "explanations, float32", e.Name, 2e-2, func() (float64, error) {
			got, err := computeAttributions(ctx, c.Device, arch, ops.Float32, method)
			return relativeError(got, want), err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// computeAttributions returns the attribution maps of method for two fixed images, computed on d.
func computeAttributions(ctx context.Context, d *ops.Device, arch string, dtype ops.DType, method explain.Method) (out []float64, err error) {
	err = withModel(ctx, d, arch, model.Options{DType: dtype}, func(s *ops.Scope, m *model.Model) error {
		n := explainAdapter{m}
		size := int64(attackedSize)
		if n.Traits().Attention {
			size = imageSize
		}
		if err := method.Check(n); err != nil {
			return err
		}
		x := seededTensor(s, "explained", dtype, 2, 3, size, size)
		out = ops.Values[float64](s, method.Attribute(s, n, explain.Batch{Images: x, Labels: []int64{3, 4}, Keys: []uint64{5, 6}}))
		return s.Err()
	})
	return out, err
}

// explainAdapter adapts a model to the interface of package explain.
type explainAdapter struct{ m *model.Model }

// Logits runs the forward pass with p, a set of hooks that observe or modify it.
func (n explainAdapter) Logits(s *ops.Scope, x torch.Tensor, p *explain.Probe) torch.Tensor {
	return n.m.Forward(s, x, model.Mode{Probe: (*model.Probe)(p)})
}
func (n explainAdapter) Layers() []string { return n.m.Layers() }

// Traits reports whether the model has ReLUs or attention, which some methods require.
func (n explainAdapter) Traits() explain.Traits {
	attends := job.FindModel(n.m.Arch).Transformer
	return explain.Traits{ReLU: !attends, Attention: attends}
}
