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

	"mp/checkpoint"
	"mp/internal/transfer"
	"mp/test/testutil"
)

func sumOf(content string) string {
	h := sha256.Sum256([]byte(content))
	return hex.EncodeToString(h[:])
}

func markOf(path, content string) Mark {
	return Mark{Path: path, Size: int64(len(content)), SHA256: sumOf(content)}
}

func lay(t *testing.T, s *Store, path, content string) error {
	t.Helper()
	a, err := s.Begin("run", markOf(path, content), 0)
	if err != nil {
		return err
	}
	if err := a.Write([]byte(content)); err != nil {
		a.Drop()
		return err
	}
	return a.Commit()
}

func contentOf(t *testing.T, s *Store, path string) string {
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

func TestAFileAppearsWhole(t *testing.T) {
	s := New(t.TempDir())
	m := markOf("metrics.jsonl", "hello, world")
	a, err := s.Begin("run", m, 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := a.Write([]byte("hello")); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Begin("run", m, 0); !errors.Is(err, ErrBusy) {
		t.Errorf("a second upload: %v, want errBusy", err)
	}
	a.Keep()
	if got, have := s.Partial("run", m.Path); got != m || have != 5 {
		t.Errorf("partial is %v with %d bytes, want %v with 5", got, have, m)
	}
	if _, _, err := s.Open("run", m.Path); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("half a file opens: %v", err)
	}
	if _, err := s.Begin("run", markOf(m.Path, "hello, there"), 5); !errors.Is(err, ErrOffset) {
		t.Errorf("another content goes on where this one stopped: %v", err)
	}
	a, err = s.Begin("run", m, 5)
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
	if got := contentOf(t, s, m.Path); got != "hello, world" {
		t.Errorf("got %q", got)
	}
	if got := testutil.Files(t, s.dir); !slices.Equal(got, []string{"run/metrics.jsonl"}) {
		t.Errorf("%q lie there", got)
	}
}

func TestAWrongSumLeavesNothing(t *testing.T) {
	s := New(t.TempDir())
	m := markOf("a", "right")
	a, err := s.Begin("run", m, 0)
	if err != nil {
		t.Fatal(err)
	}
	a.Write([]byte("wrong"))
	if err := a.Commit(); !errors.Is(err, transfer.ErrChecksum) {
		t.Fatalf("got %v, want errSum", err)
	}
	if got := testutil.Files(t, s.dir); len(got) > 0 {
		t.Errorf("%q are left", got)
	}
}

func TestADiskThatFailsLeavesNothing(t *testing.T) {
	s := New(t.TempDir())
	s.Sync = func(*os.File) error { return syscall.ENOSPC }
	os.Mkdir(filepath.Join(s.dir, "run"), 0o755)
	if err := lay(t, s, "a", "b"); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("got %v, want ENOSPC", err)
	}
	if got := testutil.Files(t, s.dir); len(got) > 0 {
		t.Errorf("%q are left", got)
	}
	s.Sync = (*os.File).Sync
	if err := lay(t, s, "a", "b"); err != nil {
		t.Fatal(err)
	}
}

func TestACheckpointAppearsWithItsManifest(t *testing.T) {
	s := New(t.TempDir())
	const dir = "checkpoints/update-00000100/"
	if err := lay(t, s, dir+"model.safetensors", "weights"); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(s.dir, "run", dir)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("half a checkpoint is there: %v", err)
	}
	if s.CompleteCheckpoint("run", "update-00000100") {
		t.Error("half a checkpoint counts as whole")
	}
	if got := contentOf(t, s, dir+"model.safetensors"); got != "weights" {
		t.Errorf("other nodes would get %q", got)
	}
	if err := lay(t, s, dir+checkpoint.ManifestFile, "{}"); err != nil {
		t.Fatal(err)
	}
	if !s.CompleteCheckpoint("run", "update-00000100") {
		t.Error("it is not whole")
	}
	if err := lay(t, s, dir+"model.safetensors", "other weights"); !errors.Is(err, ErrTaken) {
		t.Errorf("a whole checkpoint is replaced: %v", err)
	}
	want := []string{dir + checkpoint.ManifestFile, dir + "model.safetensors"}
	if got, err := s.List("run"); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
	if err := s.RemoveCheckpoint("run", "update-00000100"); err != nil {
		t.Fatal(err)
	}
	if got := testutil.Files(t, s.dir); len(got) > 0 {
		t.Errorf("%q are left", got)
	}
}

func TestPathsStayInside(t *testing.T) {
	outside := t.TempDir()
	s := New(filepath.Join(outside, "runs"))
	os.MkdirAll(filepath.Join(s.dir, "run"), 0o755)
	os.WriteFile(filepath.Join(outside, "secret"), []byte("secret"), 0o644)
	os.Symlink(outside, filepath.Join(s.dir, "run", "link"))
	os.Symlink(outside, filepath.Join(s.dir, "linked"))
	for _, p := range []string{"", "/", "/etc/passwd", "../secret", "a/../../secret", ".", "..", "a//b", "a/.b", ".arriving/x", "a\\b", "a\x00b", "a\nb", "a/b/c/d/e/f/g", "\xff"} {
		if _, err := s.Begin("run", Mark{Path: p, Size: 1}, 0); !errors.Is(err, ErrBadName) {
			t.Errorf("arrive %q: %v, want errBadName", p, err)
		}
		if _, _, err := s.Open("run", p); !errors.Is(err, ErrBadName) {
			t.Errorf("open %q: %v, want errBadName", p, err)
		}
	}
	if _, _, err := s.Open("run", "link/secret"); err == nil {
		t.Error("a link leads out")
	}
	if err := lay(t, s, "link/new", "x"); err == nil {
		t.Error("a link leads out when writing")
	}
	if _, _, err := s.Open("linked", "secret"); err == nil {
		t.Error("a linked run leads out")
	}
	for _, d := range []string{"", ".", "..", "a/b", ".x"} {
		if _, err := s.Begin(d, markOf("a", "b"), 0); !errors.Is(err, ErrBadName) {
			t.Errorf("directory %q: %v, want errBadName", d, err)
		}
	}
	if _, err := os.Stat(filepath.Join(outside, "new")); err == nil {
		t.Error("something was written outside")
	}
}
