package diskfull

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"syscall"
	"testing"
)

func TestDescribeNamesTheFolder(t *testing.T) {
	dir := t.TempDir()
	err := fmt.Errorf("export: %w", &fs.PathError{Op: "write", Path: filepath.Join(dir, ".writing-1", "model"), Err: syscall.EDQUOT})
	want := "cannot write to " + dir + ": disk quota exceeded; free up space; `mp doctor` shows what mp stores"
	if got := Describe(err); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
