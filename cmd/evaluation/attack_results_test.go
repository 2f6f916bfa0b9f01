package evaluation

import (
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/app/eval"
	"mp/app/eval/adversarial"
	"mp/app/eval/attribution"
	"mp/internal/exitcode"
	"mp/run/checkpoint"
	"mp/run/result"
	"mp/test/cmdtest"
	"mp/test/testenv"
)

// An evaluation that overestimates robustness is worse than none. These tests check that tables,
// plots and files match the measurements.

// runAttackRows runs `mp attack` on a dataset and returns the result rows.
func runAttackRows(t *testing.T, dir string, args ...string) []adversarial.Row {
	t.Helper()
	var got adversarial.Result
	cmdtest.RunJSON(t, &got, append([]string{"attack", dir, "--threads", "1"}, args...)...)
	return got.Rows
}

// Transfer attacks, with --save or --surrogate, run all steps even on images that the source model
// already misclassifies.
func TestTransferAttacksRunAllSteps(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	dir, weights := newAttackFixture(t)
	other := cmdtest.UntrainedNetwork(t, t.TempDir(), "scenenet", 4)
	for _, name := range []string{"pgd", "apgd-t", "square", "autoattack"} {
		file := filepath.Join(t.TempDir(), "set.safetensors")
		args := []string{"--attack", name, "--eps", "8/255", "--steps", "3", "--images", "2"}
		if name == "autoattack" {
			args[5] = "1" // 50 queries for square
		}
		runAttackRows(t, dir, append(args, "--checkpoint", other, "--save", file)...)
		transfer := runAttackRows(t, dir, append(args, "--checkpoint", weights, "--surrogate", other)...)[0]
		var again eval.Result
		cmdtest.RunJSON(t, &again, "evaluate", dir, "--checkpoint", weights, "--on", file, "--threads", "1")
		if math.Abs(again.Top1-transfer.Top1) > 1e-9 || transfer.Top5 == nil || !transfer.Settings.EveryStep {
			t.Errorf("%s: top-1 on the saved images is %g %%, with --surrogate %+v", name, again.Top1, transfer)
		}
		for i, distance := range readLinfDistances(t, file) {
			if distance < 4./255 {
				t.Errorf("%s: image %d is perturbed by only %.2f/255", name, i, 255*distance)
			}
		}
	}
	early := runAttackRows(t, dir, "--attack", "pgd", "--steps", "1", "--images", "1", "--checkpoint", weights, "--save", filepath.Join(t.TempDir(), "set.safetensors"), "--every-step=false")
	if early[0].Settings.EveryStep {
		t.Error("--every-step=false takes every step")
	}
	if row := runAttackRows(t, dir, "--attack", "deepfool", "--steps", "1", "--images", "1", "--checkpoint", weights, "--surrogate", other)[0]; !strings.Contains(strings.Join(row.Warnings, ""), "other models appear more robust") {
		t.Errorf("no warning that deepfool stops at the surrogate's decision boundary: %q", row.Warnings)
	}
}

func TestHeadlineNamesTargetAndSurrogate(t *testing.T) {
	t.Parallel()
	dir, weights := newAttackFixture(t)
	for name, c := range map[string]struct {
		args []string
		want string
	}{
		"neither":  {[]string{"--eps", "4/255"}, "(linf, eps 4/255)"},
		"target":   {[]string{"--eps", "4/255", "--targeted", "least-likely"}, "(linf, eps 4/255, target least-likely)"},
		"transfer": {[]string{"--eps", "4/255", "--surrogate", weights}, "(linf, eps 4/255, transferred from " + weights + ")"},
		"union":    {[]string{"--norm", "linf,l2", "--eps", "4/255,1", "--targeted", "random"}, "(union of 2 norms, target random)"},
	} {
		t.Run(name, func(t *testing.T) {
			attack := []string{"attack", dir, "--checkpoint", weights, "--attack", "fgsm,pgd", "--steps", "1", "--images", "1", "--threads", "1"}
			_, stdout, stderr := cmdtest.Run(append(attack, c.args...)...)
			if headline, _, _ := strings.Cut(stdout, "\n\n"); !strings.Contains(strings.ReplaceAll(headline, "\n  ", " "), c.want) {
				t.Errorf("got %q, want %q in it\n%s", headline, c.want, stderr)
			}
		})
	}
}

// readLinfDistances returns the Linf norm of each perturbation in a file written by `mp attack
// --save`.
func readLinfDistances(t *testing.T, path string) []float64 {
	t.Helper()
	state, err := checkpoint.Read(path)
	if err != nil {
		t.Fatal(err)
	}
	images, _ := checkpoint.Find(state.Model, "images") // [N 3 S S]
	clean, _ := checkpoint.Find(state.Model, "clean")   // [N S S 3]
	n, pixels := int(images.Shape[0]), int(images.Shape[2]*images.Shape[3])
	out := make([]float64, n)
	for i, v := range images.Float32s() {
		index, offset := i/(3*pixels), i%(3*pixels)
		before := float64(clean.Data[index*3*pixels+offset%pixels*3+offset/pixels]) / 255
		out[index] = max(out[index], math.Abs(float64(v)-before))
	}
	return out
}

