package layout_test

import (
	"os"
	"path/filepath"
	"testing"

	"mp/data/layout/layouttest"
)

func TestSkippedDescribesUnusedFiles(t *testing.T) {
	dir := layouttest.WriteLayout(t, "{class}/{i}.png")
	layouttest.WantStrings(t, "with only images", layouttest.MustOpen(t, dir, "none").Skipped())

	if err := os.WriteFile(filepath.Join(dir, "cat", "a\x1b.pdf"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	layouttest.WantStrings(t, "with a document", layouttest.MustOpen(t, dir, "none").Skipped(), `1 other file, such as cat/a\x1b.pdf`)
}
