package cmd

import (
	"encoding/binary"
	"encoding/json"
	"maps"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"time"

	"mp/app/grid"
	"mp/coordinator/server"
	"mp/model/network"
	"mp/run/experiment"
	"mp/run/result"
	"mp/test/cmdtest"
	"mp/test/testutil"
)

// testFilesB4f0a12 tests the files that testdata/released/b4f0a12/write.sh wrote.
func testFilesB4f0a12(t *testing.T) {
	unpackRelease(t, "b4f0a12")
	t.Run("network", testNetworkB4f0a12)
	t.Run("grid", testGridB4f0a12)
	t.Run("photos", testPhotosB4f0a12)
	t.Run("backup", testBackupB4f0a12)
}

// isProcessorOfB4f0a12 reports whether this CPU model wrote the files.
func isProcessorOfB4f0a12() bool { return isProcessorOf88f985b() }

// checkReleasedOutput compares the fields of T in a command's result with the release's output of that name.
func checkReleasedOutput[T any](t *testing.T, name string, args ...string) {
	t.Helper()
	var got, want T
	readReleasedOutput(t, name, &want)
	cmdtest.RunJSON(t, &got, args...)
	if table, ok := any(&got).(*experiment.Table); ok {
		cmdtest.RemoveTableAdditions(table)
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("mp %v: got %+v, want the release's %+v", args, got, want)
	}
}

func readFixture(t *testing.T, pattern string) []byte {
	t.Helper()
	content, err := os.ReadFile(cmdtest.OnlyMatch(t, pattern))
	if err != nil {
		t.Fatal(err)
	}
	return content
}

func listModificationTimes(t *testing.T, pattern string) map[string]time.Time {
	t.Helper()
	paths, err := filepath.Glob(pattern)
	if err != nil {
		t.Fatal(err)
	}
	times := map[string]time.Time{}
	for _, path := range paths {
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		times[path] = info.ModTime()
	}
	return times
}

func testNetworkB4f0a12(t *testing.T) {
	graph, err := network.ReadGraph("net.safetensors")
	if err != nil {
		t.Fatal(err)
	}
	if graph.Version != 4 {
		t.Errorf("the network has format %d, want 4", graph.Version)
	}

	var got, want struct {
		Images []struct {
			Image         string
			Labels        []int
			Probabilities []float64
		}
	}
	readReleasedOutput(t, "network-predictions", &want)
	cmdtest.RunJSON(t, &got, "predict", "images/val", "--checkpoint", "net.safetensors", "--precision", "fp32")
	if len(got.Images) != len(want.Images) {
		t.Fatalf("got %d predictions, want %d", len(got.Images), len(want.Images))
	}
	isClose := func(a, b float64) bool { return math.Abs(a-b) < 1e-5 }
	for i, released := range want.Images {
		image := got.Images[i]
		if !slices.Equal(image.Labels, released.Labels) {
			t.Errorf("%s: got labels %v, want %v", released.Image, image.Labels, released.Labels)
		}
		if !slices.EqualFunc(image.Probabilities, released.Probabilities, isClose) {
			t.Errorf("%s: got probabilities %v, want %v", released.Image, image.Probabilities, released.Probabilities)
		}
	}
}

func testGridB4f0a12(t *testing.T) {
	records := listModificationTimes(t, "grid-runs/*/attacks/*.json")
	if len(records) != 12 {
		t.Errorf("got %d attack records, want three for each of four runs", len(records))
	}
	for path := range records {
		var record result.Record
		if err := json.Unmarshal(readFixture(t, path), &record); err != nil {
			t.Fatal(err)
		}
		if record.Version != 1 {
			t.Errorf("%s has version %d, want 1", path, record.Version)
		}
	}
	checkReleasedOutput[experiment.Table](t, "table", "runs", "table", "compare", "--runs", "grid-runs")

	const results = "grid-runs/*-compare--*/[^rt]*/*" // includes the checkpoints and the records, but not the new plan
	before := listModificationTimes(t, results)
	checkReleasedOutput[grid.Result](t, "grid", "train", "images", "--job", "compare.yaml", "--runs", "grid-runs", "--cpu", "--threads", "1", "--http", "none")
	if after := listModificationTimes(t, results); !maps.EqualFunc(after, before, time.Time.Equal) {
		t.Errorf("repeating the grid wrote files: got %v, want %v", after, before)
	}
	if added := listModificationTimes(t, "grid-runs/*/results/*"); len(added) != 4 {
		t.Errorf("repeating the grid added %v, want only a plan for each of four runs", added)
	}
}

