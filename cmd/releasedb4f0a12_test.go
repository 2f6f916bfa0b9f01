package cmd

import (
	"encoding/binary"
	"encoding/json"
	"maps"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"time"

	"mp/app/grid"
	"mp/model/network"
	"mp/run/experiment"
	"mp/run/result"
	"mp/test/cmdtest"
)

// testFilesB4f0a12 tests the files that testdata/released/b4f0a12/write.sh wrote.
func testFilesB4f0a12(t *testing.T) {
	unpackRelease(t, "b4f0a12")
	t.Run("network", testNetworkB4f0a12)
	t.Run("grid", testGridB4f0a12)
	t.Run("photos", testPhotosB4f0a12)
}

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
	got := resumeReleasedRun(t, dir, "--resume", dir)
	if got.Epochs != 6 {
		t.Errorf("the run ended after %d epochs, want 6", got.Epochs)
	}
	checkEvaluation(t, "photos-ended", resumedLossTolerance, dir, "--weights", "last")
}
