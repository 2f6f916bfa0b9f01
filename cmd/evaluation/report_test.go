package evaluation

import (
	"archive/zip"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/app/reporting"
	"mp/coordinator/server"
	"mp/internal/exitcode"
	"mp/internal/rundir"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/result"
	"mp/test/cmdtest"
)

// newUntrainedRun creates a run directory with an untrained model, and the dataset that its job
// file refers to.
func newUntrainedRun(t *testing.T) (run, images string) {
	t.Helper()
	images, weights := newSynthFixture(t, "scenenet")
	run = filepath.Join(t.TempDir(), "20260102-030405-scenenet")
	if err := os.MkdirAll(run, 0o755); err != nil {
		t.Fatal(err)
	}
	spec, err := job.Default(job.Spec{})
	if err != nil {
		t.Fatal(err)
	}
	spec.Data = images
	state, err := checkpoint.Read(weights)
	if err != nil {
		t.Fatal(err)
	}
	folder := filepath.Join(run, "checkpoints")
	if _, err := checkpoint.Write(folder, "best-00000001", state); err != nil {
		t.Fatal(err)
	}
	lines := `{"time":"2026-01-02T03:04:05Z","kind":"validation","validation":{"epoch":1,"epochs":1,"update":1,"images":6,"loss":1.1,"top1":33.3,"top5":100,"images_per_second":1,"seconds":1,"best":true}}` + "\n" + `{"time":`
	for _, err := range []error{checkpoint.SetBest(folder, "best-00000001"), server.WriteJob(run, spec), os.WriteFile(filepath.Join(run, "metrics.jsonl"), []byte(lines), 0o644)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	return run, images
}

// runReport runs `mp report` and returns its result and standard error.
func runReport(t *testing.T, want int, args ...string) (reporting.Result, string) {
	t.Helper()
	code, stdout, stderr := cmdtest.Run(append([]string{"report", "--threads", "1", "--json"}, args...)...)
	var got reporting.Result
	if err := json.Unmarshal([]byte(stdout), &got); code != want || err != nil {
		t.Fatalf("%v: code %d, want %d; %v, %s", args, code, want, err, stderr)
	}
	return got, stderr
}

func TestReportCachesEvaluation(t *testing.T) {
	t.Parallel()
	run, _ := newUntrainedRun(t)
	bundle := filepath.Join(t.TempDir(), "hand-in.zip")
	// Use a small source tree: Go's test cache is invalidated when a directory that the test reads changes.
	source := t.TempDir()
	if err := errors.Join(os.Mkdir(filepath.Join(source, "cmd"), 0o700), os.WriteFile(filepath.Join(source, "go.mod"), []byte("module mp\n"), 0o600),
		os.WriteFile(filepath.Join(source, "cmd/report.go"), []byte("package cmd\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	got, _ := runReport(t, exitcode.Done, run, "--bundle", bundle, "--code", source)
	hasModel := len(got.Runs) == 1 && got.Runs[0].Name == "scenenet" && got.Runs[0].Parameters >= 1e6
	if !hasModel || got.Runs[0].BestTop1 == nil || *got.Runs[0].BestTop1 != 33.3 {
		t.Errorf("got %+v", got.Runs)
	}
	if got.HTML != filepath.Join(run, "report", "report.html") || len(got.Remarks) != 1 || !strings.Contains(got.Remarks[0], "truncated") {
		t.Errorf("got %+v", got)
	}
	page, err := os.ReadFile(got.HTML)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"Confusion matrix of 3 classes", "Map computed with gradcam", "mp train ", "whose label is most confidently contradicted", ".jpg</td>"} {
		if !strings.Contains(string(page), want) {
			t.Errorf("no %q in the page", want)
		}
	}
	if pdf, err := os.ReadFile(got.PDF); err != nil || !strings.HasPrefix(string(pdf), "%PDF") {
		t.Errorf("the PDF begins with %.10q, %v", pdf, err)
	}
	for name, want := range map[string]string{rundir.EpochsFile: "epoch,train_loss,", rundir.ConfusionFile: "class,", rundir.PredictionsFile: "image,class,predicted,"} {
		path := filepath.Join(run, "report", name)
		text, err := os.ReadFile(path)
		hasHeaderAndRows := strings.HasPrefix(string(text), want) && strings.Count(string(text), "\n") >= 2
		if err != nil || !hasHeaderAndRows || !slices.Contains(got.Tables, path) {
			t.Errorf("%s, of %v, begins with %.40q, %v", name, got.Tables, text, err)
		}
	}
	z, err := zip.OpenReader(bundle)
	if err != nil {
		t.Fatal(err)
	}
	defer z.Close()
	for _, name := range []string{"code/cmd/report.go", "code/go.mod", "writeup/report.pdf", "results/scenenet/evaluation.json"} {
		if !slices.ContainsFunc(z.File, func(f *zip.File) bool { return f.Name == name }) {
			t.Errorf("no %s in the bundle", name)
		}
	}

	first := modTime(t, filepath.Join(run, "report", result.EvaluationFile))
	runReport(t, exitcode.Done, run)
	if again := modTime(t, filepath.Join(run, "report", result.EvaluationFile)); again != first {
		t.Error("the model was evaluated again although nothing changed")
	}
	runReport(t, exitcode.Done, run, "--images", "4")
	e, err := result.ReadEvaluation(run)
	if err != nil || e.Images != 4 {
		t.Errorf("with --images 4: %+v, %v", e, err)
	}
	entries, err := os.ReadDir(filepath.Join(run, "report"))
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".") {
			t.Errorf("%s is left behind", e.Name())
		}
	}
}

// modTime returns a file's modification time.
func modTime(t *testing.T, path string) string {
	t.Helper()
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	return info.ModTime().String()
}

// If a model cannot be evaluated or one of several runs is invalid, the error is reported and the
// report is still written.
func TestReportIsWrittenDespiteErrors(t *testing.T) {
	t.Parallel()
	run, images := newUntrainedRun(t)
	out := filepath.Join(t.TempDir(), "out")
	got, stderr := runReport(t, exitcode.BadInput, run, filepath.Join(run, "none"), "--no-compute", "--out", out)
	if len(got.Runs) != 1 || !strings.Contains(stderr, "none: no such directory") || len(got.Missing) < 3 {
		t.Errorf("with a path that is not a run: got %+v, %s", got, stderr)
	}
	if _, err := os.Stat(got.PDF); err != nil {
		t.Error(err)
	}
	if code, _, stderr := cmdtest.Run("report", run, "mistyped", "--no-compute", "--out", out); code != exitcode.BadInput ||
		!strings.Contains(stderr, "the earlier report is unchanged") {
		t.Errorf("with a mistyped run and an earlier report: exit code %d, %s", code, stderr)
	}
	moved := images + "-moved"
	if code, _, stderr := cmdtest.Run("report", run, "--data", moved); code != exitcode.Done || !strings.Contains(stderr, "warning: --data "+moved+" not found") {
		t.Errorf("with a mistyped --data: exit code %d, %s", code, stderr)
	}
	if err := os.Rename(images, moved); err != nil {
		t.Fatal(err)
	}
	got, _ = runReport(t, exitcode.Done, run)
	if len(got.Remarks) != 2 || !strings.Contains(got.Remarks[0], "The model was not evaluated") || !strings.Contains(got.Remarks[0], "use --data to specify") {
		t.Errorf("without images: got %+v", got)
	}
	if err := os.RemoveAll(filepath.Join(run, "checkpoints")); err != nil {
		t.Fatal(err)
	}
	got, _ = runReport(t, exitcode.Done, run, "--data", moved)
	if len(got.Remarks) != 2 || !strings.Contains(got.Remarks[0], "checkpoint") {
		t.Errorf("without a checkpoint: got %+v", got)
	}
}

func TestReportShowsARepeatedRunOnce(t *testing.T) {
	t.Parallel()
	first, _ := newUntrainedRun(t)
	second, _ := newUntrainedRun(t)
	got, _ := runReport(t, exitcode.Done, first, second, first+"/", "--no-compute", "--out", filepath.Join(t.TempDir(), "out"))
	if len(got.Runs) != 2 {
		t.Errorf("got the runs %v, want two", got.Runs)
	}
}

func TestReportRejectsInvalidInput(t *testing.T) {
	dir := t.TempDir()
	for _, c := range []struct {
		args []string
		want string
	}{
		{nil, "pass one or more run directories"},
		{[]string{dir}, "is not a run directory"},
		{[]string{dir, "--images", "-1"}, "no value may be negative"},
		{[]string{dir, "--bundle", "x.tar"}, "must end in .zip"},
		{[]string{dir, "--bundle", "x.zip", "--code", dir}, "contains no source"},
		{[]string{dir, "--bundle", "x.zip", "--code", "none"}, "--code none: no such directory"},
		{[]string{dir, "--text", "none.md"}, "--text: open none.md"},
		{[]string{dir, "--out", "report.go"}, "is a file"},
	} {
		code, stdout, stderr := cmdtest.Run(append([]string{"report"}, c.args...)...)
		isOneLineError := strings.Contains(stderr, c.want) && strings.Count(stderr, "\n") == 1
		if code != exitcode.BadInput || !isOneLineError || stdout != "" {
			t.Errorf("%v: got code %d, %q; want 64 and one line with %q", c.args, code, stderr, c.want)
		}
	}
}

// The training command in a report reproduces the job.
func TestTrainCommand(t *testing.T) {
	for _, choice := range []job.Spec{
		{},
		{Recipe: job.RecipeCourse, Model: job.ModelSimpleNet, Conv: job.ConvOwn},
		{Model: job.ModelSimpleViT, Epochs: 7},
		{Adversarial: job.AdversarialFree, AdvEps: "2/255", AdvSteps: 3},
		{Adversarial: job.AdversarialTRADES, Augment: job.AugmentStrong, Optimizer: job.AdamW},
	} {
		want, err := job.Default(choice)
		if err != nil {
			t.Fatal(err)
		}
		want.Data, want.Name, want.Shards, want.Threads, want.LR, want.Nesterov = "mini places", "a name", 4, 2, .123, false
		words := strings.Split(strings.ReplaceAll(strings.ReplaceAll(reporting.TrainCommand(want), "'mini places'", "mini\x00places"), "'a name'", "a\x00name"), " ")
		got, err := job.Resolve(func(s *job.Spec) error {
			s.Data = strings.ReplaceAll(words[2], "\x00", " ")
			for i := 3; i < len(words); i++ {
				name, value, flag := strings.Cut(strings.TrimPrefix(words[i], "--"), "=")
				if !flag {
					i++
					value = strings.ReplaceAll(words[i], "\x00", " ")
				}
				o := job.Options()[slices.IndexFunc(job.Options(), func(o job.Option) bool { return o.Name == name })]
				if err := o.Set(s, value); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil || got != want {
			t.Errorf("%q:\ngot  %+v, %v\nwant %+v", words, got, err, want)
		}
	}
}
