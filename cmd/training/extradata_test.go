package training

import (
	"archive/zip"
	"bytes"
	"fmt"
	"image/png"
	"math"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"mp/app/eval"
	"mp/data/datatest"
	"mp/internal/exitcode"
	"mp/run/metrics"
	"mp/run/result"
	"mp/test/cmdtest"
)

// encodeNPY returns an array of uint8 as a NumPy file.
func encodeNPY(shape string, values []byte) []byte {
	return append(fmt.Appendf(nil, "\x93NUMPY\x01\x00\x76\x00%-118s", "{'descr': '|u1', 'fortran_order': False, 'shape': ("+shape+")}"), values...)
}

// noiseArrays returns the noise images of seeds and their labels as NumPy files. A label is the
// seed modulo classes.
func noiseArrays(classes uint64, seeds ...uint64) (images, labels []byte) {
	for _, seed := range seeds {
		for rgba := range slices.Chunk(cmdtest.Noise(seed).Pix, 4) {
			images = append(images, rgba[:3]...)
		}
		labels = append(labels, byte(seed%classes))
	}
	return encodeNPY(fmt.Sprintf("%d, 32, 32, 3", len(seeds)), images), encodeNPY(fmt.Sprintf("%d,", len(seeds)), labels)
}

// writeGenerated writes an .npz in the format of Wang et al. (2023).
func writeGenerated(t *testing.T, path string, classes uint64, seeds ...uint64) {
	t.Helper()
	var file bytes.Buffer
	z := zip.NewWriter(&file)
	images, labels := noiseArrays(classes, seeds...)
	for name, content := range map[string][]byte{"image.npy": images, "label.npy": labels} {
		w, _ := z.CreateHeader(&zip.FileHeader{Name: name})
		w.Write(content)
	}
	z.Close()
	datatest.WriteFile(t, filepath.Dir(path), filepath.Base(path), file.Bytes())
}

func TestTrainsWithExtraData(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("XDG_CACHE_HOME", dir)
	cmdtest.NoiseFolder(t, filepath.Join(dir, "real", "train"), 0, 20, png.NoCompression)
	cmdtest.NoiseFolder(t, filepath.Join(dir, "real", "val"), 20, 24, png.NoCompression)
	folder, npz := cmdtest.NoiseFolder(t, filepath.Join(dir, "generated"), 100, 106, png.NoCompression), filepath.Join(dir, "1m.npz")
	writeGenerated(t, npz, 2, 100, 102, 104, 101, 103, 105) // in the folder's order
	args := func(name, extra string, more ...string) []string {
		return append([]string{"train", filepath.Join(dir, "real"), "--cpu", "--recipe", "best", "--model", "smallnet", "--batch-size", "8", "--shards", "2", "--threads", "1", "--workers", "1",
			"--epochs", "2", "--augment", "flip", "--pad-crop", "4", "--noise", "0.1", "--pictures=false", "--http", "none", "--json",
			"--runs", filepath.Join(dir, name), "--extra-data", extra, "--extra-fraction", "0.7"}, more...)
	}
	fails := func(code int, want string, args ...string) {
		t.Helper()
		got, stdout, stderr := cmdtest.Run(args...)
		cmdtest.WantAll(t, stdout+stderr, want)
		if got != code {
			t.Fatalf("%v exited with %d, want %d:\n%s", args, got, code, stderr)
		}
	}
	want := cmdtest.Train(t, args("folder", folder, "--workers", "2")...)

	// The same images as an .npz, on one worker, interrupted within the second epoch.
	datatest.WriteFile(t, dir, "stop.yaml", []byte("replay: 4/1/0\n"))
	fails(exitcode.Failed, "", args("npz", npz, "--job", filepath.Join(dir, "stop.yaml"))...)
	run := cmdtest.OnlyMatch(t, filepath.Join(dir, "npz", "*"))
	datatest.WriteFile(t, run, "job.yaml", bytes.Replace(datatest.ReadFile(t, filepath.Join(run, "job.yaml")), []byte("replay:"), []byte("#"), 1))
	resume := []string{"train", "--resume", run, "--http", "none", "--json"}
	writeGenerated(t, npz, 2, 200, 202, 204, 201, 203, 205)
	if got := cmdtest.Train(t, resume...); got.SHA256 != want.SHA256 {
		t.Errorf("resumed with the original pack, the weights are %s, want %s", got.SHA256, want.SHA256)
	}
	if code, _, problems := cmdtest.Verify(t, run, "--all"); code != exitcode.Done {
		t.Errorf("verify exited with %d: %s", code, problems)
	}
	if err := os.RemoveAll(filepath.Join(dir, "mp")); err != nil { // the original pack
		t.Fatal(err)
	}
	fails(exitcode.BadInput, "has changed", append(resume, "--epochs", "3")...)
	fails(exitcode.Failed, "different images", "verify", run, "--workers", "1")

	writeGenerated(t, npz, 3, 100, 101, 102)
	fails(exitcode.BadInput, "it has 3 classes", args("refused", npz)...)
	fails(exitcode.BadInput, "is the dataset itself", args("refused", filepath.Join(dir, "real"))...)
}

