package training

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"mp/coordinator/server"
	"mp/data/datatest"
	"mp/internal/process"
	"mp/internal/rundir"
	"mp/protocol/mppb"
	"mp/run"
	"mp/run/checkpoint"
	"mp/test/cmdtest"
	"mp/test/testcluster"
	"mp/test/testutil"
)

// cheapOptions describe a job of one epoch that takes little time.
func cheapOptions(more ...string) []string {
	return tinyOptions(append([]string{"--model", "resnet8", "--epochs", "1"}, more...)...)
}

// awaitEnd waits until a job has ended, which it must do in the given state.
func awaitEnd(t *testing.T, address, id, state string) server.JobInfo {
	t.Helper()
	var d server.JobDetail
	testutil.WaitUntil(t, id+" has ended", func() bool {
		cmdtest.RunJSON(t, &d, "jobs", "show", id, "--coordinator", address)
		time.Sleep(100 * time.Millisecond)
		return d.Job.Ended != nil
	})
	if d.Job.State != state {
		t.Fatalf("%s is %s: %s", id, d.Job.State, d.Job.Reason)
	}
	return d.Job
}

func awaitDone(t *testing.T, address, id string) server.JobInfo {
	t.Helper()
	return awaitEnd(t, address, id, "done")
}

func mustVerify(t *testing.T, run string) {
	t.Helper()
	if code, v, problems := cmdtest.Verify(t, run); code != 0 || v.Updates == 0 {
		t.Errorf("mp verify exited with %d after %d updates: %s; unchecked: %q", code, v.Updates, problems, v.Unchecked)
	}
}

