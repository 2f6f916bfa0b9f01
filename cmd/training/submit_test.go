package training

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/app/launch"
	"mp/coordinator/server"
	"mp/data"
	"mp/data/pack"
	"mp/internal/exitcode"
	"mp/internal/sharding"
	"mp/ops"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
	"mp/test/cmdtest"
	"mp/test/testcluster"
	"mp/worker"
)

// Submit uploads the files of --init and --resume. The result equals that of a standalone worker
// that reads them locally.
func TestSubmitUploadsInitialCheckpoint(t *testing.T) {
	t.Parallel()
	k := testcluster.New(t, testcluster.Config{})
	k.StartWorker("1")
	k.StartWorker("2")
	s := testcluster.Spec(t, job.ModelSimpleNet, 2)
	s.Pictures = false
	id := k.Submit(s)
	k.Finish(id)
	local := filepath.Join(t.TempDir(), "mine") // a copy, so that workers cannot read it from the coordinator's directory
	if err := os.CopyFS(local, os.DirFS(filepath.Join(k.CoordinatorDir(0), "runs", k.Show(id).Job.Directory))); err != nil {
		t.Fatal(err)
	}
	newest, _, err := checkpoint.Latest(local)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		option, path, wantName string
		epochs                 int
	}{
		{"init", filepath.Join(newest, "model.safetensors"), "inputs/" + filepath.Base(newest) + "/manifest.json", 2},
		{"init", copyWeights(t, newest), "inputs/w.safetensors", 2},
		{"resume", local, "inputs/" + filepath.Base(newest) + "/manifest.json", 3},
	} {
		s := testcluster.Spec(t, job.ModelSimpleNet, c.epochs)
		s.Data, s.Pictures, s.ImageSize = launch.WorkersDataset, false, "32"
		text, err := s.YAML()
		if err != nil {
			t.Fatal(err)
		}
		file := filepath.Join(t.TempDir(), "job.yaml")
		if err := os.WriteFile(file, text, 0o644); err != nil {
			t.Fatal(err)
		}
		code, stdout, stderr := cmdtest.Run("submit", "--coordinator", k.Addresses(), "--job", file, "--"+c.option, c.path, "--json")
		var i server.JobInfo
		if err := json.Unmarshal([]byte(stdout), &i); code != exitcode.Done || err != nil {
			t.Fatalf("--%s %s: exited with %d, %s, %s", c.option, c.path, code, stdout, stderr)
		}
		if err := json.Unmarshal(i.Spec, &s); err != nil || s.Init+s.Resume != c.wantName {
			t.Errorf("--%s %s is called %q in the job, want %q", c.option, c.path, s.Init+s.Resume, c.wantName)
		}
		if s.Init != "" {
			s.Init = c.path
		} else {
			s.Resume = c.path
		}
		if got, want := k.Finish(i.ID), trainStandalone(t, k.DataDir(), s); got.Sha256 != want.SHA256 || got.OptimizerSha256 != want.OptimizerSHA256 {
			t.Errorf("--%s %s gives %v, want %+v", c.option, c.path, got, want)
		}
	}
}

// copyWeights copies a checkpoint's weights to a standalone file and returns its path.
func copyWeights(t *testing.T, folder string) string {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(folder, "model.safetensors"))
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "w.safetensors")
	if err := os.WriteFile(path, content, 0o644); err != nil {
		t.Fatal(err)
	}
	return path
}

