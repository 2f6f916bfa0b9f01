package pixel

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"mp/test/testenv"
)

func TestSeveralFramesMatchPillow(t *testing.T) {
	dir := t.TempDir()
	if out, err := exec.CommandContext(t.Context(), testenv.PeersPython(t), "testdata/frames.py", dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	entries, err := os.ReadDir(dir)
	if err != nil || len(entries) != 22 {
		t.Fatalf("got %d files, %v, want 22", len(entries), err)
	}
	for _, e := range entries {
		file, _ := os.ReadFile(filepath.Join(dir, e.Name()))
		want := !strings.HasPrefix(e.Name(), "1-")
		if got := HasSeveralFrames(file); got != want {
			t.Errorf("%s: got %t", e.Name(), got)
		}
		for n := range file {
			if HasSeveralFrames(file[:n:n]) && !want {
				t.Errorf("%s has several frames when truncated to %d bytes", e.Name(), n)
			}
		}
	}
}
