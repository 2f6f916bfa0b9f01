// Package testjob provides a small dataset and short jobs for tests that train. It is for tests
// only.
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
	"mp/run/job"
)

// WriteImages writes a synthetic dataset and its training and validation packs to c.Dir.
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

// Packs holds the training pack and the validation pack, in that order.
type Packs [2]*pack.Pack

// ValImages is the number of validation images in Images.
const ValImages = 6

// Images returns a dataset of 45 training images in 4 classes. With a batch size of 8, the last
// batch of an epoch is partial. All tests in a process share it.
func Images(t testing.TB) Packs {
	t.Helper()
	p, err := images()
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// ManyImages is like Images with this many training images.
func ManyImages(t testing.TB, count int) Packs {
	t.Helper()
	p, err := generatePacks(count)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

var images = sync.OnceValues(func() (Packs, error) { return generatePacks(45) })

// generatePacks returns packs that stay mapped after their files are removed.
func generatePacks(trainImages int) (p Packs, err error) {
	dir, err := os.MkdirTemp("", "testjob")
	if err != nil {
		return p, err
	}
	defer os.RemoveAll(dir)
	if err := WriteImages(context.Background(), synth.Config{Dir: dir, Classes: 4, Train: trainImages, Val: ValImages, Seed: 1}); err != nil {
		return p, err
	}
	for i, split := range []data.Split{data.Train, data.Val} {
		if p[i], err = pack.Open(pack.Path(dir, split)); err != nil {
			return p, err
		}
	}
	return p, nil
}

// Short returns a job of two epochs with six updates each. It enables the features most likely to
// break reproducibility.
func Short(t testing.TB, model string, shards int) job.Spec {
	t.Helper()
	s, err := job.Default(job.Spec{Model: model})
	if err != nil {
		t.Fatal(err)
	}
	s.Data, s.Epochs, s.BatchSize, s.Shards, s.ImageSize = "d", 2, 8, shards, "32:0-0,48:1-"
	s.PrintFreq, s.Threads, s.Seed, s.EMA, s.Warmup = 1, 1, 7, .9, .5
	s.Pictures = false // tests of sample images enable them
	if model == job.ModelSimpleViT {
		s.ImageSize = "128"
	}
	return s
}

// Cheap returns a short job with the smallest model, small images and four shards.
func Cheap(t testing.TB) job.Spec {
	t.Helper()
	s := Short(t, job.ModelSimpleNet, 4)
	s.ImageSize, s.ClipGrad = "32", 1
	return s
}

// Strategies returns all adversarial training strategies.
func Strategies() []string {
	return []string{
		job.AdversarialPGD, job.AdversarialFGSMRS, job.AdversarialNFGSM, job.AdversarialFree, job.AdversarialTRADES, job.AdversarialMART,
	}
}

// Adversarial returns s with adversarial training, at most three attack steps and two held-out
// images.
func Adversarial(t testing.TB, s job.Spec, strategy string) job.Spec {
	t.Helper()
	d, err := job.Default(job.Spec{Model: s.Model, Adversarial: strategy})
	if err != nil {
		t.Fatal(err)
	}
	s.Adversarial, s.AdvEps, s.AdvStepSize, s.AdvSteps, s.AdvBeta = strategy, d.AdvEps, d.AdvStepSize, min(d.AdvSteps, 3), d.AdvBeta
	s.AdvBatchNorm, s.AdvPrecision, s.LabelSmoothing = d.AdvBatchNorm, d.AdvPrecision, d.LabelSmoothing
	s.AdvWatch, s.AdvWatchImages = d.AdvWatch, 2
	return s
}

// WithHeldOut returns an adversarial job that holds out 6 of the 45 images, with --adv-watch set to
// watch. An epoch has 5 updates instead of 6, the last with 7 images.
func WithHeldOut(t testing.TB, watch string) job.Spec {
	t.Helper()
	s := Adversarial(t, Cheap(t), job.AdversarialFGSMRS)
	s.Epochs, s.AdvWatch, s.AdvWatchImages = 3, watch, 6
	s.LR, s.EMA = 1e-4, 0 // the model barely learns, so any robustness is by chance
	return s
}
