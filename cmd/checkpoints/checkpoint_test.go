package checkpoints

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/app/eval/export"
	"mp/internal/exitcode"
	"mp/internal/rundir"
	"mp/run/checkpoint"
	"mp/test/cmdtest"
)

// runCheckpoint runs `mp checkpoint` in this process and returns its exit code and output.
func runCheckpoint(args ...string) (code int, stdout, stderr string) {
	return cmdtest.Run(append([]string{"checkpoint"}, args...)...)
}

func TestCheckpointShow(t *testing.T) {
	const file = "../../run/checkpoint/testdata/sgd.pth"
	code, out, errs := runCheckpoint("show", file)
	if code != exitcode.Done || errs != "" {
		t.Fatalf("got code %d, stderr %q", code, errs)
	}
	for _, want := range []string{"stem.weight", "4x3x3x3", "F32", "tiny", "epochs completed", "12.50 %", "145 parameters", "optimizer momentum", "6 tensors"} {
		if !strings.Contains(out, want) {
			t.Errorf("the output lacks %q:\n%s", want, out)
		}
	}
	if strings.Contains(out, "momentum.stem.weight") {
		t.Error("the optimizer's tensors are listed without --verbose")
	}
	if _, out, _ := runCheckpoint("show", file, "--verbose"); !strings.Contains(out, "momentum.stem.weight") {
		t.Error("the optimizer's tensors are not listed with --verbose")
	}

	code, out, errs = runCheckpoint("show", file, "--json")
	var got checkpointSummary
	if err := json.Unmarshal([]byte(out), &got); err != nil || code != exitcode.Done {
		t.Fatalf("got code %d, %v, stderr %q", code, err, errs)
	}
	metaMatches := got.Arch == "tiny" && got.Epoch == 7 && got.BestTop1 == 12.5
	countsMatch := got.Parameters == 145 && len(got.Tensors) == 9 && len(got.Optimizer) == 6
	if !metaMatches || !countsMatch || len(got.SHA256) != 64 || got.Format != "pytorch" {
		t.Errorf("got %+v", got)
	}
}

func TestCheckpointConvert(t *testing.T) {
	dir := t.TempDir()
	_, out, _ := runCheckpoint("show", "../../run/checkpoint/testdata/sgd.pth", "--json")
	var want checkpointSummary
	if err := json.Unmarshal([]byte(out), &want); err != nil {
		t.Fatal(err)
	}
	// Convert through every format. Only a checkpoint directory keeps the optimizer state.
	from := "../../run/checkpoint/testdata/sgd.pth"
	for i, name := range []string{"imported", "a.safetensors", "b.pth.tar", "c"} {
		to := filepath.Join(dir, name)
		code, out, errs := runCheckpoint("convert", from, to, "--json")
		var got export.Converted
		if err := json.Unmarshal([]byte(out), &got); err != nil || code != exitcode.Done {
			t.Fatalf("%s: got code %d, %v, stderr %q", name, code, err, errs)
		}
		if got.SHA256 != want.SHA256 || got.Parameters != 145 || got.Checkpoint != to {
			t.Errorf("%s: got %+v, want sha256 %s", name, got, want.SHA256)
		}
		if kept, warned := got.Optimizer == 6, strings.Contains(errs, "not converted"); kept != (i == 0) || warned != (i == 1) {
			t.Errorf("%s: optimizer state kept: %v, warning printed: %v", name, kept, warned)
		}
		from = to
	}
	entries, err := os.ReadDir(dir)
	if err != nil || len(entries) != 4 {
		t.Errorf("the folder holds %v, %v, want the four results", entries, err)
	}
}

