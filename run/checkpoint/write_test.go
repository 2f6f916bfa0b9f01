package checkpoint

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"mp/internal/atomicfile"
	"mp/internal/fspath"
	"mp/internal/rundir"
)

func mustWrite(t *testing.T, dir, name string, s *State) string {
	t.Helper()
	path, err := Write(dir, name, s)
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// listDir returns the names in dir, separated by spaces.
func listDir(t *testing.T, dir string) string {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	var out []string
	for _, e := range entries {
		out = append(out, e.Name())
	}
	return strings.Join(out, " ")
}

func TestWriteReadRoundTrip(t *testing.T) {
	run := t.TempDir()
	dir := filepath.Join(run, "checkpoints")
	want := sampleState(7)
	path := mustWrite(t, dir, "epoch-0003", want)
	if err := SetLatest(dir, "epoch-0003"); err != nil {
		t.Fatal(err)
	}
	if err := SetBest(dir, "epoch-0003"); err != nil {
		t.Fatal(err)
	}
	if got := listDir(t, dir); got != "best epoch-0003 latest" {
		t.Errorf("the directory contains %q", got)
	}
	for _, p := range []string{path, run, dir, filepath.Join(dir, "latest"), filepath.Join(dir, "best"),
		filepath.Join(path, "model.safetensors"), filepath.Join(path, "manifest.json")} {
		got := mustRead(t, p)
		compareTensors(t, got.Model, want.Model)
		compareTensors(t, got.Optimizer, want.Optimizer)
		if got.Meta.Source != "mp" {
			t.Errorf("%s: got source %q, want mp", p, got.Meta.Source)
		}
		got.Meta.Source = ""
		// Compare as JSON, because the whitespace of Meta.Job may change.
		if g, w := metaText(t, got.Meta), metaText(t, want.Meta); g != w {
			t.Errorf("%s: got meta %s, want %s", p, g, w)
		}
	}
	if d := Digest(mustRead(t, run).Model); d != Digest(want.Model) || d == Digest(sampleState(8).Model) {
		t.Errorf("digest %s is not determined by the weights", d)
	}
}

// An existing name is not overwritten, and equal states produce identical model files.
func TestWriteDoesNotOverwrite(t *testing.T) {
	dir := t.TempDir()
	first := mustWrite(t, dir, "a", sampleState(1))
	second := mustWrite(t, dir, "a", sampleState(2))
	third := mustWrite(t, dir, "a", sampleState(1))
	if got := listDir(t, dir); got != "a a-2 a-3" || second != filepath.Join(dir, "a-2") {
		t.Errorf("got %q, the second at %s", got, second)
	}
	a, err1 := os.ReadFile(filepath.Join(first, modelName))
	b, err2 := os.ReadFile(filepath.Join(third, modelName))
	if err1 != nil || err2 != nil || string(a) != string(b) {
		t.Errorf("two writes of the same state differ (%v, %v)", err1, err2)
	}
	for _, bad := range []string{"", ".", "..", ".hidden", "a/b", "latest", "best", "a\nb"} {
		if path, err := Write(dir, bad, sampleState(1)); err == nil {
			t.Errorf("name %q: got %s, want an error", bad, path)
		}
	}
}

// fullDisk fails all writes after limit bytes, counted over all files.
type fullDisk struct {
	limit int
	sync  error
}

type limitedFile struct {
	*os.File
	disk *fullDisk
}

func (f limitedFile) Write(p []byte) (int, error) {
	if len(p) > f.disk.limit {
		n, _ := f.File.Write(p[:f.disk.limit])
		f.disk.limit = 0
		return n, syscall.ENOSPC
	}
	f.disk.limit -= len(p)
	return f.File.Write(p)
}

func (f limitedFile) Sync() error {
	if f.disk.sync != nil {
		return f.disk.sync
	}
	return f.File.Sync()
}

func (d *fullDisk) create(path string) (writableFile, error) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	return limitedFile{f, d}, err
}

