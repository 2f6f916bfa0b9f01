package cmd

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"image/png"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"time"

	"mp/app/eval"
	"mp/data/pack"
	"mp/test/cmdtest"
)

// testFilesA38c6559 tests the files that testdata/released/a38c6559/write.sh wrote.
func testFilesA38c6559(t *testing.T) {
	unpackRelease(t, "a38c6559")
	t.Run("run", testRunA38c6559)
	t.Run("results", testResultsA38c6559)
	t.Run("grid", testGridA38c6559)
	t.Run("packs", testPacksA38c6559)
}

// checkReleasedValues requires a command to print every value of the release's output of that name. It may add fields.
func checkReleasedValues(t *testing.T, name string, args ...string) {
	t.Helper()
	var got, want any
	readReleasedOutput(t, name, &want)
	cmdtest.RunJSON(t, &got, args...)
	compareReleasedValue(t, name, got, want)
}

func compareReleasedValue(t *testing.T, path string, got, want any) {
	t.Helper()
	switch want := want.(type) {
	case map[string]any:
		fields, _ := got.(map[string]any)
		for name, value := range want {
			if name != "notes" { // they may be added and reworded
				compareReleasedValue(t, path+"."+name, fields[name], value)
			}
		}
	case []any:
		elements, _ := got.([]any)
		if len(elements) != len(want) {
			t.Errorf("%s: got %v, want the release's %v", path, got, want)
			return
		}
		for i := range want {
			compareReleasedValue(t, fmt.Sprintf("%s[%d]", path, i), elements[i], want[i])
		}
	default:
		if got != want {
			t.Errorf("%s: got %v, want the release's %v", path, got, want)
		}
	}
}

// checkRecordVersions requires that count JSON files match pattern, all of one version.
func checkRecordVersions(t *testing.T, pattern string, count, version int) {
	t.Helper()
	paths := listModificationTimes(t, pattern)
	if len(paths) != count {
		t.Errorf("%s: got %d files, want %d", pattern, len(paths), count)
	}
	for path := range paths {
		var record struct{ Version int }
		if err := json.Unmarshal(readFixture(t, path), &record); err != nil {
			t.Fatal(err)
		}
		if record.Version != version {
			t.Errorf("%s has version %d, want %d", path, record.Version, version)
		}
	}
}

// testRunA38c6559 resumes a run whose dataset has since had two classes swapped. The release resumed it before that edit.
func testRunA38c6559(t *testing.T) {
	dir := cmdtest.OnlyMatch(t, "runs/*-ahead")
	// With other --runs, only the release's claims protect the packs.
	cmdtest.RunJSON(t, new(any), "data", "packs", "edited", "--remove", "unused", "--yes", "--runs", t.TempDir())
	cmdtest.RunJSON(t, new(any), "data", "verify", cmdtest.OnlyMatch(t, "edited/.mp-replaced.*.train-32.pack"))
	if _, err := os.Stat("edited/.mp-packs"); err == nil {
		t.Error("edited/.mp-packs still exists")
	}
	originalVal := cmdtest.OnlyMatch(t, "edited/.mp-replaced.*.val-32.pack")
	checkEvaluation(t, "ahead", .001, originalVal, "--checkpoint", dir, "--weights", "last")

	limitWorkersToBaseline(t)
	got := resumeReleasedRun(t, dir, "--resume", dir)
	if got.Epochs != 6 {
		t.Errorf("the run ended after %d epochs, want 6", got.Epochs)
	}
	cmdtest.WantAll(t, string(readFixture(t, dir+"/job.yaml")), "\nadv-ahead: true\n", "\nsum-bits: 8\n")
	checkEvaluation(t, "ahead-ended", resumedLossTolerance, originalVal, "--checkpoint", dir, "--weights", "last")
}

