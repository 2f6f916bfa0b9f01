package files

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"mp/internal/transfer"
	"mp/run/checkpoint"
	"mp/test/testutil"
)

func sha256Of(content string) string {
	h := sha256.Sum256([]byte(content))
	return hex.EncodeToString(h[:])
}

func newDescriptor(path, content string) Descriptor {
	return Descriptor{Path: path, Size: int64(len(content)), SHA256: sha256Of(content)}
}

func uploadFile(t *testing.T, s *Store, path, content string) error {
	t.Helper()
	a, err := s.StartUpload("run", newDescriptor(path, content), 0)
	if err != nil {
		return err
	}
	if err := a.Write([]byte(content)); err != nil {
		a.Abort()
		return err
	}
	return a.Commit()
}

func readContent(t *testing.T, s *Store, path string) string {
	t.Helper()
	f, _, err := s.Open("run", path)
	if err != nil {
		return err.Error()
	}
	defer f.Close()
	text, err := io.ReadAll(f)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestUploadIsAtomicAndResumable(t *testing.T) {
	s := New(t.TempDir())
	m := newDescriptor("metrics.jsonl", "hello, world")
	a, err := s.StartUpload("run", m, 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := a.Write([]byte("hello")); err != nil {
		t.Fatal(err)
	}
	if _, err := s.StartUpload("run", m, 0); !errors.Is(err, ErrBusy) {
		t.Errorf("a second upload: %v, want ErrBusy", err)
	}
	a.Suspend()
	if got, have := s.Partial("run", m.Path); got != m || have != 5 {
		t.Errorf("partial is %v with %d bytes, want %v with 5", got, have, m)
	}
	if _, _, err := s.Open("run", m.Path); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("open a partial file: got %v, want fs.ErrNotExist", err)
	}
	if _, err := s.StartUpload("run", newDescriptor(m.Path, "hello, there"), 5); !errors.Is(err, ErrOffset) {
		t.Errorf("resume with different content: got %v, want ErrOffset", err)
	}
	a, err = s.StartUpload("run", m, 5)
	if err != nil {
		t.Fatal(err)
	}
	if err := a.Write([]byte(", world")); err != nil {
		t.Fatal(err)
	}
	if err := a.Write([]byte("!")); !errors.Is(err, ErrOffset) {
		t.Errorf("one byte too many: %v", err)
	}
	if err := a.Commit(); err != nil {
		t.Fatal(err)
	}
	if got := readContent(t, s, m.Path); got != "hello, world" {
		t.Errorf("got %q", got)
	}
	if got := testutil.Files(t, s.dir); !slices.Equal(got, []string{"run/metrics.jsonl"}) {
		t.Errorf("got files %q, want only the uploaded one", got)
	}
}

func TestChecksumMismatchLeavesNoFiles(t *testing.T) {
	s := New(t.TempDir())
	m := newDescriptor("a", "right")
	a, err := s.StartUpload("run", m, 0)
	if err != nil {
		t.Fatal(err)
	}
	a.Write([]byte("wrong"))
	if err := a.Commit(); !errors.Is(err, transfer.ErrChecksum) {
		t.Fatalf("got %v, want transfer.ErrChecksum", err)
	}
	if got := testutil.Files(t, s.dir); len(got) > 0 {
		t.Errorf("got files %q, want none", got)
	}
}

func TestDiskErrorLeavesNoFiles(t *testing.T) {
	s := New(t.TempDir())
	s.Sync = func(*os.File) error { return syscall.ENOSPC }
	os.Mkdir(filepath.Join(s.dir, "run"), 0o755)
	if err := uploadFile(t, s, "a", "b"); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("got %v, want ENOSPC", err)
	}
	if got := testutil.Files(t, s.dir); len(got) > 0 {
		t.Errorf("got files %q, want none", got)
	}
	s.Sync = (*os.File).Sync
	if err := uploadFile(t, s, "a", "b"); err != nil {
		t.Fatal(err)
	}
}

func TestManifestPublishesCheckpoint(t *testing.T) {
	s := New(t.TempDir())
	const dir = "checkpoints/update-00000100/"
	if err := uploadFile(t, s, dir+"model.safetensors", "weights"); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(s.dir, "run", dir)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the incomplete checkpoint is visible: %v", err)
	}
	if s.HasCheckpoint("run", "update-00000100") {
		t.Error("the checkpoint is complete without its manifest")
	}
	if got := readContent(t, s, dir+"model.safetensors"); got != "weights" {
		t.Errorf("got staged content %q, want weights", got)
	}
	if err := uploadFile(t, s, dir+checkpoint.ManifestFile, "{}"); err != nil {
		t.Fatal(err)
	}
	if !s.HasCheckpoint("run", "update-00000100") {
		t.Error("the checkpoint is incomplete after its manifest was committed")
	}
	if err := uploadFile(t, s, dir+"model.safetensors", "other weights"); !errors.Is(err, ErrCheckpointExists) {
		t.Errorf("overwrite a complete checkpoint: got %v, want ErrTaken", err)
	}
	want := []string{dir + checkpoint.ManifestFile, dir + "model.safetensors"}
	if got, err := fs.Glob(os.DirFS(filepath.Join(s.dir, "run")), "checkpoints/*/*"); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
	if err := s.RemoveCheckpoint("run", "update-00000100"); err != nil {
		t.Fatal(err)
	}
	if got := testutil.Files(t, s.dir); len(got) > 0 {
		t.Errorf("got files %q, want none", got)
	}
}

func TestPathsCannotEscapeStore(t *testing.T) {
	outside := t.TempDir()
	s := New(filepath.Join(outside, "runs"))
	os.MkdirAll(filepath.Join(s.dir, "run"), 0o755)
	os.WriteFile(filepath.Join(outside, "secret"), []byte("secret"), 0o644)
	os.Symlink(outside, filepath.Join(s.dir, "run", "link"))
	os.Symlink(outside, filepath.Join(s.dir, "linked"))
	for _, p := range []string{
		"", "/", "/etc/passwd", "../secret", "a/../../secret", ".", "..", "a//b", "a/.b", ".arriving/x",
		"a\\b", "a\x00b", "a\nb", "a/b/c/d/e/f/g", "\xff",
	} {
		if _, err := s.StartUpload("run", Descriptor{Path: p, Size: 1}, 0); !errors.Is(err, ErrBadName) {
			t.Errorf("upload %q: %v, want ErrBadName", p, err)
		}
		if _, _, err := s.Open("run", p); !errors.Is(err, ErrBadName) {
			t.Errorf("open %q: %v, want ErrBadName", p, err)
		}
	}
	if _, _, err := s.Open("run", "link/secret"); err == nil {
		t.Error("Open followed a symlink out of the run")
	}
	if err := uploadFile(t, s, "link/new", "x"); err == nil {
		t.Error("an upload followed a symlink out of the run")
	}
	if _, _, err := s.Open("linked", "secret"); err == nil {
		t.Error("Open followed a symlinked run directory out of the store")
	}
	for _, d := range []string{"", ".", "..", "a/b", ".x"} {
		if _, err := s.StartUpload(d, newDescriptor("a", "b"), 0); !errors.Is(err, ErrBadName) {
			t.Errorf("directory %q: %v, want ErrBadName", d, err)
		}
	}
	if _, err := os.Stat(filepath.Join(outside, "new")); err == nil {
		t.Error("a file was written outside the store")
	}
}
