package train

import (
	"context"

	"mp/data/loader"
	"mp/model"
	"mp/ops"
)

// Logits returns the replica's logits [N K] for a batch of validation images, row by row, on the host.
func (r *Replica) Logits(ctx context.Context, b *loader.Batch) (out []float32, err error) {
	err = r.Device.DoAgain(ctx, func(s *ops.Scope) error {
		s.NoGrad(func() {
			x := Images(s, b)
			if r.Spec.Noise > 0 {
				x = r.noisy(s, x, s.Keys(b.Keys))
			}
			out = ops.Values[float32](s, s.To(r.Model.Forward(s, r.cast(s, x), model.Mode{}), ops.Float32))
		})
		return nil
	})
	return out, err
}

// Each hands every batch of the loader to f and releases it.
func Each(ctx context.Context, l *loader.Loader, f func(*loader.Batch) error) error {
	for {
		b, err := l.Next(ctx)
		if err == loader.ErrEnd {
			return nil
		}
		if err != nil {
			return err
		}
		err = f(b)
		b.Release()
		if err != nil {
			return err
		}
	}
}
