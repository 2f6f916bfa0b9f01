// Package testjob has what the tests of workers train: a small data set and short jobs. It is for tests only.
package testjob

import (
	"context"
	"os"
	"sync"
	"testing"

	"mp/data"
	"mp/data/layout"
	"mp/data/pack"
	"mp/data/synth"
	"mp/job"
)

// WriteImages writes a synthetic data set and its packs of training and validation images into c.Dir.
func WriteImages(ctx context.Context, c synth.Config) error {
	if err := synth.Generate(ctx, c); err != nil {
		return err
	}
	root, err := layout.OpenMiniPlaces(c.Dir)
	if err != nil {
		return err
	}
	for _, split := range []data.Split{data.Train, data.Val} {
		if err := pack.Write(ctx, pack.Config{Root: root, Split: split, Path: pack.Path(c.Dir, split)}); err != nil {
			return err
		}
	}
	return nil
}

// Packs are the images of training and of validation.
type Packs [2]*pack.Pack

// ValImages is the number of validation images of Images.
const ValImages = 6

// Images is a data set of 45 training images in 4 classes; in batches of 8 the last one of an epoch is not full. All tests of a
// process read the same.
func Images(t testing.TB) Packs {
	t.Helper()
	p, err := images()
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// images makes the data set once. The packs stay open, and nothing of them is left in a folder.
var images = sync.OnceValues(func() (p Packs, err error) {
	dir, err := os.MkdirTemp("", "testjob")
	if err != nil {
		return p, err
	}
	defer os.RemoveAll(dir)
	if err := WriteImages(context.Background(), synth.Config{Dir: dir, Classes: 4, Train: 45, Val: ValImages, Seed: 1}); err != nil {
		return p, err
	}
	for i, split := range []data.Split{data.Train, data.Val} {
		if p[i], err = pack.Open(pack.Path(dir, split)); err != nil {
			return p, err
		}
	}
	return p, nil
})

// Short is a run of two epochs of six updates, with everything that could break its repetition.
func Short(t testing.TB, model string, shards int) job.Spec {
	t.Helper()
	s, err := job.Default(job.Spec{Model: model})
	if err != nil {
		t.Fatal(err)
	}
	s.Data, s.Epochs, s.BatchSize, s.Shards, s.ImageSize = "d", 2, 8, shards, "32:0-0,48:1-"
	s.PrintFreq, s.Threads, s.Seed, s.EMA, s.Warmup = 1, 1, 7, .9, .5
	s.Pictures = false // where they are not what is tested
	if model == job.ModelSimpleViT {
		s.ImageSize = "128"
	}
	return s
}

// Cheap is a short run of the smallest network on small images, in four shards.
func Cheap(t testing.TB) job.Spec {
	t.Helper()
	s := Short(t, job.ModelSimpleNet, 4)
	s.ImageSize, s.ClipGrad = "32", 1
	return s
}

// Strategies are all ways to train against attacks.
func Strategies() []string {
	return []string{job.AdversarialPGD, job.AdversarialFGSMRS, job.AdversarialNFGSM, job.AdversarialFree, job.AdversarialTRADES, job.AdversarialMART}
}

// Adversarial is s, trained against attacks of few steps, with two images held out.
func Adversarial(t testing.TB, s job.Spec, strategy string) job.Spec {
	t.Helper()
	d, err := job.Default(job.Spec{Model: s.Model, Adversarial: strategy})
	if err != nil {
		t.Fatal(err)
	}
	s.Adversarial, s.AdvEps, s.AdvStepSize, s.AdvSteps, s.AdvBeta = strategy, d.AdvEps, d.AdvStepSize, min(d.AdvSteps, 3), d.AdvBeta
	s.AdvBatchNorm, s.AdvPrecision, s.AdvWatch, s.AdvWatchImages, s.LabelSmoothing = d.AdvBatchNorm, d.AdvPrecision, d.AdvWatch, 2, d.LabelSmoothing
	return s
}

// Watched holds 6 of the 45 images out: an epoch has 5 updates instead of 6, the last one with 7 images.
func Watched(t testing.TB, watch string) job.Spec {
	t.Helper()
	s := Adversarial(t, Cheap(t), job.AdversarialFGSMRS)
	s.Epochs, s.AdvWatch, s.AdvWatchImages = 3, watch, 6
	s.LR, s.EMA = 1e-4, 0 // it learns nothing, and so is robust by chance only
	return s
}
