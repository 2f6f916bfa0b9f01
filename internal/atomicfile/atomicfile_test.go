package atomicfile

import (
	"os"
	"path/filepath"
	"testing"
)

func TestWriteReplacesAllOrNothing(t *testing.T) {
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
	if err := f.Cleanup(); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(path)
	about, _ := os.Stat(path)
	left, _ := os.ReadDir(dir)
	if err != nil || string(text) != "second" || about.Mode().Perm() != 0o600 || len(left) != 1 {
		t.Errorf("read %q with mode %v beside %d other files, %v; want the second text, for its owner, alone", text, about.Mode(), len(left)-1, err)
	}
	if err := Write(filepath.Join(dir, "nowhere", "file"), nil, 0o600); err == nil {
		t.Error("a file was written into a folder that is not there")
	}
}