func TestClusterDeliversCompleteRuns(t *testing.T) {
	t.Parallel()
	var finished atomic.Int32
	mlflow := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); bytes.Contains(body, []byte("FINISHED")) {
			finished.Add(1)
		}
		io.WriteString(w, `{"experiment":{"experiment_id":"1"},"run":{"info":{"run_id":"r"}}}`)
	}))
	defer mlflow.Close()
	runs, copies, fetched, monitor := t.TempDir(), filepath.Join(t.TempDir(), "copies"), t.TempDir(), testutil.FreeAddress(t)
	node, address := cmdtest.StartCoordinator(t, "--runs", runs, "--checkpoints", copies, "--mlflow", mlflow.URL, "--monitor", monitor,
		"--expect-workers", "1", "--fail-after", "10s")
	cmdtest.StartProcess(t, "worker", "--coordinator", address, "--cpu", "--threads", "1", "--restart=false", "--listen", "127.0.0.1:0",
		"--scratch", t.TempDir(), "--cache", t.TempDir())
	first := awaitDone(t, address, submitTo(t, address, cheapOptions(tinyDataset(t, 1), "--lr", "1e-30", "--schedule", "constant", "--freeze-stats", "--ema", "0", "--best-metric", "top1")...).ID)

	t.Run("a job that is done is finished in MLflow", func(t *testing.T) {
		if finished.Load() == 0 {
			t.Error("MLflow has no status")
		}
	})
	t.Run("a fetch has all files", func(t *testing.T) {
		mustRun(t, "jobs", "fetch", first.ID, "--out", fetched, "--coordinator", address)
		want, _ := rundir.List(os.DirFS(filepath.Join(runs, first.Directory)))
		if got, _ := rundir.List(os.DirFS(fetched)); !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
	t.Run("a backup has all files", func(t *testing.T) {
		file, to := filepath.Join(t.TempDir(), "backup"), t.TempDir()
		mustRun(t, "coordinator", "backup", file, "--coordinator", address, "--data-dir", t.TempDir())
		mustRun(t, "coordinator", "restore", file, "--data-dir", t.TempDir(), "--runs", to)
		mustSucceed(t, checkpoint.CheckResults(filepath.Join(to, first.Directory), 1, 1))
		want, _ := rundir.List(os.DirFS(fetched))
		if got, _ := rundir.List(os.DirFS(filepath.Join(to, first.Directory))); !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
	t.Run("removal by age keeps a job whose copy has vanished", func(t *testing.T) {
		latest := filepath.Join(copies, first.Directory, "checkpoints/latest")
		isKept := func() bool {
			_, _, stderr := cmdtest.Run("jobs", "remove", "--older-than", "1ms", "--coordinator", address)
			return strings.Contains(stderr, "keeping "+first.ID)
		}
		name := datatest.ReadFile(t, latest)
		index := filepath.Join(copies, first.Directory, "files.json")
		jobFile := filepath.Join(copies, first.Directory, rundir.JobFile)
		for _, file := range []string{latest, filepath.Join(latest, "..", strings.TrimSpace(string(name)), "model.safetensors"), index, jobFile} {
			mustSucceed(t, os.Rename(file, file+".away"))
			testutil.WaitUntil(t, "the job is kept without "+file, isKept)
			mustSucceed(t, os.Rename(file+".away", file))
		}
		for _, file := range []string{filepath.Join("checkpoints", strings.TrimSpace(string(name)), "model.safetensors"), rundir.EventsFile} {
			copied := filepath.Join(copies, first.Directory, file)
			content := datatest.ReadFile(t, copied)
			mustSucceed(t, os.Truncate(copied, int64(len(content)/2)))
			testutil.WaitUntil(t, "the job is kept with half of "+file, isKept)

			backup, restored := filepath.Join(t.TempDir(), "backup"), t.TempDir()
			mustRun(t, "coordinator", "backup", backup, "--finished=false", "--coordinator", address, "--data-dir", t.TempDir())
			mustRun(t, "coordinator", "restore", backup, "--data-dir", t.TempDir(), "--runs", restored)
			mustSucceed(t, checkpoint.CheckResults(filepath.Join(restored, first.Directory), 1, 1), os.WriteFile(copied, content, 0o644))
		}
		log := filepath.Join(copies, first.Directory, rundir.MetricsFile)
		lines := datatest.ReadFile(t, log)
		mustSucceed(t, os.WriteFile(log, append([]byte("{}\n"), lines...), 0o644))
		testutil.WaitUntil(t, "the job is kept with another log", isKept)
		mustSucceed(t, os.WriteFile(log, lines, 0o644))

		mustSucceed(t, os.WriteFile(latest, []byte("update-00000001\n"), 0o644))
		testutil.WaitUntil(t, "the job is kept with an older copy", isKept)
		mustSucceed(t, os.WriteFile(latest, name, 0o644))
		if isKept() {
			t.Error("the job is kept although its copy is back")
		}
	})
	t.Run("a removed job is copied and finished in MLflow", func(t *testing.T) {
		mustRun(t, "jobs", "remove", first.ID, "--yes", "--coordinator", address)
		mustSucceed(t, checkpoint.CheckResults(filepath.Join(copies, first.Directory), 1, 1))
		testutil.WaitUntil(t, "MLflow has the status", func() bool { return finished.Load() > 0 })
	})

	mustSucceed(t, os.RemoveAll(copies), os.WriteFile(copies, nil, 0o644))
	id := submitTo(t, address, "--resume", fetched, "--epochs", "2").ID
	t.Run("mp watch names the files of a failing copy", func(t *testing.T) {
		code, _, stderr := cmdtest.Run("watch", id, "--coordinator", address)
		if _, files, _ := strings.Cut(stderr, "not copied to "+copies); code != 1 || !strings.Contains(files, "checkpoints/update-00000004") {
			t.Errorf("it exited with %d: %s", code, stderr)
		}
	})
	second := awaitEnd(t, address, id, "copying")
	t.Run("a later mp watch fails too", func(t *testing.T) {
		if code, _, stderr := cmdtest.Run("watch", id, "--coordinator", address); code != 1 {
			t.Errorf("it exited with %d: %s", code, stderr)
		}
	})
	t.Run("mp jobs shows the failure", func(t *testing.T) {
		if out := mustRun(t, "jobs", "--coordinator", address); !strings.Contains(out, id+" is not copied to --checkpoints") {
			t.Errorf("got %s", out)
		}
	})
	t.Run("removal by age keeps the only copy", func(t *testing.T) {
		mustRun(t, "jobs", "remove", "--older-than", "1ms", "--yes", "--coordinator", address)
		awaitEnd(t, address, id, "copying")
	})
	t.Run("removal by name warns", func(t *testing.T) {
		if _, _, stderr := cmdtest.Run("jobs", "remove", id, "--coordinator", address); !strings.Contains(stderr, "loses data") {
			t.Errorf("got %s", stderr)
		}
	})
	t.Run("a resumed job keeps the best checkpoint", func(t *testing.T) {
		want, err1 := checkpoint.Read(filepath.Join(fetched, "checkpoints/best"))
		got, err2 := checkpoint.Read(filepath.Join(runs, second.Directory, "checkpoints/best"))
		mustSucceed(t, err1, err2)
		if second.Outcome.BestEpoch != 1 || checkpoint.Digest(got.Model) != checkpoint.Digest(want.Model) {
			t.Errorf("got the weights of %+v, want those of %+v", second.Outcome, first.Outcome)
		}
	})
	t.Run("metrics show the failing copy and the disks", func(t *testing.T) {
		testutil.WaitUntil(t, "the metrics are set", func() bool {
			_, text := testutil.Get(t, "http://"+monitor+"/metrics")
			return strings.Contains(text, "\nmp_failing_copies 1") && strings.Contains(text, `mp_disk_free_bytes{directory="runs"}`)
		})
	})
	t.Run("the coordinator exits after the last copy", func(t *testing.T) {
		node.Signal(syscall.SIGTERM)
		time.Sleep(time.Second)
		mustSucceed(t, os.Remove(copies))
		<-node.Done
		if node.Code != 0 {
			t.Fatalf("it exited with %d: %s", node.Code, process.LastLines(node.Log, 5))
		}
		restored := filepath.Join(t.TempDir(), "restored")
		mustRun(t, "checkpoint", "fetch", filepath.Join(copies, second.Directory), restored)
		if events, _ := os.ReadFile(filepath.Join(restored, rundir.EventsFile)); !bytes.Contains(events, []byte(copies+", and done")) {
			t.Error("the job did not become done after its copy")
		}
		mustSucceed(t, checkpoint.CheckResults(restored, 2, 1))
		mustVerify(t, restored)
	})
}

func TestCopyIsCompleteWhenJobIsDone(t *testing.T) {
	t.Parallel()
	copies := filepath.Join(t.TempDir(), "copies")
	mustSucceed(t, os.WriteFile(copies, nil, 0o644))
	node, address := cmdtest.StartCoordinator(t, "--runs", t.TempDir(), "--checkpoints", copies, "--expect-workers", "1", "--fail-after", "10s")
	cmdtest.StartProcess(t, "worker", "--coordinator", address, "--cpu", "--threads", "1", "--restart=false", "--listen", "127.0.0.1:0",
		"--scratch", t.TempDir(), "--cache", t.TempDir())
	id := submitTo(t, address, cheapOptions(tinyDataset(t, 1))...).ID
	testutil.WaitUntil(t, "the job waits for its copy", func() bool {
		time.Sleep(200 * time.Millisecond)
		return strings.Contains(mustRun(t, "jobs", "show", id, "--coordinator", address), "is copied to "+copies)
	})
	mustSucceed(t, os.Remove(copies))
	j := awaitDone(t, address, id)
	node.Signal(syscall.SIGKILL)
	<-node.Done

	restored := filepath.Join(t.TempDir(), "restored")
	mustRun(t, "checkpoint", "fetch", filepath.Join(copies, j.Directory), restored)
	mustSucceed(t, checkpoint.CheckResults(restored, 1, 1))
	mustVerify(t, restored)
}

func TestResumeWarnsOfLostFiles(t *testing.T) {
	t.Parallel()
	args := append(cmdtest.TinyTrainArgs(t), "--epochs", "1", "--lr", "1e-30", "--schedule", "constant", "--freeze-stats", "--ema", "0", "--best-metric", "top1")
	first, network := cmdtest.Train(t, args...), args[slices.Index(args, "--model")+1]
	mustSucceed(t, os.RemoveAll(first.Checkpoint), os.RemoveAll(filepath.Join(first.Directory, rundir.InputsFolder)), os.Remove(network))

	code, stdout, stderr := cmdtest.Run("train", "--resume", first.Directory, "--epochs", "2", "--workers", "1", "--http", "none", "--json", "--checkpoints", t.TempDir())
	if code != 0 || !strings.Contains(stdout, "checkpoints/update-") {
		t.Fatalf("got exit code %d and %s, want 0 and the final checkpoint: %s", code, stdout, stderr)
	}
	for _, want := range []string{"the best checkpoint, of epoch 1, is missing", "the initial weights", "whose weights are lost"} {
		if !strings.Contains(stderr, want) {
			t.Errorf("no warning has %q: %s", want, stderr)
		}
	}
}

func TestStoredFormatsOpen(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	mustSucceed(t, exec.Command("tar", "-xzf", "testdata/stored/files.tar.gz", "-C", dir).Run())
	sums := filepath.Join(dir, "SHA256SUMS")
	entries, err := os.ReadDir(filepath.Join(dir, "copies"))
	mustSucceed(t, err)
	name, fromBackup, fromCopy := entries[0].Name(), t.TempDir(), t.TempDir()
	mustRun(t, "coordinator", "restore", filepath.Join(dir, "mp.backup"), "--data-dir", t.TempDir(), "--runs", fromBackup)
	mustRun(t, "checkpoint", "fetch", filepath.Join(dir, "copies", name), filepath.Join(fromCopy, name))
	for format, runs := range map[string]string{"backup format 4": fromBackup, "copy with files.json": fromCopy} {
		check := exec.Command("sha256sum", "--check", "--quiet", sums)
		check.Dir = filepath.Join(runs, name)
		if out, err := check.CombinedOutput(); err != nil {
			t.Errorf("%s: %v: %s", format, err, out)
		}
		mustSucceed(t, checkpoint.CheckResults(check.Dir, 1, 1))
	}
}

func TestJobIsDoneOnlyWithItsBestCheckpoint(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		file           string
		restartsWorker bool
		want           mppb.Job_State
	}{
		"the worker replaces the weights":  {"model.safetensors", false, mppb.Job_DONE},
		"the worker replaces the manifest": {"manifest.json", false, mppb.Job_DONE},
		"no worker has the weights":        {"model.safetensors", true, mppb.Job_FAILED},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			k := testcluster.New(t, testcluster.Config{})
			w, release := k.StartWorker("1"), k.Throttle(5)
			id := submitTo(t, k.Addresses(), cheapOptions("--batch-size", "12", "--epochs", "4", "--print-freq", "1",
				"--lr", "1e-30", "--schedule", "constant", "--freeze-stats", "--ema", "0", "--best-metric", "top1")...).ID
			d := k.WaitForJob(id, "the first epoch", func(d *mppb.JobDetail) bool { return len(d.Checkpoints) > 1 })
			run, damaged := filepath.Join(k.CoordinatorDir(0), "runs", d.Job.Directory), "checkpoints/best-00000004/"+c.file
			mustSucceed(t, os.Truncate(filepath.Join(run, damaged), 10))
			if c.restartsWorker {
				w.Kill()
				k.StartWorker("1")
			}
			release()
			j := k.WaitForJob(id, "its end", func(d *mppb.JobDetail) bool { return d.Job.Ended != 0 }).Job
			switch {
			case j.State != c.want:
				t.Errorf("the job is %s, want %s: %s", j.State, c.want, j.Reason)
			case j.State == mppb.Job_DONE:
				_, err := checkpoint.Read(filepath.Join(run, "checkpoints", j.Outcome.Checkpoint))
				mustSucceed(t, err)
			case !strings.Contains(j.Reason, damaged):
				t.Errorf("the reason does not name %s: %s", damaged, j.Reason)
			}
		})
	}
}

