package atomicfile

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestWriteIsAtomic(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "file")
	for _, text := range []string{"first", "second"} {
		if err := Write(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	f, err := New(path, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteString("half of the thi"); err != nil {
		t.Fatal(err)
	}
	f.Close() // makes fsync fail
	if err := f.Commit(); err == nil {
		t.Error("a file was published although fsync failed")
	}
	f.Cleanup()
	if text, err := os.ReadFile(path); err != nil || string(text) != "second" {
		t.Fatalf("got %q, %v; want the second text", text, err)
	}
	if info, _ := os.Stat(path); info.Mode().Perm() != 0o600 {
		t.Errorf("got mode %v, want 0600", info.Mode())
	}
	if entries, _ := os.ReadDir(dir); len(entries) != 1 {
		t.Errorf("got %d files, want 1", len(entries))
	}
	if err := Write(filepath.Join(dir, "nowhere", "file"), nil, 0o600); err == nil {
		t.Error("Write succeeded in a missing directory")
	}
}

func TestRenameSyncsTheDirectory(t *testing.T) {
	for result, want := range map[error]error{nil: nil, syscall.EINVAL: nil, syscall.EIO: syscall.EIO} {
		dir := t.TempDir()
		from, to := filepath.Join(dir, "a"), filepath.Join(dir, "b")
		if err := Write(from, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		synced := ""
		err := Dir{hostFS{}, func(f *os.File) error {
			if _, err := os.Stat(to); err == nil {
				synced = f.Name()
			}
			return result
		}}.Rename(from, to)
		if err != want || synced != dir {
			t.Errorf("fsync returns %v: got %v and synced %q after the rename, want %v and %q", result, err, synced, want, dir)
		}
	}
}

// Logs omit an error that repeats the last one.
func TestWriteErrorOmitsTemporaryName(t *testing.T) {
	path := filepath.Join(t.TempDir(), "missing", "file")
	err := Write(path, nil, 0o600)
	if want := "write " + path + ": no such file or directory"; !errors.Is(err, os.ErrNotExist) || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}
