package devicecheck

import (
	"context"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// graphs holds a layer and its gradient as a CUDA graph to the same call by call, on other images than it was recorded with.
func (c *check) graphs(ctx context.Context) error {
	if !c.Device.Graphs() {
		return nil
	}
	return c.hold(ctx, "CUDA graphs, bits", "convolution and its gradient", 0, func() (off float64, err error) {
		err = c.Device.Do(ctx, func(s *ops.Scope) error {
			x, other := tensor(s, "images", ops.Float32, 4, 8, 16, 16), tensor(s, "other images", ops.Float32, 4, 8, 16, 16)
			w, got := s.Leaf(tensor(s, "kernels", ops.Float32, 8, 8, 3, 3)), s.Zeros(ops.Float32, 8, 8, 3, 3)
			layer := func(s *ops.Scope) {
				c := s.Child() // what is left of a backward pass would tie the recorded one to it
				defer c.Close()
				y := c.Conv2d(x, w, torch.Tensor{}, ops.ConvGeometry{Padding: 1})
				for _, g := range c.Grad(c.Sum(c.Mul(y, y)), w) {
					c.CopyInto(got, g)
				}
			}
			layer(s)
			graph, err := s.Capture(layer)
			if err != nil {
				return err
			}
			defer graph.Free()
			s.CopyInto(x, other)
			layer(s)
			want := ops.Values[float32](s, got)
			s.CopyInto(got, s.Zeros(ops.Float32, 1))
			s.Replay(graph)
			if !slices.Equal(ops.Values[float32](s, got), want) {
				off = 1
			}
			return s.Err()
		})
		return off, err
	})
}