func TestCopyOfLocalRunNeedsNoOtherFile(t *testing.T) {
	t.Parallel()
	args, inputs, copies := append(cmdtest.TinyTrainArgs(t), "--epochs", "1"), t.TempDir(), t.TempDir()
	teacher, method := cmdtest.Train(t, append(args, "--runs", inputs)...).Directory, filepath.Join(inputs, "method.json")
	text, err := os.ReadFile("../../worker/train/testdata/everything.json")
	mustSucceed(t, err, os.WriteFile(method, text, 0o644))
	student := cmdtest.Train(t, append(args, "--teacher", teacher, "--training-method", method, "--ema", "0.9", "--checkpoints", copies)...).Directory
	network := args[slices.Index(args, "--model")+1]
	mustSucceed(t, os.RemoveAll(inputs), os.RemoveAll(student), os.Remove(network))

	restored := filepath.Join(t.TempDir(), "restored")
	mustRun(t, "checkpoint", "fetch", filepath.Join(copies, filepath.Base(student)), restored)
	cmdtest.Train(t, "train", "--resume", restored, "--epochs", "2", "--workers", "1", "--http", "none", "--json")
	if code, v, problems := cmdtest.Verify(t, restored); code != 0 || len(v.Unchecked) > 0 {
		t.Errorf("mp verify exited with %d: %s; unchecked: %q", code, problems, v.Unchecked)
	}
	if kept, err := run.UserFiles(restored); err != nil || len(kept) > 0 {
		t.Errorf("removing the run would keep %q, %v", kept, err)
	}
}
