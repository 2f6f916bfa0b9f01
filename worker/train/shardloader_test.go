package train_test

import (
	"math"
	"testing"

	"mp/data/augment"
	"mp/ops"
	"mp/run/job"
	"mp/test/testjob"
	"mp/worker/train"
)

// Without augmentation, training must see an image as validation would.
func TestTrainingResizeMatchesValidation(t *testing.T) {
	const size = 32
	p := testjob.Images(t)
	for _, c := range []struct {
		interpolation string
		antialias     bool
	}{{"bilinear", true}, {"bicubic", true}, {"bilinear", false}} {
		s := testjob.Cheap(t)
		s.Augment, s.Interpolation, s.ValSize, s.Antialias = job.AugmentNone, c.interpolation, "32", s.Antialias && c.antialias
		r := newReplica(t, s, p)
		f, err := train.NewShardLoader(r.Stepper, []int{0})
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		b, err := f.Next(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer f.Release(b)
		var got []float32
		if err := r.Env.Device.Do(t.Context(), func(s *ops.Scope) error {
			got = ops.Values[float32](s, s.Contiguous(s.Permute(train.Images(s, b), 0, 2, 3, 1)))
			return s.Err()
		}); err != nil {
			t.Fatal(err)
		}
		want, err := augment.EvalTransform{Input: r.Job.Input}.Apply(p[0].Record(int(b.IDs[0])), p[0].ImageSize(), b.IDs[0])
		if err != nil {
			t.Fatal(err)
		}
		off := 0.0
		for i, v := range want {
			off += math.Abs(255*(float64(got[i])*r.Job.Input.Std[i%3]+r.Job.Input.Mean[i%3])-float64(v)) / (3 * size * size)
		}
		t.Logf("%+v: %.2f", c, off)
		if (off < 0.4) != c.antialias {
			t.Errorf("%+v: the images differ by %.2f levels on average", c, off)
		}
	}
}