// sortByClass sorts the validation list of a dataset by class.
func sortByClass(t *testing.T, dir string) {
	t.Helper()
	path := filepath.Join(dir, "val.txt")
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	slices.SortStableFunc(lines, func(a, b string) int {
		return strings.Compare(a[strings.LastIndex(a, " "):], b[strings.LastIndex(b, " "):])
	})
	if err := os.WriteFile(path, []byte(strings.Join(lines, "\n")+"\n"), 0o644); err != nil {
		t.Fatal(err)
	}
}

func TestReportSubsetCoversAllClasses(t *testing.T) {
	t.Parallel()
	run, images := newUntrainedRun(t)
	sortByClass(t, images)
	runReport(t, exitcode.Done, run, "--images", "3")
	e, err := result.ReadEvaluation(run)
	if err != nil {
		t.Fatal(err)
	}
	seen := map[int]bool{}
	for _, c := range e.Cells {
		seen[c.Label] = true
	}
	if e.Images != 3 || len(seen) != 3 {
		t.Errorf("%d images of %d classes, want 3 of 3", e.Images, len(seen))
	}
}

// Logits that saturate the softmax do not stall an attack.
func TestAttackHandlesSaturatedSoftmax(t *testing.T) {
	t.Parallel()
	dir, weights := newAttackFixture(t)
	state, err := checkpoint.Read(weights)
	if err != nil {
		t.Fatal(err)
	}
	for i, p := range state.Model {
		if strings.HasPrefix(p.Name, "fc.") {
			values := p.Float32s()
			for k := range values {
				values[k] *= 1e6
			}
			state.Model[i] = checkpoint.FromFloat32s(p.Name, p.Shape, values)
		}
	}
	large := filepath.Join(t.TempDir(), "large.safetensors")
	if err := checkpoint.Export(large, state); err != nil {
		t.Fatal(err)
	}
	for _, row := range runAttackRows(t, dir, "--checkpoint", large, "--val-size", "32", "--attack", "bim,fgsm", "--norm", "l2", "--eps", "0.5", "--steps", "2") {
		if d := row.Diagnostics; d.Correct == 0 || row.L2 < .45 || d.ZeroGradient+d.NonFinite+d.Unperturbed > 0 {
			t.Errorf("%s: perturbations of length %g, want 0.5; %+v", row.Attack, row.L2, d)
		}
	}
}

// Every command that accepts a repeated --checkpoint reports one row per model.
func TestOneRowPerModel(t *testing.T) {
	t.Parallel()
	dir, weights := newAttackFixture(t)
	other := cmdtest.UntrainedNetwork(t, t.TempDir(), "scenenet", 4)
	if rows := runAttackRows(t, dir, "--checkpoint", weights, "--checkpoint", other, "--attack", "fgsm", "--images", "2"); len(rows) != 2 || rows[0].Checkpoint != weights || rows[1].Checkpoint != other {
		t.Errorf("attack: %+v", rows)
	}
	var one, both eval.Result
	cmdtest.RunJSON(t, &one, "evaluate", dir, "--checkpoint", other, "--threads", "1")
	cmdtest.RunJSON(t, &both, "evaluate", dir, "--checkpoint", weights, "--checkpoint", other, "--threads", "1")
	listsBoth := len(both.Networks) == 2 && both.Networks[1].Checkpoint == other
	lossesMatch := listsBoth && both.Networks[1].Loss == one.Loss && both.Networks[0].Loss != one.Loss
	if !lossesMatch || len(one.Networks) != 0 {
		t.Errorf("evaluate: %+v, and the second alone %+v", both, one)
	}
	out := filepath.Join(t.TempDir(), "out")
	var maps attribution.Result
	cmdtest.RunJSON(t, &maps, "explain", dir, "--checkpoint", weights, "--checkpoint", other, "--images", "2", "--threads", "1", "--out", out)
	hasRowPerModel := len(maps.Rows) == 2 && maps.Rows[0].Checkpoint != maps.Rows[1].Checkpoint
	countsMatch := len(maps.Sheets) == 2 && maps.Images == 2 && len(maps.Maps) == 4
	if !hasRowPerModel || !countsMatch {
		t.Errorf("explain: %+v", maps)
	}
	for _, name := range []string{"1-net", "2-scenenet"} {
		if _, err := os.Stat(filepath.Join(out, name, result.ExplainFile)); err != nil {
			t.Error(err)
		}
	}
}
