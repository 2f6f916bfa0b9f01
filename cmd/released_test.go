package cmd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"mp/internal/exitcode"
	"mp/run/checkpoint"
	"mp/test/cmdtest"
	"mp/worker/packs"
)

// Data stored by earlier releases still opens and resumes: packs, runs and checkpoints.
// testdata/released has these files for each release, and the scripts that wrote them.
func TestFilesOfEarlierReleases(t *testing.T) {
	t.Run("f326a48", func(t *testing.T) {
		unpackRelease(t, "f326a48")
		t.Run("runs", testRunsF326a48)
	})
	t.Run("07b6f33", func(t *testing.T) {
		unpackRelease(t, "07b6f33")
		t.Run("data", testData07b6f33)
		t.Run("runs", testRuns07b6f33)
	})
	t.Run("941b02d", testFiles941b02d)
	t.Run("88f985b", testFiles88f985b)
	t.Run("b4f0a12", testFilesB4f0a12)
	t.Run("a38c6559", testFilesA38c6559)
}

// unpackRelease changes to a temporary directory with the files of a folder in testdata/released.
func unpackRelease(t *testing.T, commit string) {
	t.Helper()
	from, err := filepath.Abs(filepath.Join("testdata/released", commit, "files.tar.gz"))
	if err != nil {
		t.Fatal(err)
	}
	t.Chdir(t.TempDir())
	if out, err := exec.Command("tar", "-xzf", from).CombinedOutput(); err != nil {
		t.Fatalf("unpack: %v\n%s", err, out)
	}
}

func testData07b6f33(t *testing.T) {
	for _, pack := range []string{"photos/train.pack", "photos/val.pack", "photos/train-160.pack", "photos/val-160.pack", "images/train-32.pack", "images/val-32.pack"} {
		if code, stdout, stderr := cmdtest.Run("data", "verify", pack); code != exitcode.Done {
			t.Errorf("verify %s: code %d, %s%s", pack, code, stdout, stderr)
		}
	}
	stored, err := packs.OpenStored(t.Context(), checkpoint.NewFolder("s3/bucket/images"))
	if err != nil {
		t.Fatal(err)
	}
	folder, release, err := packs.Fetch(t.Context(), packs.Config{
		Stored: stored, Cache: &packs.Cache{Dir: t.TempDir()}, Logger: slog.New(slog.DiscardHandler),
		Peers: func(context.Context) ([]packs.Peer, error) { return nil, nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	defer release()
	for _, split := range []string{"train", "val"} {
		got, err1 := os.ReadFile(cmdtest.OnlyMatch(t, filepath.Join(folder, split+"*.pack")))
		want, err2 := os.ReadFile("images/" + split + "-32.pack")
		if err := errors.Join(err1, err2); err != nil || !bytes.Equal(got, want) {
			t.Errorf("the %s pack from S3 differs from the one that was pushed: %v", split, err)
		}
	}
}

func testRuns07b6f33(t *testing.T) {
	for _, name := range []string{"finished", "jpeg", "adversarial", "extended", "interrupted", "defaults"} {
		dir := cmdtest.OnlyMatch(t, "runs/*-"+name)
		checkEvaluation(t, name, .001, dir)
		checkNotReplayed(t, dir)
	}
	checkEvaluation(t, "finished", .001, "photos", "--checkpoint", "trained.safetensors")
	cmdtest.Train(t, "train", "--job", "job.yaml", "--runs", "again", "--workers", "1", "--http", "none", "--json", "-q")

	// These are the command lines of write.sh. They omit options whose defaults have changed since.
	for name, flags := range map[string]string{"interrupted": "--image-size 32", "defaults": ""} {
		run := cmdtest.OnlyMatch(t, "runs/*-"+name)
		resumeReleasedRun(t, run, strings.Fields("images --cpu --model net.safetensors --precision fp32 --threads 1 --shards 2 --pictures=false --batch-size 2 "+
			"--checkpoint-every 7 --epochs 8 --resume auto --name "+name+" "+flags)...)
		checkEvaluation(t, name+"-ended", resumedLossTolerance, "images", "--checkpoint", run)
	}
}

// readReleasedOutput decodes a JSON result that the release printed.
func readReleasedOutput(t *testing.T, name string, result any) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("said", name+".json"))
	if err == nil {
		err = json.Unmarshal(text, result)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func testRunsF326a48(t *testing.T) {
	for _, pack := range []string{"images/train.pack", "images/val.pack"} {
		if code, stdout, stderr := cmdtest.Run("data", "verify", pack); code != exitcode.Done {
			t.Errorf("verify %s: code %d, %s%s", pack, code, stdout, stderr)
		}
	}
	var planned struct {
		Job struct{ Epochs int }
	}
	cmdtest.RunJSON(t, &planned, "train", "--job", "job.yaml", "--dry-run")
	if planned.Job.Epochs != 2 {
		t.Errorf("a run of job.yaml would have %d epochs, want 2", planned.Job.Epochs)
	}
	var written struct{ Runs []struct{ Epochs int } }
	cmdtest.RunJSON(t, &written, "report", cmdtest.OnlyMatch(t, "runs/*-finished"), "--no-compute")
	if len(written.Runs) != 1 || written.Runs[0].Epochs != 2 {
		t.Errorf("the report has %v, want a run of 2 epochs", written)
	}

	// The release also resumed this run to the end of its two epochs.
	interrupted := cmdtest.OnlyMatch(t, "runs/*-interrupted")
	checkEvaluation(t, "interrupted", .001, "images", "--checkpoint", interrupted)
	if r := resumeReleasedRun(t, interrupted, "--resume", interrupted); r.Epochs != 2 {
		t.Errorf("the interrupted run ended after %d epochs, want 2", r.Epochs)
	}
	// bfloat16 rounding differs between CPUs, and accumulates over steps
	checkEvaluation(t, "ended", .1, "images", "--checkpoint", interrupted)
	checkEvaluation(t, "network", .001, "images", "--checkpoint", "network.pth", "--model", "simplenet")
	checkEvaluation(t, "attacked", .001, "images", "--checkpoint", "network.pth", "--model", "simplenet", "--on", "attacked.safetensors")
}

// checkEvaluation compares the result of mp evaluate with the release's output of that name. The loss may differ by the relative
// tolerance, and each accuracy by one image.
func checkEvaluation(t *testing.T, name string, tolerance float64, args ...string) {
	t.Helper()
	var want, got struct {
		Images           int
		Top1, Top5, Loss float64
	}
	readReleasedOutput(t, name, &want)
	cmdtest.RunJSON(t, &got, append([]string{"evaluate"}, args...)...)
	oneImage := 100/float64(want.Images) + .01
	lossDiffers := math.Abs(got.Loss-want.Loss) > tolerance*want.Loss
	accuracyDiffers := math.Abs(got.Top1-want.Top1) > oneImage || math.Abs(got.Top5-want.Top5) > oneImage
	if got.Images != want.Images || lossDiffers || accuracyDiffers {
		t.Errorf("%s: got %+v, want the release's %+v", name, got, want)
	}
}
