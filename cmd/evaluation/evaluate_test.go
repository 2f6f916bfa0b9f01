package evaluation

import (
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/app/eval"
	"mp/internal/exitcode"
	"mp/test/cmdtest"
)

func TestEvaluatesCorruptedImages(t *testing.T) {
	t.Parallel()
	images, weights := newSynthFixture(t, "simplenet")
	out := filepath.Join(t.TempDir(), "out")
	evaluate := func(args ...string) (got eval.Result) {
		cmdtest.RunJSON(t, &got, append([]string{"evaluate", images, "--checkpoint", weights, "--images", "5", "--threads", "1"}, args...)...)
		return got
	}
	clean := evaluate()
	got := evaluate("--corruptions", "snow,contrast", "--severity", "1,5", "--out", out)
	if got.Images != 5 || got.Loss != clean.Loss || got.Corruptions == nil || len(got.Corruptions.Rows) != 4 {
		t.Fatalf("got %+v, and on clean images %+v", got, clean)
	}
	other := evaluate("--corruptions", "contrast,snow", "--severity", "5", "-b", "2")
	for i, r := range got.Corruptions.Rows {
		if r.Loss == clean.Loss {
			t.Errorf("%s changes nothing at severity %d", r.Corruption, r.Severity)
		}
		for _, s := range other.Corruptions.Rows {
			if s.Corruption == r.Corruption && s.Severity == r.Severity && math.Abs(s.Loss-r.Loss) > 1e-5 {
				t.Errorf("row %d: loss %g, but %g with another corruption order and batch size", i, r.Loss, s.Loss)
			}
		}
	}
	if seeded := evaluate("--corruptions", "snow", "--severity", "1", "--seed", "4"); seeded.Corruptions.Rows[0].Loss == got.Corruptions.Rows[0].Loss {
		t.Error("another seed gives the same snow")
	}
	for _, name := range []string{"corruptions.png", "pictures.png", "evaluate.json"} {
		if info, err := os.Stat(filepath.Join(out, name)); err != nil || info.Size() == 0 {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// An untrained model barely depends on its input. All noise samples get the same prediction, so the
// radius is the largest that their number can certify.
func TestCertifiesRadii(t *testing.T) {
	t.Parallel()
	images, weights := newSynthFixture(t, "simplenet")
	out := filepath.Join(t.TempDir(), "out")
	var got eval.Result
	cmdtest.RunJSON(t, &got, "evaluate", images, "--checkpoint", weights, "--images", "3", "--smoothing", "0.5", "--smoothing-n0", "4", "--smoothing-n", "20", "--smoothing-alpha", "0.01",
		"--threads", "1", "--out", out)
	s := got.Smoothing
	if s == nil || len(s.Images) != 3 || s.Abstained != 0 {
		t.Fatalf("got %+v", s)
	}
	const want = 0.410766 // 0.5 * norm.ppf(0.01 ** (1 / 20)) by scipy
	correct := 0.
	for _, i := range s.Images {
		if i.Class != s.Images[0].Class || math.Abs(i.Radius-want) > 1e-4 {
			t.Errorf("%+v, want a radius of %g", i, want)
		}
		if i.Class == i.Label {
			correct++
		}
	}
	if len(s.Curve) != 2 || math.Abs(s.Curve[1].Top1-100*correct/3) > 1e-9 || s.Curve[1].Radius != .25 {
		t.Errorf("curve %+v with %g of 3 correct", s.Curve, correct)
	}
	if _, err := os.Stat(filepath.Join(out, "certified.png")); err != nil {
		t.Error(err)
	}
}

func TestEvaluateValidatesFlagsFirst(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"--corruptions", "rain"}, "must be one of gaussian_noise"},
		{[]string{"--corruptions", "fog", "--severity", "6"}, "distinct levels from 1 to 5"},
		{[]string{"--corruptions", "fog", "--severity", "2,2"}, "distinct levels from 1 to 5"},
		{[]string{"--corruptions", "fog", "--smoothing", "1"}, "--corruptions and --smoothing cannot"},
		{[]string{"--corruptions", "fog", "--on", "x.safetensors"}, "cannot be used with --corruptions"},
		{[]string{"--corruptions", "fog", "--out", file}, "is a file"},
		{[]string{"--images", "-1"}, "0 for all"},
		{[]string{"--smoothing", "-1"}, "must be positive"},
		{[]string{"--smoothing", "1", "--smoothing-alpha", "1"}, "between 0 and 1"},
		{[]string{"--smoothing", "1", "--mirror"}, "--smoothing and --mirror cannot"},
	} {
		code, _, stderr := cmdtest.Run(append([]string{"evaluate", "nowhere", "--checkpoint", "nothing"}, c.args...)...)
		if code != exitcode.BadInput || !strings.Contains(stderr, c.want) {
			t.Errorf("%q: exit code %d, %s; want %q", c.args, code, stderr, c.want)
		}
	}
	if code, _, stderr := cmdtest.Run("evaluate", "runs/*-typo"); code != exitcode.BadInput || !strings.Contains(stderr, "runs/*-typo: no such run or dataset") {
		t.Errorf("a missing run: exit code %d, %s", code, stderr)
	}
}
