package worker

import (
	"bytes"
	"context"
	"image/png"
	"slices"
	"testing"

	"mp/data/pack"
	"mp/ops"
	"mp/run/job"
	"mp/run/metrics"
	"mp/test/testenv"
	"mp/test/testjob"
)

// recordingSink stores all events.
type recordingSink struct{ events []metrics.Event }

func (s *recordingSink) Emit(e metrics.Event) { s.events = append(s.events, e) }

// pictures returns the recorded picture events.
func (s *recordingSink) pictures() []metrics.SampleImage {
	var out []metrics.SampleImage
	for _, e := range s.events {
		if e.Kind == metrics.KindSampleImage {
			out = append(out, *e.SampleImage)
		}
	}
	return out
}

// runRecorded runs a job on a standalone worker, and returns its result and events.
func runRecorded(t *testing.T, s job.Spec, p testjob.Packs) (Result, *recordingSink) {
	t.Helper()
	device, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: s.Threads})
	if err != nil {
		t.Fatal(err)
	}
	defer device.Close()
	sink := &recordingSink{}
	w, err := New(context.Background(), Config{Spec: s, Data: pack.Dataset{Train: p[0], Val: p[1]}, Directory: t.TempDir(), Device: device, Sink: sink})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	r, err := w.Run(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	return r, sink
}

func TestSampleImagesAreEmittedAndKeepResult(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	p := testjob.Images(t)
	natural := testjob.Cheap(t) // with an EMA
	half := testjob.Short(t, job.ModelSceneNet, 2)
	half.Precision, half.Epochs, half.ImageSize = job.BF16, 1, "48" // with batch norm
	pgd := testjob.Adversarial(t, testjob.Cheap(t), job.AdversarialPGD)
	pgd.Epochs, pgd.Augment = 1, job.AugmentStrong
	specs := map[string]job.Spec{"natural": natural, "bf16": half, "pgd": pgd}
	if testenv.IsLong() {
		specs["free"] = testjob.Adversarial(t, testjob.Cheap(t), job.AdversarialFree)
	}
	for name, s := range specs {
		without := standaloneResult(t, s, p)
		s.Pictures, s.Histograms = true, 2
		with, sink := runRecorded(t, s, p)
		if with.SHA256 != without.SHA256 || with.OptimizerSHA256 != without.OptimizerSHA256 || with.Best != without.Best {
			t.Errorf("%s: with pictures %.8s, %.8s, %+v; without %.8s, %.8s, %+v",
				name, with.SHA256, with.OptimizerSHA256, with.Best, without.SHA256, without.OptimizerSHA256, without.Best)
		}
		tags := []string{metrics.TagImages, metrics.TagSaliency}
		if s.IsAdversarial() {
			tags = append(tags, metrics.TagAdversarial)
		}
		var got, wanted []string
		for range s.Epochs {
			wanted = append(wanted, tags...)
		}
		for i, picture := range sink.pictures() {
			got = append(got, picture.Tag)
			m, err := png.Decode(bytes.NewReader(picture.PNG))
			if err != nil || m.Bounds().Dx() < 4*96 {
				t.Errorf("%s: picture %s is not a PNG of the expected size: %v", name, picture.Tag, err)
			}
			epoch := i/len(tags) + 1
			if picture.Epoch != epoch || picture.Update != 6*epoch || picture.File != metrics.SampleImagePath(picture.Update, picture.Tag) || picture.Caption == "" {
				t.Errorf("%s: picture %d is of epoch %d, update %d, in %s", name, i, picture.Epoch, picture.Update, picture.File)
			}
		}
		if !slices.Equal(got, wanted) {
			t.Errorf("%s: got pictures %q, want %q", name, got, wanted)
		}
		histograms := 0
		for _, e := range sink.events {
			switch {
			case e.Message != nil && e.Message.Topic == "picture", e.Message != nil && e.Message.Topic == "histograms":
				t.Errorf("%s: %s", name, e.Message.Text)
			case e.Histograms != nil:
				histograms++
				checkHistograms(t, *e.Histograms)
			}
		}
		if histograms != s.Epochs/2 {
			t.Errorf("%s: %d histograms in %d epochs, want one every other", name, histograms, s.Epochs)
		}
	}
	s := testjob.Cheap(t)
	w := standaloneResult(t, s, p)
	s.Pictures = true
	c := newTestCluster(t, s, p)
	for range 2 {
		c.add(nil)
	}
	c.join()
	c.checkResult(w)
}

// checkHistograms checks the histograms of a SimpleNet with four classes.
func checkHistograms(t *testing.T, h metrics.Histograms) {
	t.Helper()
	elements := map[string]int{"features.0.weight": 64 * 3 * 7 * 7, "features.0.bias": 64, "features.7.weight": 256 * 64, "fc.weight": 4 * 512, "fc.bias": 4}
	for what, all := range map[string][]metrics.Histogram{"weights": h.Weights, "gradients": h.Gradients} {
		found := 0
		for _, one := range all {
			if n, ok := elements[one.Name]; ok {
				found++
				if one.Count != n || one.Max <= one.Min || one.Squares <= 0 {
					t.Errorf("%s of %s: %+v, want %d elements", what, one.Name, one, n)
				}
			}
		}
		if found != len(elements) || len(all) != 16 || h.Update != 12 {
			t.Errorf("after update %d, %s of %d parameters with %d of those known, want 16 with all of %d", h.Update, what, len(all), found, len(elements))
		}
	}
}