// Whenever the disk fills up, no new files remain, the old checkpoint is intact, and the error is
// not ErrFormat.
func TestWriteOnFullDisk(t *testing.T) {
	dir := t.TempDir()
	mustWrite(t, dir, "old", sampleState(1))
	if err := SetLatest(dir, "old"); err != nil {
		t.Fatal(err)
	}
	check := func(what string, err error) {
		t.Helper()
		if err == nil || errors.Is(err, ErrFormat) {
			t.Errorf("%s: got %v, want an error that is not ErrFormat", what, err)
		}
		if got := listDir(t, dir); got != "latest old" {
			t.Errorf("%s: the directory contains %q, want only the old checkpoint", what, got)
		}
		if got, err := Read(dir); err != nil {
			t.Errorf("%s: %v", what, err)
		} else {
			compareTensors(t, got.Model, sampleState(1).Model)
		}
	}
	full := 0
	for limit := 0; ; limit += 50 {
		disk := &fullDisk{limit: limit}
		path, err := writeWith(disk.create, dir, "new", sampleState(2))
		if err == nil {
			os.RemoveAll(path)
			break
		}
		full++
		if !errors.Is(err, syscall.ENOSPC) || !strings.Contains(err.Error(), filepath.Join(dir, "new")) {
			t.Fatalf("limit %d: got %v, want ENOSPC naming the checkpoint", limit, err)
		}
		check(fmt.Sprint("limit ", limit), err)
	}
	if full < 20 {
		t.Errorf("only %d writes failed, want at least 20", full)
	}
	disk := &fullDisk{limit: 1 << 20, sync: syscall.EIO}
	_, err := writeWith(disk.create, dir, "new", sampleState(2))
	check("sync", err)
	if err := os.Mkdir(filepath.Join(dir, BestFile), 0o755); err != nil { // no file can replace a directory
		t.Fatal(err)
	}
	err = SetBest(dir, "old")
	os.Remove(filepath.Join(dir, BestFile))
	check("pointer", err)
	device := func(path string) (writableFile, error) { return os.OpenFile("/dev/full", os.O_WRONLY, 0) }
	if fspath.Exists("/dev/full") {
		_, err = writeWith(device, dir, "new", sampleState(2))
		check("/dev/full", err)
	}
	check("export", atomicfile.Replace(filepath.Join(dir, "out.pth"), 0o644, func(w io.Writer) error {
		return errors.Join(encodeTorch(w, sampleState(1)), syscall.ENOSPC)
	}))
}

// For a corrupt checkpoint, Read's error names it and the newest valid one, and Latest falls back
// to the latter.
func TestCorruptLatestFallsBack(t *testing.T) {
	corruptions := map[string]func(path string) error{
		"truncated": func(p string) error { return os.Truncate(filepath.Join(p, modelName), 100) },
		"extended": func(p string) error {
			f, err := os.OpenFile(filepath.Join(p, optimizerName), os.O_APPEND|os.O_WRONLY, 0)
			if err == nil {
				f.Write([]byte("x"))
				err = f.Close()
			}
			return err
		},
		"flipped weight":   func(p string) error { return flipBit(filepath.Join(p, modelName), -3) },
		"flipped header":   func(p string) error { return flipBit(filepath.Join(p, modelName), 20) },
		"flipped manifest": func(p string) error { return replaceInFile(filepath.Join(p, ManifestFile), `"epoch": 3`, `"epoch": 4`) },
		"newer manifest": func(p string) error {
			return replaceInFile(filepath.Join(p, ManifestFile), `"version": 1`, `"version": 2`)
		},
		"truncated manifest": func(p string) error { return os.Truncate(filepath.Join(p, ManifestFile), 50) },
		"no manifest":        func(p string) error { return os.Remove(filepath.Join(p, ManifestFile)) },
		"no model":           func(p string) error { return os.Remove(filepath.Join(p, modelName)) },
		"no optimizer":       func(p string) error { return os.Remove(filepath.Join(p, optimizerName)) },
		"removed":            os.RemoveAll,
	}
	for what, corrupt := range corruptions {
		t.Run(what, func(t *testing.T) {
			run := t.TempDir()
			dir := filepath.Join(run, rundir.CheckpointsFolder)
			mustWrite(t, dir, "z-oldest", sampleState(1))
			good := mustWrite(t, dir, "b", sampleState(2))
			bad := mustWrite(t, dir, "c", sampleState(3))
			if err := errors.Join(SetLatest(dir, "c"), SetBest(dir, "b"), corrupt(bad)); err != nil {
				t.Fatal(err)
			}
			_, err := Read(run)
			if !errors.Is(err, ErrFormat) || !strings.Contains(err.Error(), bad) || !strings.Contains(err.Error(), good+": use that one") {
				t.Errorf("Read: got %v, want ErrFormat naming %s and suggesting %s", err, bad, good)
			}
			path, skipped, err := Latest(run)
			if err != nil || path != good || len(skipped) == 0 {
				t.Errorf("Latest: got %s, %v, %v, want %s and the reason", path, skipped, err, good)
			}
			path, skipped, err = Best(run)
			if err != nil || path != good || len(skipped) != 0 {
				t.Errorf("Best: got %s, %v, %v, want %s", path, skipped, err, good)
			}
		})
	}
}

// flipBit flips one bit of the byte at offset. A negative offset counts from the end.
func flipBit(path string, offset int) error {
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	b[(offset+len(b))%len(b)] ^= 4
	return os.WriteFile(path, b, 0o644)
}

func replaceInFile(path, old, new string) error {
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if !strings.Contains(string(b), old) {
		return fmt.Errorf("%s lacks %q", path, old)
	}
	return os.WriteFile(path, []byte(strings.Replace(string(b), old, new, 1)), 0o644)
}