// Repeated --extra-data pools the sources, whose classes are matched separately.
func TestExtraDataAddsUp(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("XDG_CACHE_HOME", dir)
	path := func(name string) string { return filepath.Join(dir, name) }
	cmdtest.NoiseFolder(t, path("real"), 0, 20, png.NoCompression)
	cmdtest.NoiseFolder(t, path("a, b"), 100, 104, png.NoCompression)
	writeGenerated(t, path("c.npz"), 2, 105, 106, 107)
	writeGenerated(t, path("all.npz"), 2, 100, 102, 101, 103, 105, 106, 107) // in the order of the two
	args := []string{"train", path("real"), "--cpu", "--model", "smallnet", "--batch-size", "8", "--shards", "1", "--threads", "1", "--workers", "1",
		"--epochs", "1", "--pictures=false", "--http", "none", "--json", "--runs", path("runs"), "--extra-fraction", "0.5", "--extra-data"}
	want := cmdtest.Train(t, append(args, path("all.npz"))...)
	got := cmdtest.Train(t, append(args, path("a, b"), "--extra-data", path("c.npz"))...)
	if got.SHA256 != want.SHA256 {
		t.Errorf("two sources give the weights %s, and one with the same images %s", got.SHA256, want.SHA256)
	}
	const released = "e29443b4a6dbaa41f3d146a0415fe1b501230ae162d78fde766fb91d16245ca1" // of the pack that earlier releases concatenated
	if hash := metrics.LastStart(got.Directory).ExtraSHA256; hash != released {
		t.Errorf("the pool has the hash %s, want %s", hash, released)
	}
	for _, pattern := range []string{"a, b/.mp-extra.*.pack", "mp/c.npz*/.mp-extra/*.pack"} {
		if own, _ := filepath.Glob(path(pattern)); own != nil {
			t.Errorf("a source was also packed alone: %s", own)
		}
	}
	if start := metrics.LastStart(got.Directory); start.Classes != 2 {
		t.Errorf("the start event has %d classes, want 2", start.Classes)
	}
	_, stdout, stderr := cmdtest.Run("train", "--resume", got.Directory, "--epochs", "2", "--dry-run")
	cmdtest.WantAll(t, stdout+stderr, `c.npz"]: 7 images`)
	if code, _, problems := cmdtest.Verify(t, got.Directory); code != exitcode.Done {
		t.Errorf("verify exited with %d: %s", code, problems)
	}
	writeGenerated(t, path("c.npz"), 2, 205, 206, 207)
	cmdtest.Run(append(args, path("a, b"), "--extra-data", path("c.npz"), "--dry-run")...)
	replaced := cmdtest.OnlyMatch(t, path("mp/real*/.mp-extra/pool-*/.mp-replaced."+metrics.LastStart(got.Directory).ExtraSHA256[:16]+".*.pack"))
	if code, _, stderr := cmdtest.Run("train", "--resume", got.Directory, "--epochs", "2", "--dry-run"); code != exitcode.Done {
		t.Errorf("resuming on the replaced pool exited with %d: %s", code, stderr)
	}
	if err := os.Remove(replaced); err != nil {
		t.Fatal(err)
	}
	_, _, stderr = cmdtest.Run("train", "--resume", got.Directory, "--epochs", "2", "--dry-run")
	cmdtest.WantAll(t, stderr, "has changed")
}

func TestDryRunOfExtraData(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("XDG_CACHE_HOME", dir)
	path := func(name string) string { return filepath.Join(dir, name) }
	cmdtest.NoiseFolder(t, path("real"), 0, 20, png.NoCompression)
	cmdtest.NoiseFolder(t, path("small"), 100, 104, png.NoCompression)
	datatest.WriteFile(t, dir, "large/shard-0.tar", datatest.Shard(t, 0, 10_001))
	check := func(want string, sources ...string) {
		t.Helper()
		args := []string{"train", path("real"), "--cpu", "--model", "smallnet", "--batch-size", "8", "--extra-fraction", "0.5", "--dry-run"}
		for _, name := range sources {
			args = append(args, "--extra-data", path(name))
		}
		_, stdout, stderr := cmdtest.Run(args...)
		cmdtest.WantAll(t, stdout+stderr, want)
	}
	check("10001 images", "large")
	check("10005 images", "large", "small")
	for _, pattern := range []string{"*/.mp-extra*", "mp/*/.mp-extra"} {
		if packed, _ := filepath.Glob(path(pattern)); packed != nil {
			t.Errorf("a dry run wrote %s", packed)
		}
	}
	check(": 4 images", "small")
	check("have the same images", "small", "small/.mp-extra.train-32.pack")
	check("the training images themselves", "small", "real/train-32.pack")
}