func testPhotosB4f0a12(t *testing.T) {
	const pack = "photos/train-512.whole.pack"
	const versionOffset = 8
	if version := binary.LittleEndian.Uint32(readFixture(t, pack)[versionOffset:]); version != 3 {
		t.Errorf("the pack has version %d, want 3", version)
	}
	cmdtest.RunJSON(t, new(any), "data", "verify", pack)

	dir := cmdtest.OnlyMatch(t, "runs/*-photos")
	cmdtest.WantAll(t, string(readFixture(t, dir+"/job.yaml")), "\nshards: 6\n", "\ncoarse-sum: true\n")
	checkEvaluation(t, "photos", .001, dir, "--weights", "last")

	limitWorkersToBaseline(t)
	got := cmdtest.Train(t, "train", "--resume", dir, "--workers", "1", "--http", "none", "--json", "-q")
	if got.Epochs != 6 {
		t.Errorf("the run ended after %d epochs, want 6", got.Epochs)
	}
	checkEvaluation(t, "photos-ended", resumedLossTolerance, dir, "--weights", "last")
	if isProcessorOfB4f0a12() {
		checkReleasedWeights(t, "photos-resumed", got.SHA256, got.OptimizerSHA256)
		checkVerifies(t, dir)
	}
}

func readBackupFormat(t *testing.T, path string) int {
	t.Helper()
	text, err := exec.Command("tar", "-xOf", path, "backup.json").Output()
	if err != nil {
		t.Fatal(err)
	}
	var metadata struct{ Format int }
	if err := json.Unmarshal(text, &metadata); err != nil {
		t.Fatal(err)
	}
	return metadata.Format
}

// testBackupB4f0a12 fetches the finished job of the backup, and trains the queued one, which has the same options.
func testBackupB4f0a12(t *testing.T) {
	if format := readBackupFormat(t, "mp.backup"); format != 4 {
		t.Errorf("the backup has version %d, want 4", format)
	}
	cmdtest.RunJSON(t, new(any), "coordinator", "restore", "mp.backup", "--data-dir", "restored", "--runs", "restored-runs")
	_, address := cmdtest.StartCoordinator(t, "--data-dir", "restored", "--runs", "restored-runs", "--fail-after", "5s", "--expect-workers", "1")
	t.Setenv("MP_COORDINATOR", address)

	type finishedJob struct {
		Job struct {
			State, Directory string
			Outcome          struct{ SHA256 string }
		}
	}
	checkReleasedOutput[finishedJob](t, "job", "jobs", "show", "1")
	cmdtest.RunJSON(t, new(any), "jobs", "fetch", "1", "--out", "fetched")
	checkEvaluation(t, "done", .001, "images", "--checkpoint", "fetched", "--weights", "last")

	limitWorkersToBaseline(t)
	cmdtest.StartProcess(t, "worker", "--cpu", "--threads", "1", "--cache", t.TempDir(), "--coordinator", address)
	var second server.JobDetail
	testutil.WaitUntil(t, "job-2 has ended", func() bool {
		cmdtest.RunJSON(t, &second, "jobs", "show", "2")
		return second.Job.Ended != nil
	})
	if second.Job.State != "done" {
		t.Fatalf("job-2 is %s, want done: %s", second.Job.State, second.Job.Reason)
	}
	checkEvaluation(t, "done", resumedLossTolerance, "images", "--checkpoint", filepath.Join("restored-runs", second.Job.Directory), "--weights", "last")
	if !isProcessorOfB4f0a12() {
		return
	}

	var first finishedJob
	readReleasedOutput(t, "job", &first)
	if got, want := second.Job.Outcome.SHA256, first.Job.Outcome.SHA256; got != want {
		t.Errorf("job-2 has weights %s, want the release's %s", got, want)
	}
	checkVerifies(t, "fetched", "--data", "images")
}
