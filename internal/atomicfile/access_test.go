package atomicfile

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"mp/internal/perm"
)

func TestAReplacementKeepsAccessUnlessItIsASecret(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0o077))
	type access struct {
		mode     fs.FileMode
		uid, gid int
	}
	own := access{mode: perm.PrivateFile, uid: os.Geteuid(), gid: os.Getegid()}
	for _, mode := range []fs.FileMode{perm.File, perm.PrivateFile} {
		path := filepath.Join(t.TempDir(), "file")
		if err := Write(path, nil, perm.File); err != nil {
			t.Fatal(err)
		}
		want := access{mode: 0o664, uid: 47101, gid: 47100}
		if os.Chown(path, want.uid, want.gid) != nil { // only root may
			want.uid = own.uid
			want.gid = own.gid
		}
		if err := os.Chmod(path, want.mode); err != nil {
			t.Fatal(err)
		}
		if mode == perm.PrivateFile {
			want = own
		}

		if err := Write(path, []byte("new"), mode); err != nil {
			t.Fatal(err)
		}
		var stat syscall.Stat_t
		if err := syscall.Stat(path, &stat); err != nil {
			t.Fatal(err)
		}
		if got := (access{mode: fs.FileMode(stat.Mode).Perm(), uid: int(stat.Uid), gid: int(stat.Gid)}); got != want {
			t.Errorf("with mode %v: got %v, want %v", mode, got, want)
		}
	}
}