func TestEvaluatesPublishedCorruptions(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	weights, files := cmdtest.UntrainedNetwork(t, dir, "simplenet", 2), filepath.Join(dir, "C")
	args := func(first uint64, more ...string) []string {
		images := filepath.Join(dir, fmt.Sprint(first))
		cmdtest.NoiseFolder(t, filepath.Join(images, "train"), 50, 52, png.NoCompression)
		cmdtest.NoiseFolder(t, filepath.Join(images, "val"), first, first+4, png.NoCompression)
		return append([]string{"evaluate", images, "--checkpoint", weights, "--val-size", "32", "--threads", "1", "-b", "3"}, more...)
	}
	var seeds []uint64
	for seed := range uint64(20) {
		seeds = append(seeds, 4+seed) // not sorted by class, unlike the folders
	}
	images, labels := noiseArrays(2, seeds...)
	datatest.WriteFile(t, files, "fog.npy", images)
	datatest.WriteFile(t, files, "labels.npy", labels)
	var got, third, computed eval.Result
	cmdtest.RunJSON(t, &got, args(0, "--corruptions", "fog", "--corruptions-from", files)...)
	cmdtest.RunJSON(t, &third, args(12)...)
	if rows := got.Corruptions.Rows; got.Corruptions.Constants != result.PublishedFiles || math.Abs(rows[2].Loss-third.Loss) > 1e-6 || math.Abs(rows[1].Loss-third.Loss) < 1e-6 {
		t.Errorf("got %+v, want a loss of %v at severity 3 only", got.Corruptions, third.Loss)
	}
	cmdtest.RunJSON(t, &computed, args(0, "--corruptions", "fog", "--severity", "1")...)
	if computed.Corruptions.Constants != "CIFAR-10-C" {
		t.Errorf("at 32 pixels the constants are %q", computed.Corruptions.Constants)
	}
	refused := func(want string, more ...string) {
		t.Helper()
		code, _, stderr := cmdtest.Run(args(0, append(more, "--corruptions-from", files)...)...)
		cmdtest.WantAll(t, stderr, want)
		if code != exitcode.BadInput {
			t.Errorf("%v exited with %d", more, code)
		}
	}
	refused("requires --corruptions")
	refused("snow.npy", "--corruptions", "snow")
	refused("must be the clean images", "--corruptions", "fog", "--split", "train")
	labels[len(labels)-1] = 0
	datatest.WriteFile(t, files, "labels.npy", labels)
	refused("must repeat", "--corruptions", "fog")
	if err := os.Truncate(filepath.Join(files, "fog.npy"), 5000); err != nil {
		t.Fatal(err)
	}
	refused("truncated", "--corruptions", "fog")
}

// Generators write their images sorted by class, so each file may lack some classes.
func TestExtraDataMayBeSplitByClass(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("XDG_CACHE_HOME", dir)
	path := func(name string) string { return filepath.Join(dir, name) }
	cmdtest.NoiseFolder(t, path("real"), 0, 20, png.NoCompression)
	cmdtest.NoiseFolder(t, path("more"), 20, 40, png.NoCompression)
	if err := os.Rename(path("more/cat"), path("real/emu")); err != nil {
		t.Fatal(err)
	}
	writeGenerated(t, path("first.npz"), 3, 102, 105) // only the label 0
	writeGenerated(t, path("second.npz"), 3, 103, 106)
	writeGenerated(t, path("last.npz"), 3, 104, 107)
	writeGenerated(t, path("again.npz"), 3, 108, 109)
	writeGenerated(t, path("all.npz"), 3, 102, 105, 103, 106, 104, 107)
	args := []string{"train", path("real"), "--cpu", "--model", "smallnet", "--batch-size", "8", "--shards", "1", "--threads", "1", "--workers", "1",
		"--epochs", "1", "--pictures=false", "--http", "none", "--json", "--runs", path("runs"), "--extra-fraction", "0.5", "--extra-data"}

	want := cmdtest.Train(t, append(args, path("all.npz"))...)
	got := cmdtest.Train(t, append(args, path("first.npz"), "--extra-data", path("second.npz"), "--extra-data", path("last.npz"))...)
	if got.SHA256 != want.SHA256 {
		t.Errorf("three files give the weights %s, and one file %s", got.SHA256, want.SHA256)
	}

	code, _, stderr := cmdtest.Run(append(args, path("second.npz"), "--extra-data", path("again.npz"))...)
	if code != exitcode.BadInput {
		t.Errorf("got the exit code %d for files that all lack label 2, want %d", code, exitcode.BadInput)
	}
	cmdtest.WantAll(t, stderr, "all the numbers from 0 to 2")
}
