package train

import (
	"context"

	torch "github.com/wangkuiyi/gotorch"

	"mp/data/loader"
	"mp/ops"
)

// Attacked returns the images x of a batch after the training attack.
func (a *adversary) Attacked(ctx context.Context, s *ops.Scope, b *loader.Batch, x torch.Tensor) torch.Tensor {
	packed, err := a.r.pack(b)
	s.Fail(err)
	in := unpack(s, a.r.kindOf(b), ops.From(s, packed, int64(len(packed))))
	in.images, in.batch = x, b
	return a.attack(ctx, s, in)
}
