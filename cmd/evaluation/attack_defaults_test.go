package evaluation

import (
	"encoding/json"
	"fmt"
	"image/png"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/app/eval/adversarial"
	"mp/internal/exitcode"
	"mp/test/cmdtest"
)

// newSmallAttackArgs returns a dataset of six 32 px images in two classes, and the flags for an
// untrained model.
func newSmallAttackArgs(t *testing.T) (dir string, args []string) {
	t.Helper()
	dir = cmdtest.NoiseFolder(t, filepath.Join(t.TempDir(), "images"), 0, 6, png.NoCompression)
	return dir, []string{"--checkpoint", writeUntrainedModel(t, filepath.Join(t.TempDir(), "net.safetensors"), 2), "--val-size", "32"}
}

func TestFractionsAreInPixelValuesInEveryNormalization(t *testing.T) {
	t.Parallel()
	dir, model := newSmallAttackArgs(t)
	for _, c := range []struct {
		std        string
		flags      []string
		courseEps  float64
		pixelEps   float64
		courseLinf float64
	}{
		{"1,1,1", []string{"--eps", "8/255", "--step-size", "8/255"}, 8. / 255, 8. / 255, 8. / 255},
		{"0.1,0.5,0.2", []string{"--eps", "8/255", "--step-size", "8/255"}, 16. / 255, 8. / 255, 8. / 255},
		{"0.229,0.224,0.225", []string{"--eps", "8/255", "--step-size", "1"}, 8. / 255 / .226, 8. / 255, 8. / 255 / .226 * .229},
	} {
		rows := runAttackRows(t, dir, slices.Concat(model, c.flags, []string{"--attack", "course,pgd", "--steps", "1", "--mean", "0.5,0.5,0.5", "--std", c.std})...)
		if len(rows) != 2 || rows[0].Attack != "course" || rows[1].Attack != "pgd" {
			t.Fatalf("%+v", rows)
		}
		got, want := []float64{rows[0].Eps, rows[0].Linf, rows[1].Eps, rows[1].Linf}, []float64{c.courseEps, c.courseLinf, c.pixelEps, c.pixelEps}
		if !slices.EqualFunc(got, want, func(a, b float64) bool { return math.Abs(a-b) < 1e-6 }) {
			t.Errorf("std %s: eps and linf of course and pgd are %v, want %v", c.std, got, want)
		}
	}
}

func TestDecimalDistancesAreExplained(t *testing.T) {
	t.Parallel()
	dir, model := newSmallAttackArgs(t)
	args := slices.Concat([]string{"attack", dir, "--threads", "1", "--steps", "1", "--mean", "0.5,0.5,0.5", "--std", "0.25,0.25,0.25", "--eps", "0.04"}, model)
	var got adversarial.Result
	cmdtest.RunJSON(t, &got, args...)
	if len(got.Rows) != 1 || math.Abs(got.Rows[0].Linf-.04) > 1e-6 {
		t.Errorf("want one attack at 0.04 in pixel values: %+v", got.Rows)
	}

	_, stdout, stderr := cmdtest.Run(slices.Concat(args, []string{"--attack", "course,fgsm", "--verbose"})...)
	cmdtest.WantAll(t, stderr, "2.55/255 for course", "10.2/255 for the other attacks")
	cmdtest.WantAll(t, stdout, " 10.20 ")
}

func TestSavedPNGsFoolAsReported(t *testing.T) {
	t.Parallel()
	data := cmdtest.NoiseFolder(t, t.TempDir(), 0, 12, png.NoCompression)
	run := cmdtest.Train(t, "train", data, "--json", "--cpu", "--model=resnet8", "--epochs=6", "-b=4", "--augment=none", "--ema=0", "--val-split=none",
		"--image-size=16", "--scale=24", "--threads=1", "--workers=1", "--http=none", "--pictures=false", "--runs", t.TempDir())

	for name, flags := range map[string]string{
		"cropped":           "--eps 32/255 --steps 5",
		"original pixels":   "--eps 32/255 --steps 5 --val-size 32",
		"undone, cropped":   "--attack deepfool",
		"undone, originals": "--attack deepfool --val-size 32",
	} {
		t.Run(name, func(t *testing.T) {
			folder := filepath.Join(t.TempDir(), "saved")
			common := []string{"--checkpoint", run.Directory, "--threads=1", "--precision=fp32", "--json"}
			_, stdout, stderr := cmdtest.Run(slices.Concat([]string{"attack", data, "--split=train", "--save", folder}, common, strings.Fields(flags))...)
			var attacked adversarial.Result
			if err := json.Unmarshal([]byte(stdout), &attacked); err != nil {
				t.Fatalf("%v: %s", err, stderr)
			}
			undone := 0
			if _, rest, found := strings.Cut(stderr, "undoes the attack on "); found {
				_, _ = fmt.Sscan(rest, &undone)
			}

			row := attacked.Rows[0]
			saved := cmdtest.Evaluate(t, slices.Concat([]string{folder, "--val-size", fmt.Sprint(row.Settings.Size)}, common)...)
			if got, want := saved.Top1, row.Top1+100*float64(undone)/12; math.Abs(got-want) > 1e-6 {
				t.Errorf("the files have %.1f %%, want %.1f %%: %s", got, want, stderr)
			}
		})
	}
}

