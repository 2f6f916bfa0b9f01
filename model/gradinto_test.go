package model_test

import (
	"bytes"
	"testing"

	torch "github.com/wangkuiyi/gotorch"

	"mp/model"
	"mp/model/modeltest"
	"mp/ops"
)

// GradInto is bit-identical to Grad followed by Gather, for every network and layout.
func TestGradIntoIsBitIdentical(t *testing.T) {
	for _, arch := range model.Names() {
		g := &modeltest.Golden{Arch: arch, Classes: 100, Batch: 2, Size: 128}
		for _, o := range []model.Options{{}, {ChannelsLast: true}, {Kernels: ops.Kernels{OwnConv: true}}} {
			withCPUScope(t, func(s *ops.Scope) error {
				m, err := g.New(s, o)
				if err != nil {
					return err
				}
				defer m.Free()
				x, labels := g.Images(s, ops.Float32), g.Labels(s)
				if o.ChannelsLast {
					x = s.ChannelsLast(x)
				}
				keys := make([]uint64, g.Batch)
				gathered, written := s.Zeros(ops.Float32, m.Params.Len()), s.Zeros(ops.Float32, m.Params.Len())
				forward := func() torch.Tensor {
					return s.CrossEntropy(m.Forward(s, x, model.Mode{Train: true, Keys: s.Keys(keys)}), labels, .1, ops.ReduceMean)
				}
				m.Params.Gather(s, s.Grad(forward(), m.Params.Leaves()...), gathered)
				s.GradInto(forward(), m.Params, written, nil)
				got, err := ops.Bytes(written)
				if err != nil {
					return err
				}
				want, err := ops.Bytes(gathered)
				if err != nil {
					return err
				}
				if !bytes.Equal(got, want) {
					t.Errorf("%s %+v: gradients differ", arch, o)
				}
				return nil
			})
		}
	}
}
