package perm

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestProtect(t *testing.T) {
	for before, want := range map[fs.FileMode]fs.FileMode{
		0o755:                 0o700,                 // as releases wrote it
		0o755 | fs.ModeSetgid: 0o700 | fs.ModeSetgid, // in a group's folder
		0o775 | fs.ModeSetgid: 0o770 | fs.ModeSetgid, // after Kubernetes has applied fsGroup
	} {
		dir := t.TempDir()
		if err := os.Chmod(dir, before); err != nil {
			t.Fatal(err)
		}
		Protect(dir)
		info, err := os.Stat(dir)
		if err != nil {
			t.Fatal(err)
		}
		if got := info.Mode() &^ fs.ModeDir; got != want {
			t.Errorf("%v became %v, want %v", before, got, want)
		}
	}
}

func TestMkdirAllRestrictsOnlyTheLastFolder(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0o022))
	lab := filepath.Join(t.TempDir(), "lab")
	if err := MkdirAll(lab+"/data/", 0o700); err != nil {
		t.Fatal(err)
	}
	for dir, want := range map[string]fs.FileMode{lab: 0o755, lab + "/data": 0o700} {
		if info, err := os.Stat(dir); err != nil || info.Mode().Perm() != want {
			t.Errorf("%s: got %v, %v, want the mode %v", dir, info, err, want)
		}
	}
}
