package verify

import (
	"testing"

	"mp/run/job"
)

func TestOnlyExposedEarlierRunsMayPredateGuards(t *testing.T) {
	const gpu, cpu = "9.19.0", "" // versions of cuDNN
	exported := job.Spec{Model: "inception.safetensors", Precision: job.FP32}
	tuned := job.Spec{Model: job.ModelResNet18, Precision: job.BF16, ChannelsLast: true, GPULayers: job.LayersTuned}
	for _, c := range []struct {
		name, cudnn, libtorch string
		job                   job.Spec
		want                  bool
	}{
		{"exported network", gpu, "", exported, true},
		{"exported network of this release", gpu, "2.11.0", exported, false},
		{"mp's batch norm", gpu, "", tuned, false},
		{"libtorch's batch norm", gpu, "", job.Spec{Model: job.ModelResNet18, Precision: job.BF16}, true},
		{"CNN on a CPU", cpu, "", job.Spec{Model: job.ModelResNet18, Precision: job.BF16}, false},
		{"16-bit transformer on a CPU", cpu, "", job.Spec{Model: job.ModelSimpleViT, Precision: job.BF16}, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := &segment{job: c.job}
			s.startEvent.CuDNN = c.cudnn
			s.startEvent.Libtorch = c.libtorch
			if got := s.mayPredateGuards(); got != c.want {
				t.Errorf("got %t, want %t", got, c.want)
			}
		})
	}
}