func TestCurvesAcceptZero(t *testing.T) {
	t.Parallel()
	dir, model := newSmallAttackArgs(t)
	for curve, points := range map[string]string{"eps": "0/255,4/255", "steps": "0,1"} {
		var got adversarial.Result
		cmdtest.RunJSON(t, &got, slices.Concat([]string{"attack", dir, "--threads", "1"}, model,
			[]string{"--attack", "pgd", "--steps", "1", "--curve", curve, "--points", points, "--out", t.TempDir()})...)
		origin := got.Curve[0]
		if origin.Top1 != got.Rows[0].Clean1 || origin.Linf != 0 || origin.Warnings != nil || got.Curve[1].Linf == 0 {
			t.Errorf("%s: %+v", curve, got.Curve)
		}
	}
}

func TestEOTAndSmoothingFlags(t *testing.T) {
	t.Parallel()
	dir, model := newSmallAttackArgs(t)
	run := func(flags ...string) []adversarial.Row {
		return runAttackRows(t, dir, slices.Concat(model, []string{"--steps", "2", "--every-step=false"}, flags)...)
	}
	if rows := run("--eot", "3", "--loss", "cw"); rows[0].Queries != 6 || rows[0].Settings.Loss != "cw" {
		t.Errorf("want EOT and the margin loss for pgd, without early stopping: %+v", rows)
	}
	rows := run("--smoothing", "0.25", "--eot", "2", "--smoothing-n0", "3")
	if got := fmt.Sprint(len(rows), rows[0].Attack, rows[0].Settings.Smoothing); got != "1pgd&{0.25 2 3}" {
		t.Errorf("got %s", got)
	}
	for flags, want := range map[string]string{
		"--attack square --eot 2":              "square does not support --eot",
		"--attack course --smoothing 0.25":     "course does not support --smoothing",
		"--attack autoattack --smoothing 0.25": "autoattack does not support --smoothing",
		"--shared patch --eot 2":               "--shared cannot be used with --eot",
		"--eot -1":                             "--eot -1",
		"--smoothing NaN":                      "must be positive",
		"--smoothing 1 --smoothing-n0 0":       "--smoothing-n0 0",
	} {
		code, _, stderr := cmdtest.Run(slices.Concat([]string{"attack", dir}, model, strings.Fields(flags))...)
		if code != exitcode.BadInput || !strings.Contains(stderr, want) {
			t.Errorf("%s: code %d, %q; want %q", flags, code, stderr, want)
		}
	}
}

func TestCourseAttackKeepsItsStepAtAnyEps(t *testing.T) {
	t.Parallel()
	dir, model := newSmallAttackArgs(t)
	args := slices.Concat([]string{"attack", dir, "--threads", "1", "--attack", "course", "--steps", "1", "--eps", "0.03"}, model)
	var got adversarial.Result
	cmdtest.RunJSON(t, &got, slices.Concat(args, []string{"--curve", "eps", "--points", "0.02", "--out", t.TempDir()})...)
	for _, row := range slices.Concat(got.Rows, got.Curve) {
		if want := .01 * .229; math.Abs(row.Linf-want) > 1e-6 { // the largest standard deviation
			t.Errorf("eps %g: one step changes a pixel by %g, want %g", row.Eps, row.Linf, want)
		}
	}

	_, stdout, _ := cmdtest.Run(args...)
	cmdtest.WantAll(t, stdout, "step size 0.01\n")
}
