package filetree

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestDescribeStrayFolder(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, path := range []string{
		"photos/cat/a.png", "photos/dog/b.jpg", "photos/runs/notes.txt",
		"home/Pictures/a.jpg", "home/Downloads/b.jpg", "home/Music/c.mp3", "home/bin/d", "home/src/e.go",
	} {
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte("content"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for path, want := range map[string]string{
		"photos/a-explained":     "a class",
		"photos/runs":            "a class",
		"photos/cat/a-explained": "part of a class",
		"runs":                   "",
		"home/runs":              "",
	} {
		_, advice, _ := strings.Cut(DescribeStrayFolder(path, "--out"), "take it for ")
		if got, _, _ := strings.Cut(advice, ":"); got != want {
			t.Errorf("%s is taken for %q, want %q", path, got, want)
		}
	}
}
