package run

import (
	"os"
	"path/filepath"
	"testing"
)

func TestDatasetIsFoundFromAnyDirectory(t *testing.T) {
	root := t.TempDir()
	for _, dir := range []string{"real/photos", "real/runs/a", "real/shared/b", "rehearsal/photos", "rehearsal/own"} {
		if err := os.MkdirAll(filepath.Join(root, dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct{ from, run, data, want string }{
		{"real", "runs/a", "photos", "photos"},
		{"real/runs", "a", "photos", "../photos"},
		{"real/runs/a", ".", "photos", "../../photos"},
		{"rehearsal", "../real/runs/a", "photos", "../real/photos"},
		{"rehearsal", "../real/runs/a", "own", "own"},
		{"rehearsal", "../real/shared/b", "photos", "photos"}, // trained with --runs
	} {
		t.Chdir(filepath.Join(root, c.from))
		if got := LocateDataset(c.run, c.data); got != c.want {
			t.Errorf("%s of %s from %s: got %s, want %s", c.data, c.run, c.from, got, c.want)
		}
	}
}
