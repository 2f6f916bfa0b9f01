package perm

import (
	"io/fs"
	"os"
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
