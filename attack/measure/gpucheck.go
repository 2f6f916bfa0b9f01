package measure

import (
	"cmp"
	"context"
	"fmt"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/data/input"
	"mp/model"
	"mp/model/gpucheck"
	"mp/ops"
)

// CheckGPU compares the models on the GPU with the CPU, as an attack with o runs them on batches of the given sizes.
// See gpucheck.Checker.Check.
func (n Networks) CheckGPU(ctx context.Context, s *ops.Scope, checker gpucheck.Checker, o Config, batchSizes ...int) (warnings []string, err error) {
	var sizes []int
	for _, size := range batchSizes {
		sizes = append(sizes, attack.ListPartSizes(size)...)
	}

	describe := func(role string, m *model.Model, in input.Spec) gpucheck.Network {
		net := n.net(m, model.Mode{}, o, nil)
		size := o.Inputs[0].Size
		if net.Resize != nil {
			size = in.Size
		}
		isOnlyEvaluated := m == n.Models[0] && m != n.attacked()
		return gpucheck.Network{
			Role: role, Model: m, Variant: fmt.Sprint(in.Size, o.LibraryGPULayers),
			Forward:  func(s *ops.Scope, z torch.Tensor, _ model.Mode) torch.Tensor { return net.Forward(s, z) },
			Channels: o.Images().Channels, Size: size, ChannelsLast: true, TF32: n.computesInTF32(s.Device()),
			Passes: []gpucheck.Pass{{DType: cmp.Or(net.DType, dtype(n.Precision)), ImageGradient: !isOnlyEvaluated, BatchSizes: sizes}},
		}
	}
	networks := []gpucheck.Network{describe("network", n.Models[0], o.Inputs[0])}
	if len(n.Models) > 1 {
		networks = append(networks, describe("surrogate", n.Models[1], o.Inputs[1]))
	}
	if n.Teacher != nil {
		networks = append(networks, describe("teacher", n.Teacher, o.TeacherInput))
	}
	for _, network := range networks {
		if n.AllowsTF32Search(s.Device()) && network.Passes[0].ImageGradient {
			network.TF32 = true
			networks = append(networks, network)
		}
	}

	for _, network := range networks {
		found, err := checker.Check(ctx, s, network)
		if err != nil {
			return nil, err
		}
		warnings = append(warnings, found...)
	}
	return warnings, nil
}
