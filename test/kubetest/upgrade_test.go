package kubetest

import (
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"
)

// A job that a pod without a GPU submits uses all eight GPU workers. It resumes after the manual's
// upgrade, when its manifests are applied again.
func TestEightGPUsAreUpgraded(t *testing.T) {
	requireEnv(t, "NEXT_IMAGE")
	requireEnv(t, "PRETEND")
	p := startControlPlane(t, requireEnv(t, "CONTROL_PLANE"))
	f := newFixture(t, p.api)
	defer f.logTranscript()
	f.createDataset()
	epochs := min(4, max(1, runtime.NumCPU()/2)) // the job must outlast the upgrade, and simulated GPUs share the cores
	options := []string{"--model", "simplenet", "--image-size", "32", "--epochs", fmt.Sprint(epochs), "--batch-size", "64", "--seed", "7"}
	f.setUpNamespace(p, options)
	apply := func(flags ...string) { p.apply(t, f.render(append(flags, "--gpus", fmt.Sprint(nodeGPUs))...)) }

	f.runStep("`mp deploy render --gpus 8 --job` is applied", nodeGPUs, func() string {
		apply("--image", firstImage, "--job", "job.yaml")
		return f.waitForAllGPUs()
	})
	f.runStep("the cluster is upgraded", nodeGPUs, func() string {
		old := f.runningPods(t.Context(), "worker")
		shell := f.startShell(p)
		for _, c := range readUpgradeCommands(t) {
			if strings.HasPrefix(c.text, "installation") {
				break
			}
			shell.run(c.text)
		}
		apply("--image", nextImage, "--job", "job.yaml")
		for _, pod := range old {
			if code := f.waitForExit(pod.Name); code != 85 {
				t.Errorf("%s of the previous version exited with %d, want 85", pod.Name, code)
			}
		}
		return "the old workers exited with 85; " + f.waitForAllGPUs()
	})

	args := append([]string{
		f.mp, "train", f.dataset,
		"--gpu", "0", "--shards", fmt.Sprint(nodeGPUs), "--fail-after", "1m", "--runs", t.TempDir(), "--http", "none", "--json",
	}, options...)
	reference := exec.CommandContext(t.Context(), filepath.Join("..", "..", "test", "pretendgpu", "run.sh"), args...)
	out, err := reference.Output()
	var want trainResult
	if err != nil || json.Unmarshal(out, &want) != nil {
		t.Fatalf("single-GPU run: %v in %s", err, out)
	}
	f.waitForCompletion(want.SHA256)
}

// waitForAllGPUs waits until every GPU has a shard, and describes the result.
func (f *fixture) waitForAllGPUs() string {
	f.t.Helper()
	var j jobDetail
	waitUntil(f.t, 10*time.Minute, "every GPU has a shard", func(ctx context.Context) bool {
		j, _ = f.showJob(ctx)
		if j.Job.State == "done" || j.Job.State == "failed" {
			f.t.Fatalf("the job is %s: want it still running", j.Job.State)
		}
		computing := 0
		for _, w := range j.Workers {
			if w.Device == "cuda:0" && len(w.Shards) > 0 {
				computing++
			}
		}
		return computing == nodeGPUs
	})
	if j.Job.Spec.Precision != "bf16" {
		f.t.Errorf("GPUs compute in %s, want bf16", j.Job.Spec.Precision)
	}
	return fmt.Sprintf("%d of %[1]d GPUs compute, in %s", nodeGPUs, j.Job.Spec.Precision)
}