// testResultsA38c6559 reads an evaluation, an explanation, two attacks, and the withdrawal of the second.
func testResultsA38c6559(t *testing.T) {
	checkRecordVersions(t, "runs/*-results/results/*.json", 5, 2)
	checkReleasedValues(t, "results", "runs", "results", "results")
	checkReleasedValues(t, "results-table", "runs", "table", "results")

	cmdtest.RunJSON(t, new(any), "attack", "results", "--attack", "bim", "--eps", "8/255", "--images", "2")
	var listed struct {
		Results []struct {
			State string
			Lines []struct{ Name string }
		}
	}
	cmdtest.RunJSON(t, &listed, "runs", "results", "results")
	var got []string
	for _, r := range listed.Results {
		got = append(got, r.Lines[0].Name+" "+r.State)
	}
	slices.Sort(got)
	want := []string{"accuracy current", "bim current", "fgsm current", "pgd withdrawn", "saliency current"}
	if !slices.Equal(got, want) {
		t.Errorf("after another attack: got the results %q, want %q", got, want)
	}
}

// testGridA38c6559 repeats a grid with two seeds, whose second stage resumes the first and initializes the third.
func testGridA38c6559(t *testing.T) {
	checkRecordVersions(t, "grid-runs/*/inputs/parent-*.json", 4, 1)
	checkReleasedValues(t, "table", "runs", "table", "stages", "--runs", "grid-runs")

	const contents = "grid-runs/*-stages--*/*/*" // includes the checkpoints and the results
	before := listModificationTimes(t, contents)
	checkReleasedValues(t, "grid", "train", "images", "--job", "stages.yaml", "--runs", "grid-runs", "--cpu", "--threads", "1", "--http", "none")
	if after := listModificationTimes(t, contents); !maps.EqualFunc(after, before, time.Time.Equal) {
		t.Errorf("repeating the grid wrote files: got %v, want %v", after, before)
	}
	checkReleasedValues(t, "table", "runs", "table", "stages", "--runs", "grid-runs")
}

// testPacksA38c6559 compares packs of images with Exif tags with the pixels of Go's decoder, which ignores the tags.
func testPacksA38c6559(t *testing.T) {
	for _, c := range []struct {
		name   string
		images int
	}{{"train-32.stored.pack", 4}, {"val-32.stored.pack", 2}, {"train-32.whole.stored.pack", 4}, {"val-32.whole.stored.pack", 2}} {
		t.Run(c.name, func(t *testing.T) {
			path := filepath.Join("tagged", c.name)
			const versionOffset = 8
			if version := binary.LittleEndian.Uint32(readFixture(t, path)[versionOffset:]); version != 4 {
				t.Errorf("the pack has version %d, want 4", version)
			}
			cmdtest.RunJSON(t, new(any), "data", "verify", path)

			p, err := pack.Open(path)
			if err != nil {
				t.Fatal(err)
			}
			defer p.Close()
			if p.Len() != c.images {
				t.Errorf("got %d images, want %d", p.Len(), c.images)
			}
			for i := range p.Len() {
				checkPackedImage(t, p, i, cmdtest.OnlyMatch(t, "tagged/*/*/"+filepath.Base(p.Name(i))))
			}
		})
	}
}

// checkPackedImage compares image i with a PNG file in the folder of its class.
func checkPackedImage(t *testing.T, p *pack.Pack, i int, source string) {
	t.Helper()
	if got, want := p.Classes()[p.Label(i)], filepath.Base(filepath.Dir(source)); got != want {
		t.Errorf("%s: got the class %s, want %s", source, got, want)
	}

	want, err := png.Decode(bytes.NewReader(readFixture(t, source)))
	if err != nil {
		t.Fatal(err)
	}
	size := p.ImageSize()
	rgb := make([]byte, 3*size*size)
	if err := p.Read([]int32{int32(i)}, rgb); err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(eval.RGBA(rgb, size), want) {
		t.Errorf("%s: the pack has other pixels", source)
	}
}
