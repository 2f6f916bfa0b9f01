package network_test

import (
	"fmt"
	"testing"

	"mp/model/network"
	"mp/ops"
	"mp/run/job"
)

// Released runs resume and verify only while this table holds.
func TestSelectKernelsKeepsReleasedChoices(t *testing.T) {
	var (
		library  = ops.Kernels{LibtorchLayers: true}
		fused    = ops.Kernels{}
		tuned    = ops.Kernels{TunedProducts: true}
		packed   = ops.Kernels{TunedProducts: true, PackedLayers: true}
		untuned  = ops.Kernels{PackedLayers: true}
		own      = ops.Kernels{OwnConv: true}
		tunedGPU = ops.Kernels{TunedGPULayers: true}
		fastest  = ops.Kernels{PackedLayers: true, TunedGPULayers: true}
	)
	for _, c := range []struct {
		layers, conv, gpuLayers               string
		training, teacher, evaluation, attack ops.Kernels
	}{
		{"", "", "", library, fused, fastest, untuned},
		{"library", "library", "", library, fused, library, untuned},
		{"fused", "library", "", fused, fused, fused, untuned},
		{"tuned", "library", "", tuned, tuned, tuned, untuned},
		{"packed", "library", "", packed, packed, packed, untuned},
		{"fused", "own", "", own, fused, own, untuned},
		{"", "own", "", ops.Kernels{OwnConv: true, LibtorchLayers: true}, fused, ops.Kernels{OwnConv: true, PackedLayers: true, TunedGPULayers: true}, untuned},
		{"fused", "library", "library", fused, fused, fused, untuned},
		{"fused", "library", "fused", tunedGPU, tunedGPU, tunedGPU, ops.Kernels{PackedLayers: true, TunedGPULayers: true}},
		{"fused", "library", "tuned", tunedGPU, tunedGPU, tunedGPU, fastest},
	} {
		spec := job.Spec{Layers: c.layers, Conv: c.conv, GPULayers: c.gpuLayers}
		prediction := c.evaluation
		prediction.FreeRounding, c.attack.FreeRounding = true, true
		for _, use := range []struct {
			name    string
			purpose network.Purpose
			want    ops.Kernels
		}{
			{"training", network.ForTraining, c.training},
			{"teacher", network.ForTeacher, c.teacher},
			{"evaluation", network.ForEvaluation, c.evaluation},
			{"prediction", network.ForPrediction, prediction},
			{"attack", network.ForAttack, c.attack},
			{"explanation", network.ForExplanation, fused},
		} {
			t.Run(fmt.Sprintf("%s/layers=%s,conv=%s,gpu-layers=%s", use.name, c.layers, c.conv, c.gpuLayers), func(t *testing.T) {
				if got := network.SelectKernels(spec, use.purpose); got != use.want {
					t.Errorf("got %+v, want %+v", got, use.want)
				}
			})
		}
	}
}
