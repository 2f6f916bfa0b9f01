package files

import (
	"crypto/sha256"
	"fmt"
	"os"
	"testing"
)

func TestUploadedDatasetsArePrivate(t *testing.T) {
	for _, isFromRelease := range []bool{false, true} {
		runs := t.TempDir()
		if isFromRelease {
			if err := os.Mkdir(SharedDir(runs), 0o755); err != nil {
				t.Fatal(err)
			}
		}
		content := []byte("images")
		if err := New(runs).Put("run", DatasetPath(fmt.Sprintf("%x", sha256.Sum256(content))), content); err != nil {
			t.Fatal(err)
		}
		info, err := os.Stat(SharedDir(runs))
		if err != nil {
			t.Fatal(err)
		}
		if got := info.Mode().Perm(); got != 0o700 {
			t.Errorf("from a release: %t: got the mode %v, want 0700", isFromRelease, got)
		}
	}
}
