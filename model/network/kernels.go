package network

import (
	"mp/ops"
	"mp/run/job"
)

// Purpose is what a network is built for.
type Purpose int

// The purposes of SelectKernels.
const (
	ForTraining    Purpose = iota // including the run's validation and its attacks
	ForTeacher                    // the job is the student's
	ForEvaluation                 // reproduces a run's validation bit for bit
	ForPrediction                 // like ForEvaluation, but may round differently
	ForAttack                     // of a stored network
	ForExplanation                // of a stored network
)

// SelectKernels is the only translation of --conv, --layers and --gpu-layers into kernels. spec is zero for a network
// without a job.
//
// Kernels in docs/reproducibility.md lists the exceptions to training's choice.
func SelectKernels(spec job.Spec, purpose Purpose) ops.Kernels {
	// Each value of --layers includes the one before it: fused, tuned, packed.
	packed := spec.Layers == job.LayersPacked
	tuned := packed || spec.Layers == job.LayersTuned
	fused := tuned || spec.Layers == job.LayersFused
	k := ops.Kernels{
		OwnConv:        spec.Conv == job.ConvOwn,
		LibtorchLayers: !fused,
		TunedProducts:  tuned,
		PackedLayers:   packed,
		TunedGPULayers: spec.GPULayers == job.LayersTuned || spec.GPULayers == job.LayersFused,
	}
	switch purpose {
	case ForTeacher: // ignores --conv own and --layers library
		k.OwnConv = false
		k.LibtorchLayers = false
	case ForEvaluation, ForPrediction:
		if spec.Layers == "" { // no run's validation to reproduce
			k.LibtorchLayers = false
			k.PackedLayers = true
			k.TunedGPULayers = true
		}
		k.FreeRounding = purpose == ForPrediction
	case ForAttack: // the same CPU kernels, however the network was trained
		k = ops.Kernels{PackedLayers: true, FreeRounding: true, TunedGPULayers: k.TunedGPULayers}
	case ForExplanation:
		k = ops.Kernels{}
	}
	return k
}
