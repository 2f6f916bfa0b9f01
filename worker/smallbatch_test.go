package worker

import (
	"testing"

	"mp/run/job"
	"mp/test/testenv"
	"mp/test/testjob"
)

// With the smallest image size and a last batch of one image, the final feature maps have one value
// per channel.
func TestTheSmallestBatchesTrain(t *testing.T) {
	t.Parallel()
	p := testjob.Images(t)
	for recipe, models := range map[string][]string{job.RecipeBest: {job.ModelSceneNet}, job.RecipeCourse: {job.ModelSceneNet, job.ModelResNet18}} {
		for _, model := range models {
			t.Run(recipe+" "+model, func(t *testing.T) {
				if model == "resnet18" {
					testenv.Long(t)
				}
				s := testjob.Short(t, model, 1)
				s.Recipe, s.ChannelsLast = recipe, recipe == job.RecipeBest         // the recipe's default
				s.Epochs, s.ImageSize, s.BatchSize, s.Pictures = 1, "32", 22, false // of 45 images
				if _, err := runJob(t, s, t.TempDir(), p, 0); err != nil {
					t.Error(err)
				}
			})
		}
	}
}
