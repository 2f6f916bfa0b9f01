package evaluation

import (
	"context"
	"encoding/json"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/app/eval"
	"mp/app/eval/adversarial"
	"mp/internal/exitcode"
	"mp/internal/fspath"
	"mp/model"
	"mp/ops"
	"mp/run/checkpoint"
	"mp/run/result"
	"mp/test/cmdtest"
)

// newAttackFixture creates a synthetic dataset with 4 classes and 6 validation images, and an
// untrained model for it.
func newAttackFixture(t *testing.T) (dir, weights string) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "set")
	cmdtest.RunData(t, exitcode.Done, "synth", dir, "--classes", "4", "--train-images", "4", "--val-images", "6")
	return dir, writeUntrainedModel(t, filepath.Join(t.TempDir(), "net.safetensors"), 4)
}

func writeUntrainedModel(t *testing.T, path string, classes int) string {
	t.Helper()
	d, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	err = d.Do(context.Background(), func(s *ops.Scope) error {
		m, err := model.New(s, "simplenet", model.Options{Classes: classes, Seed: 3})
		if err != nil {
			return err
		}
		defer m.Free()
		state := &checkpoint.State{Meta: checkpoint.Meta{Arch: "simplenet"}}
		for _, p := range m.Params.Params() {
			v, err := m.Params.ReadParam(p)
			if err != nil {
				return err
			}
			state.Model = append(state.Model, checkpoint.Tensor{Name: p.Name, DType: checkpoint.F32, Shape: p.Shape, Data: v})
		}
		return checkpoint.Export(path, state)
	})
	if err != nil {
		t.Fatal(err)
	}
	return path
}

func TestAttack(t *testing.T) {
	t.Parallel()
	dir, weights := newAttackFixture(t)
	out := filepath.Join(t.TempDir(), "pictures")
	code, stdout, stderr := cmdtest.Run("attack", dir, "--checkpoint", weights, "--attack", "course,pgd", "--steps", "3", "--curve", "eps", "--points", "1/255,4/255",
		"--threads", "1", "--out", out, "--json")
	if code != exitcode.Done {
		t.Fatalf("code %d, stderr %q", code, stderr)
	}
	var got adversarial.Result
	if err := json.Unmarshal([]byte(stdout), &got); err != nil {
		t.Fatal(err)
	}
	if len(got.Rows) != 2 || len(got.Curve) != 4 {
		t.Fatalf("%d rows and %d points, want 2 and 4", len(got.Rows), len(got.Curve))
	}
	pgd := got.Rows[1]
	settingsMatch := pgd.Attack == "pgd" && pgd.Images == 6 && pgd.Steps == 3
	epsDiffers := math.Abs(pgd.Eps-8./255) > 1e-12
	withinEps := pgd.Linf > 0 && pgd.Linf < 8.01/255
	withinSteps := pgd.Queries >= 1 && pgd.Queries <= 3
	isPlausible := pgd.Top1 <= pgd.Clean1 && withinEps && withinSteps
	if !settingsMatch || epsDiffers || !isPlausible {
		t.Errorf("row %+v", pgd)
	}
	for _, name := range []string{"course.png", "pgd.png", "curve-eps.png", "curve-eps-linf-normalised.png", "attack.json"} {
		if info, err := os.Stat(filepath.Join(out, name)); err != nil || info.Size() == 0 {
			t.Errorf("%s: %v", name, err)
		}
	}
	// The others are images.csv, images.json, and each attack's confusion matrix as CSV and PNG.
	if left, _ := os.ReadDir(out); len(left) != 11 {
		t.Errorf("the folder holds %v, want eleven files", left)
	}
}

// If an attack uses another norm or unit, the converted eps is printed and recorded in its row.
func TestAttackReportsEpsUnit(t *testing.T) {
	t.Parallel()
	dir, weights := newAttackFixture(t)
	code, stdout, stderr := cmdtest.Run("attack", dir, "--checkpoint", weights, "--attack", "pgd,deepfool,course", "--eps", "8/255", "--steps", "2", "--threads", "1", "--json")
	var got adversarial.Result
	if err := json.Unmarshal([]byte(stdout), &got); code != exitcode.Done || err != nil {
		t.Fatalf("code %d, stderr %q: %v", code, stderr, err)
	}
	for i, want := range []adversarial.Row{
		{AttackRow: result.AttackRow{Attack: "pgd", Norm: "linf", Unit: "pixel", Eps: 8. / 255}},
		{AttackRow: result.AttackRow{Attack: "deepfool", Norm: "linf", Unit: "pixel", Eps: 8. / 255}},
		{AttackRow: result.AttackRow{Attack: "course", Norm: "linf", Unit: "normalised", Eps: 8. / 255 / .226}},
	} {
		row := got.Rows[i]
		labelsMatch := row.Attack == want.Attack && row.Norm == want.Norm && row.Unit == want.Unit
		if !labelsMatch || math.Abs(row.Eps-want.Eps) > 1e-12 {
			t.Errorf("row %+v, want %+v", row, want)
		}
	}
	for _, row := range got.Rows { // --json implies --every-step
		if row.Top5 == nil {
			t.Errorf("%s has no top-5", row.Attack)
		}
	}
	if rows := runAttackRows(t, dir, "--checkpoint", weights, "--attack", "pgd", "--steps", "1", "--every-step=false"); rows[0].Top5 != nil {
		t.Errorf("top-5 is %g although pgd stops at misclassified images", *rows[0].Top5)
	}
	for _, want := range []string{"deepfool runs in linf", "course uses normalized units, in which 8/255 is 0.1388"} {
		if !strings.Contains(stderr, want) {
			t.Errorf("stderr %q, want %q", stderr, want)
		}
	}
	if code, _, stderr := cmdtest.Run("attack", dir, "--checkpoint", weights, "--attack", "pgd,cw", "--eps", "8/255"); code != exitcode.BadInput || !strings.Contains(stderr, "cw is an L2 attack") {
		t.Errorf("cw with a per-pixel eps: code %d, %q", code, stderr)
	}
}