func TestNothingToResume(t *testing.T) {
	dir := t.TempDir()
	if _, err := Read(dir); !errors.Is(err, ErrFormat) {
		t.Errorf("empty folder: got %v, want ErrFormat", err)
	}
	if path, _, err := Latest(dir); !errors.Is(err, ErrFormat) {
		t.Errorf("empty folder: got %s, %v, want ErrFormat", path, err)
	}
	if path, _, err := Latest(filepath.Join(dir, "absent")); !errors.Is(err, ErrFormat) {
		t.Errorf("absent folder: got %s, %v, want ErrFormat", path, err)
	}
	if err := os.WriteFile(filepath.Join(dir, LatestFile), []byte("../../etc\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := Read(dir); !errors.Is(err, ErrFormat) {
		t.Errorf("pointer outside the directory: got %v, want ErrFormat", err)
	}
}

// Prune keeps the most recently written checkpoints and the targets of latest and best, and removes
// temporary entries.
func TestPrune(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"update-5", "update-4", "update-3", "update-2", "update-1"} {
		mustWrite(t, dir, name, sampleState(1))
	}
	if err := errors.Join(SetBest(dir, "update-5"), SetLatest(dir, "update-4"),
		os.MkdirAll(filepath.Join(dir, temporaryPrefix+"1", "x"), 0o755), os.MkdirAll(filepath.Join(dir, removingPrefix+"q"), 0o755)); err != nil {
		t.Fatal(err)
	}
	removed, err := Prune(dir, 2)
	if err != nil || len(removed) != 1 || removed[0] != filepath.Join(dir, "update-3") {
		t.Errorf("got %v, %v, want update-3 removed", removed, err)
	}
	if got := listDir(t, dir); got != "best latest update-1 update-2 update-4 update-5" {
		t.Errorf("the directory contains %q", got)
	}
	if path := mustWrite(t, dir, "update-3", sampleState(4)); path != filepath.Join(dir, "update-3") {
		t.Errorf("the next checkpoint was written to %s, want update-3", path)
	}
	if removed, err = Prune(dir, 1); err != nil || len(removed) != 2 || listDir(t, dir) != "best latest update-3 update-4 update-5" {
		t.Errorf("got %v, %v, left %s, want update-1 and update-2 removed", removed, err, listDir(t, dir))
	}
}

// A run also writes weights-only checkpoints for `best`. They cannot be resumed from, so they are
// the last fallback.
func TestLatestPrefersResumableCheckpoints(t *testing.T) {
	dir := t.TempDir()
	weightsOnly := &State{Model: sampleState(1).Model}
	first := mustWrite(t, dir, "update-1", sampleState(1))
	mustWrite(t, dir, "best-1", weightsOnly)
	second := mustWrite(t, dir, "update-2", sampleState(2))
	best := mustWrite(t, dir, "best-2", weightsOnly)
	if err := errors.Join(SetLatest(dir, "update-2"), SetBest(dir, "best-2")); err != nil {
		t.Fatal(err)
	}
	if removed, err := Prune(dir, 2); err != nil || listDir(t, dir) != "best best-2 latest update-1 update-2" {
		t.Errorf("got %v, %v, want best-1 removed", removed, err)
	}
	if err := os.Remove(filepath.Join(second, modelName)); err != nil {
		t.Fatal(err)
	}
	if path, _, err := Latest(dir); err != nil || path != first {
		t.Errorf("Latest: got %s, %v, want %s, which has the optimizer", path, err, first)
	}
	if err := os.RemoveAll(first); err != nil {
		t.Fatal(err)
	}
	if path, _, err := Latest(dir); err != nil || path != best {
		t.Errorf("Latest: got %s, %v, want %s, the only valid one", path, err, best)
	}
}

// Checkpoints from different workers were each the first in their own directory. The newest is the
// one with the most updates.
func TestLatestAcrossWorkers(t *testing.T) {
	run := t.TempDir()
	dir := filepath.Join(run, rundir.CheckpointsFolder)
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	for _, step := range []int{8, 16, 12} {
		s := sampleState(1)
		s.Meta.Step = step
		name := fmt.Sprintf("update-%02d", step)
		if err := os.Rename(mustWrite(t, t.TempDir(), name, s), filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	if path, _, err := Latest(run); err != nil || filepath.Base(path) != "update-16" {
		t.Errorf("got %s, %v, want update-16", path, err)
	}
	if _, err := LatestMeta(run); !errors.Is(err, ErrFormat) {
		t.Errorf("without a pointer: %v", err)
	}
	if err := SetLatest(dir, "update-12"); err != nil {
		t.Fatal(err)
	}
	if m, err := LatestMeta(run); err != nil || m.Step != 12 {
		t.Errorf("got update %d, %v, want 12, the target of latest", m.Step, err)
	}
}

func TestPruneKeepsUserFiles(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"update-1", "update-2", "update-2-paper"} {
		mustWrite(t, dir, name, sampleState(1))
	}
	if err := errors.Join(os.Mkdir(filepath.Join(dir, "exported"), 0o755), os.WriteFile(filepath.Join(dir, "update-1", "notes"), nil, 0o644)); err != nil {
		t.Fatal(err)
	}
	if _, err := Prune(dir, 1); err != nil {
		t.Fatal(err)
	}
	if got, want := listDir(t, dir), "exported kept-update-1 update-2 update-2-paper"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if got, want := listDir(t, filepath.Join(dir, "kept-update-1")), "notes"; got != want {
		t.Errorf("kept %q, want %q", got, want)
	}
}
