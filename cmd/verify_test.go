package cmd

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"mp/app/localcluster"
	"mp/internal/exitcode"
	"mp/internal/rundir"
	"mp/run/result"
	"mp/test/cmdtest"
)

// A run verifies on any number of workers, and fails to once its metrics, weights or images are
// modified.
func TestVerifyDetectsModifiedRun(t *testing.T) {
	t.Parallel()
	args, runs := cmdtest.TrainArgs(t, 48)
	code, stdout, stderr := cmdtest.Run(append(args, "--workers", "2", "--threads", "1")...)
	if code != exitcode.Done {
		t.Fatal(stderr)
	}
	var trained localcluster.Result
	if err := json.Unmarshal([]byte(stdout), &trained); err != nil {
		t.Fatal(err)
	}
	run := trained.Directory
	verify := func(t *testing.T, dir string, args ...string) (int, result.VerifyResult, string) {
		t.Helper()
		code, stdout, stderr := cmdtest.Run(append([]string{"verify", dir, "--json", "--workers", "1"}, args...)...)
		var v result.VerifyResult
		if stdout != "" {
			if err := json.Unmarshal([]byte(stdout), &v); err != nil {
				t.Fatalf("%v: %s", err, stdout)
			}
		}
		return code, v, stderr
	}
	code, v, stderr := verify(t, run, "--all")
	if code != exitcode.Done || !v.Passed || v.Updates != 12 || v.Recorded != 12 || len(v.Checks) < 3 {
		t.Fatalf("mp verify exited with %d and %+v:\n%s", code, v, stderr)
	}
	if kept, err := os.ReadFile(filepath.Join(run, rundir.VerifyFile)); err != nil || !strings.Contains(string(kept), `"holds": true`) {
		t.Errorf("the saved result is %s, %v", kept, err)
	}

	change := func(name, file, from, to string) string {
		t.Helper()
		dir := filepath.Join(runs, name)
		if err := os.CopyFS(dir, os.DirFS(run)); err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(dir, file)
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		changed := regexp.MustCompile(from).ReplaceAll(text, []byte(to))
		if string(changed) == string(text) {
			t.Fatalf("%s does not match", from)
		}
		if err := os.WriteFile(path, changed, 0o644); err != nil {
			t.Fatal(err)
		}
		return dir
	}
	others := filepath.Join(t.TempDir(), "others")
	if code, _, stderr := cmdtest.Run("data", "synth", others, "--classes", "4", "--train-images", "48", "--val-images", "16", "--seed", "7", "-q"); code != 0 {
		t.Fatal(stderr)
	}
	for name, c := range map[string]struct {
		dir  string
		args []string
		want string
	}{
		"higher accuracy": {change("better", rundir.MetricsFile, `("kind":"validation".*"epoch":1,.*"top1":)[0-9.]+`, "${1}99"), nil, "epoch 1, validation: recorded top-1 99, replayed"},
		"other weights": {change("weights", rundir.MetricsFile, `("state":\{"epoch":2,.*"sha256":")[0-9a-f]{64}`, "${1}"+strings.Repeat("0", 64)), nil,
			"its weights differ from those in the run's log"},
		"missing epoch":      {change("lost", rundir.MetricsFile, `.*"epoch":1,.*\n`, ""), nil, "the metrics of epoch 1 are missing"},
		"missing last epoch": {change("end", rundir.MetricsFile, `.*"epoch":2,.*\n`, ""), nil, "the metrics of epoch 2 are missing"},
		"other images":       {run, []string{"--data", others}, "dataset mismatch: the run was trained on different images"},
	} {
		t.Run(name, func(t *testing.T) {
			code, v, stderr := verify(t, c.dir, c.args...)
			var all []string
			for _, check := range v.Checks {
				all = append(all, check.Problems...)
			}
			if code != exitcode.Failed || v.Passed || !strings.Contains(strings.Join(all, "; "), c.want) {
				t.Errorf("mp verify exited with %d and %+v, want %q:\n%s", code, v, c.want, stderr)
			}
		})
	}
	elsewhere := change("elsewhere", rundir.EventsFile, `"arithmetic":"[^"]*"`, `"arithmetic":"a CPU with ALTIVEC"`)
	if code, _, stderr := verify(t, elsewhere); code != exitcode.BadInput || !strings.Contains(stderr, "computed on a CPU with ALTIVEC") {
		t.Errorf("a run from another CPU type exited with %d: %s", code, stderr)
	}
}

// Released workers named a checkpoint update-N-2 when they repeated a failed upload.
func TestVerifyAcceptsACheckpointWithASuffix(t *testing.T) {
	t.Parallel()
	args, _ := cmdtest.TrainArgs(t, 16)
	// Two commands, because a worker may skip a checkpoint that a later one supersedes, but not its last.
	run := cmdtest.Train(t, append(args, "--workers", "1", "--pictures=false", "--epochs", "1")...).Directory
	cmdtest.Train(t, "train", "--resume", run, "--epochs", "2", "--workers", "1", "--json")
	older := filepath.Join(run, rundir.CheckpointsFolder, "update-00000002")
	if err := os.Rename(older, older+"-2"); err != nil {
		t.Fatal(err)
	}
	checkVerifies(t, run)
}

// checkVerifies replays a complete run.
func checkVerifies(t *testing.T, run string) {
	t.Helper()
	var v result.VerifyResult
	cmdtest.RunJSON(t, &v, "verify", run, "--all", "--workers", "1")
	if !v.Passed || v.Updates != v.Recorded {
		t.Errorf("verify %s: %+v", run, v)
	}
}