// Evaluating a saved adversarial set reproduces the accuracy that the attack reported.
func TestSavedAdversarialSetReproducesAccuracy(t *testing.T) {
	t.Parallel()
	dir, weights := newAttackFixture(t)
	set := filepath.Join(t.TempDir(), "set.safetensors")
	code, stdout, stderr := cmdtest.Run("attack", dir, "--checkpoint", weights, "--attack", "bim", "--eps", "2/255", "--steps", "3", "--every-step", "--threads", "1", "--save", set, "--json")
	if code != exitcode.Done {
		t.Fatalf("code %d, stderr %q", code, stderr)
	}
	var first adversarial.Result
	if err := json.Unmarshal([]byte(stdout), &first); err != nil {
		t.Fatal(err)
	}
	code, stdout, stderr = cmdtest.Run("evaluate", dir, "--checkpoint", weights, "--on", set, "--threads", "1", "--json")
	if code != exitcode.Done {
		t.Fatalf("code %d, stderr %q", code, stderr)
	}
	var again eval.Result
	if err := json.Unmarshal([]byte(stdout), &again); err != nil {
		t.Fatal(err)
	}
	if again.Images != 6 || math.Abs(again.Top1-first.Rows[0].Top1) > 1e-9 {
		t.Errorf("the saved set gives %+v, the attack gave %+v", again, first.Rows[0])
	}
	var withoutData eval.Result
	cmdtest.RunJSON(t, &withoutData, "evaluate", "--checkpoint", weights, "--on", set, "--threads", "1")
	if withoutData.Score != again.Score {
		t.Errorf("got %+v without the dataset, want %+v", withoutData.Score, again.Score)
	}
	if code, _, stderr := cmdtest.Run("evaluate", dir, "--checkpoint", weights, "--on", weights); code != exitcode.BadInput || !strings.Contains(stderr, "no adversarial images") {
		t.Errorf("--on with a weights file: code %d, %q", code, stderr)
	}
}

// Saved PNG files form a dataset, on which the model has the reported 8-bit accuracy.
func TestSavedPNGsReproduceAccuracy(t *testing.T) {
	t.Parallel()
	dir, weights := newAttackFixture(t)
	imageDir := filepath.Join(t.TempDir(), "pictures")
	code, stdout, stderr := cmdtest.Run("attack", dir, "--checkpoint", weights, "--attack", "fgsm", "--eps", "2/255", "--threads", "1", "--save", imageDir, "--json")
	var first adversarial.Result
	if err := json.Unmarshal([]byte(stdout), &first); code != exitcode.Done || err != nil {
		t.Fatalf("code %d, stderr %q: %v", code, stderr, err)
	}
	code, stdout, stderr = cmdtest.Run("evaluate", imageDir, "--checkpoint", weights, "--threads", "1", "--precision", "fp32", "--json")
	var again eval.Result
	if err := json.Unmarshal([]byte(stdout), &again); code != exitcode.Done || err != nil {
		t.Fatalf("code %d, stderr %q: %v", code, stderr, err)
	}
	if again.Images != 6 || math.Abs(again.Top1-*first.Rows[0].Rounded) > 1e-9 {
		t.Errorf("the saved images give %+v, the attack gave %+v", again, first.Rows[0])
	}
}

func TestPNGsThatNoLongerFoolAreReported(t *testing.T) {
	t.Parallel()
	attack := newTinyCommand(t, "attack")
	for _, c := range []struct{ flags, file, want string }{
		{"--eps 0.9/255", "images", "equal the clean images"},
		{"--eps 0.9/255", "images.safetensors", ""},
		{"--eps 8/255", "images", ""},
	} {
		_, stderr := attack(t, exitcode.Done, "--attack pgd "+c.flags+" --save "+filepath.Join(t.TempDir(), c.file))
		if warns := strings.Contains(stderr, "8 bits"); warns != (c.want != "") || !strings.Contains(stderr, c.want) {
			t.Errorf("%s --save %s: stderr %q, want %q", c.flags, c.file, stderr, c.want)
		}
	}
}