func TestCheckpointBadInput(t *testing.T) {
	dir := t.TempDir()
	truncated := filepath.Join(dir, "cut.pth")
	b, err := os.ReadFile("../../run/checkpoint/testdata/sgd.pth")
	if err == nil {
		err = os.WriteFile(truncated, b[:len(b)/2], 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		want string
		args []string
	}{
		{"no such file", []string{"show", filepath.Join(dir, "absent")}},
		{"cut.pth", []string{"show", truncated}},
		{"truncated", []string{"convert", truncated, filepath.Join(dir, "out.safetensors")}},
		{"posix", []string{"convert", "../../run/checkpoint/testdata/evil.pth", filepath.Join(dir, "out")}},
		{"already exists", []string{"convert", "../../run/checkpoint/testdata/sgd.pth", truncated}},
		{"unsupported output format .onnx", []string{"convert", "../../run/checkpoint/testdata/sgd.pth", filepath.Join(dir, "out.onnx")}},
		{"parent directory", []string{"convert", "../../run/checkpoint/testdata/sgd.pth", filepath.Join(dir, "absent", "out.pth")}},
		{"invalid checkpoint name", []string{"convert", "../../run/checkpoint/testdata/sgd.pth", filepath.Join(dir, "latest")}},
		{"missing argument OUT", []string{"convert", truncated}},
		{"unknown command", []string{"shw", truncated}},
	} {
		code, out, errs := runCheckpoint(c.args...)
		isOneLineError := strings.Contains(errs, c.want) && strings.Count(errs, "\n") == 1
		if code != exitcode.BadInput || out != "" || !isOneLineError {
			t.Errorf("%v: got code %d, stdout %q, stderr %q, want code 64 and one line with %q", c.args, code, out, errs, c.want)
		}
	}
	entries, err := os.ReadDir(dir)
	if err != nil || len(entries) != 1 {
		t.Errorf("the folder holds %v, %v, want cut.pth alone", entries, err)
	}
}

func TestConvertReportsSelectedWeights(t *testing.T) {
	run := t.TempDir()
	dir := filepath.Join(run, rundir.CheckpointsFolder)
	tensor := func(name string, v float32) []checkpoint.Tensor {
		return []checkpoint.Tensor{checkpoint.FromFloat32s(name, []int64{1}, []float32{v})}
	}
	best := &checkpoint.State{Model: tensor("w", 1), Meta: checkpoint.Meta{Epoch: 1, BestEpoch: 1, Job: []byte(`{"ema":0.9}`)}}
	last := &checkpoint.State{Model: tensor("w", 2), Optimizer: tensor("ema.w", 3), Meta: checkpoint.Meta{Epoch: 2, BestEpoch: 1, Job: best.Meta.Job}}
	_, err1 := checkpoint.Write(dir, "best-1", best)
	_, err2 := checkpoint.Write(dir, "update-2", last)
	if err := errors.Join(err1, err2, checkpoint.SetBest(dir, "best-1"), checkpoint.SetLatest(dir, "update-2")); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		flag, weights, text string
		want                *checkpoint.State
	}{
		{"", "best", "averaged (EMA)", best},
		{"last", "last", "the last weights (2 epochs, 0 steps), averaged", &checkpoint.State{Model: tensor("w", 3), Meta: last.Meta}},
		{"raw", "raw", "not averaged", last},
		{"best", "best", "averaged (EMA)", best},
	} {
		var got export.Converted
		cmdtest.RunJSON(t, &got, "checkpoint", "convert", run, filepath.Join(t.TempDir(), "out.pth"), "--weights="+c.flag)
		metaMatches := got.Weights == c.weights && got.UsesEMA == (c.want != last) && got.Epoch == c.want.Meta.Epoch
		if got.SHA256 != checkpoint.Digest(c.want.Model) || !metaMatches {
			t.Errorf("--weights=%s: got %+v, want the %s weights", c.flag, got, c.weights)
		}
		if _, out, _ := runCheckpoint("convert", run, filepath.Join(t.TempDir(), "out.pth"), "--weights="+c.flag); !strings.Contains(out, c.text) {
			t.Errorf("--weights=%s: got %q, want %q", c.flag, out, c.text)
		}
	}
}
