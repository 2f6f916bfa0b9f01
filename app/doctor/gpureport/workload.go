package gpureport

import (
	"strings"

	"mp/run/job"
)

// workload sizes the checks.
type workload struct {
	computeParts int

	// The job that several checks share.
	model                       string
	images, size, batch, epochs int

	attacks                   []string
	attackImages, attackSteps int

	families                    []string // timm's names
	familySize, familyBatchSize int

	benchmark []string // arguments of mp bench step and mp bench attack
}

// newWorkload gives the shared job 300 steps, so that a worker can be killed in the middle, and a race has many chances.
func newWorkload(isQuick bool) workload {
	if isQuick {
		return workload{
			computeParts: 2,
			model:        "resnet8", images: 32, size: 16, batch: 4, epochs: 2,
			attacks: []string{"fast"}, attackImages: 16, attackSteps: 2,
			families: []string{"test_vit"}, familySize: 32, familyBatchSize: 2,
			benchmark: strings.Fields("--model resnet8 --image-size 32 --batch-size 4 --seconds 0"),
		}
	}
	return workload{
		computeParts: 6,
		model:        job.ModelSceneNet, images: 1920, size: 64, batch: 64, epochs: 10,
		attacks: []string{"autoattack", "fast"}, attackImages: 32, attackSteps: 30,
		families: strings.Fields("densenet121 swin_tiny_patch4_window7_224 res2net50_26w_4s mobilevit_xxs efficientnet_b0 convnext_tiny " +
			"regnety_008 mobilenetv3_large_100 resnext50_32x4d vit_small_patch16_224 repvgg_a0 poolformer_s12"),
		familySize: 224, familyBatchSize: 32,
		benchmark: strings.Fields("--model resnet18 --image-size 128 --batch-size 128 --seconds 1"),
	}
}