func TestAttackMultipleModels(t *testing.T) {
	t.Parallel()
	dir, weights := newAttackFixture(t)
	out := filepath.Join(t.TempDir(), "out")
	code, stdout, stderr := cmdtest.Run("attack", dir, "--checkpoint", weights, "--checkpoint", weights, "--attack", "fgsm", "--images", "3", "--threads", "1", "--out", out, "--verbose")
	if code != exitcode.Done || strings.Count(stdout, "net.safetensors  fgsm") != 2 {
		t.Errorf("code %d, stderr %q, stdout\n%s\nwant a row for each network", code, stderr, stdout)
	}
	for _, name := range []string{"1-net", "2-net"} {
		if _, err := os.Stat(filepath.Join(out, name, "fgsm.png")); err != nil {
			t.Error(err)
		}
	}
}

func TestAttackSkipsUnreadableImages(t *testing.T) {
	t.Parallel()
	dir, weights := newAttackFixture(t)
	bad := filepath.Join(dir, "images", "val", "00000003.jpg")
	if err := os.WriteFile(bad, []byte("no image"), 0o644); err != nil {
		t.Fatal(err)
	}
	code, stdout, stderr := cmdtest.Run("attack", dir, "--checkpoint", weights, "--attack", "fgsm", "--threads", "1", "--json")
	reportsSkipped := strings.Contains(stderr, "skipped: ") && strings.Contains(stderr, "00000003.jpg")
	if code != exitcode.Done || !reportsSkipped || !strings.Contains(stdout, `"images":5`) {
		t.Errorf("code %d, stdout %q, stderr %q", code, stdout, stderr)
	}
}

func TestAttackRejectsInvalidFlags(t *testing.T) {
	dir, weights := newAttackFixture(t)
	other := writeUntrainedModel(t, filepath.Join(t.TempDir(), "other.safetensors"), 7)
	out := filepath.Join(t.TempDir(), "out")
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"--checkpoint", weights, "--eps", "8"}, "did you mean 8/255?"},
		{[]string{"--checkpoint", weights, "--eps", "-1/255"}, "positive number or a fraction"},
		{[]string{"--checkpoint", weights, "--eps", "1/0"}, "positive number or a fraction"},
		{[]string{"--checkpoint", weights, "--attack", "pgd", "--steps", "0"}, "--steps 0"},
		{[]string{"--checkpoint", weights, "--attack", "pgd", "--targeted", ""}, "--targeted is empty"},
		{[]string{"--checkpoint", weights, "--attack", "pgd", "--targeted", "moon"}, "unknown class"},
		{[]string{"--checkpoint", weights, "--attack", "pgd", "--targeted", "4"}, "unknown class"},
		{[]string{"--checkpoint", weights, "--attack", "apgd-t", "--targeted", "1"}, "goal targeted is not supported"},
		{[]string{"--checkpoint", weights, "--attack", "deepfool", "--every-step"}, "does not support --every-step"},
		{[]string{"--checkpoint", weights, "--attack", "pgd", "--save", "x.pt"}, "must be a .safetensors file"},
		{[]string{"--checkpoint", weights, "--attack", "pdg"}, "choose one of course, fgsm"},
		{[]string{"--checkpoint", weights, "--attack", "pgd", "--norm", "l2"}, "set --eps with --norm l2"},
		{[]string{"--checkpoint", weights, "--attack", "pgd", "--norm", "l7"}, "choose linf, l2 or l1"},
		{[]string{"--checkpoint", weights, "--attack", "pgd", "--fixed-target"}, "apply only to --attack course"},
		{[]string{"--checkpoint", weights, "--points", "1"}, "requires --curve"},
		{[]string{"--checkpoint", weights, "--attack", "pgd,nfgsm", "--save", "x.safetensors"}, "only within one threat model"},
		{[]string{"--checkpoint", other, "--out", out}, "the dataset has 4"},
		{nil, "--checkpoint is required"},
	} {
		code, stdout, stderr := cmdtest.Run(append([]string{"attack", dir}, c.args...)...)
		hasMessage := strings.Contains(stderr, c.want) && !strings.Contains(stderr, "%!")
		if code != exitcode.BadInput || !hasMessage || stdout != "" {
			t.Errorf("%q: code %d, stdout %q, stderr %q; want code %d and %q", c.args, code, stdout, stderr, exitcode.BadInput, c.want)
		}
	}
	if fspath.Exists(out) {
		t.Error("a rejected attack created the output directory")
	}
}