// trainStandalone trains a job on one worker without a cluster.
func trainStandalone(t *testing.T, images string, s job.Spec) worker.Result {
	t.Helper()
	var packs [2]*pack.Pack
	for i, split := range []data.Split{data.Train, data.Val} {
		p, err := pack.Open(pack.Path(images, split))
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		packs[i] = p
	}
	device, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer device.Close()
	w, err := worker.New(t.Context(), worker.Config{Spec: s, Data: pack.Dataset{Train: packs[0], Val: packs[1]}, Directory: t.TempDir(), Device: device, Sink: metrics.Tee(nil), Version: "test"})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	r, err := w.Run(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// An invalid checkpoint is rejected before a job is created, and the error does not leak the file's
// content.
func TestSubmitRejectsInvalidCheckpoint(t *testing.T) {
	t.Parallel()
	c := &cmdtest.FakeCluster{}
	address := c.Serve(t)
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte("root:$6$abcdefgh:19000:0:99999:7:::\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{{"--init", secret}, {"--resume", secret}, {"--init", secret + "-none"}, {"--resume", "s3://bucket/run"}} {
		code, _, stderr := cmdtest.Run(append([]string{"submit", "--coordinator", address, "--model", "simplenet"}, args...)...)
		if code != exitcode.BadInput || !strings.Contains(stderr, args[1]) || strings.Count(stderr, "\n") != 1 {
			t.Errorf("%v: exited with %d, %q; want 64 and a line that names the file", args, code, stderr)
		}
		for _, part := range []string{"root", "$6$", "abcd", "2609312867587944306", "0x"} { // as text, and as a header length
			if strings.Contains(strings.ReplaceAll(stderr, secret, ""), part) {
				t.Errorf("%v: the error shows %q of the file: %s", args, part, stderr)
			}
		}
	}
	if c.Submitted != nil {
		t.Errorf("submitted %v", c.Submitted)
	}
}

func TestSubmitFillsInDefaults(t *testing.T) {
	c := &cmdtest.FakeCluster{}
	address := c.Serve(t)
	code, stdout, stderr := cmdtest.Run("submit", "--coordinator", address, "--model", "simplenet", "--min-workers", "2", "--json")
	if code != 0 {
		t.Fatalf("exited with %d, %q", code, stderr)
	}
	var s job.Spec
	if err := json.Unmarshal(c.Submitted.Spec, &s); err != nil || s.Model != "simplenet" || s.Shards != sharding.CPUDefault || s.Threads != 1 {
		t.Errorf("submitted %s, %v", c.Submitted.Spec, err)
	}
	if c.Submitted.MinWorkers != 2 || c.Submitted.Data != nil || !strings.Contains(stdout, `"id":"job-7","state":"queued"`) {
		t.Errorf("submitted %v, printed %s", c.Submitted, stdout)
	}
	if code, _, stderr := cmdtest.Run("submit", "--coordinator", address, "--batch-size", "10"); code != exitcode.Done || !strings.Contains(string(c.Submitted.Spec), `"shards":4`) {
		t.Errorf("a batch size not divisible by 4: exited with %d, %q, %s", code, stderr, c.Submitted.Spec)
	}
}

// An invalid job is rejected with a one-line error, and never submitted.
func TestSubmitRejectsInvalidJob(t *testing.T) {
	c := &cmdtest.FakeCluster{}
	address := c.Serve(t)
	for _, wrong := range []struct{ flag, value, word string }{
		{"--epochs", "0", "epochs"}, {"--batch-size", "-1", "batch-size"}, {"--shards", "3000", "shards"}, {"--model", "simplenett", "simplenet"}, {"--lr", "NaN", "lr"},
		{"--min-workers", "-1", "min-workers"}, {"--wait", "soon", "wait"},
	} {
		code, _, stderr := cmdtest.Run("submit", "--coordinator", address, wrong.flag, wrong.value)
		if code != exitcode.BadInput || !strings.Contains(stderr, wrong.word) || strings.Count(stderr, "\n") != 1 {
			t.Errorf("%s %s: exited with %d, %q; want 64 and a line about %s", wrong.flag, wrong.value, code, stderr, wrong.word)
		}
	}
	if c.Submitted != nil {
		t.Errorf("submitted %v", c.Submitted)
	}
}

// A retried submission keeps its idempotency key, and a new submission gets a new one.
func TestSubmitRetriesWithSameKey(t *testing.T) {
	c := &cmdtest.FakeCluster{FailNextSubmit: true}
	address := c.Serve(t)
	for range 2 {
		if code, _, stderr := cmdtest.Run("submit", "--coordinator", address); code != exitcode.Done {
			t.Fatalf("exited with %d, %q", code, stderr)
		}
	}
	if len(c.Keys) != 3 || c.Keys[0] == "" || c.Keys[1] != c.Keys[0] || c.Keys[2] == c.Keys[0] {
		t.Errorf("got keys %q, want one twice and then another", c.Keys)
	}
	if code, _, stderr := cmdtest.Run("submit", "--key", "mine", "--coordinator", address); code != exitcode.Done || c.Keys[3] != "mine" {
		t.Errorf("--key mine: exited with %d, %q, key %q", code, stderr, c.Keys[3])
	}
}
