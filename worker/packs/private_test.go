package packs

import (
	"os"
	"testing"
)

func TestCacheEntriesArePrivate(t *testing.T) {
	c := &Cache{Dir: t.TempDir()}
	folder, release, err := c.reserve("0123456789ab", 1)
	if err != nil {
		t.Fatal(err)
	}
	release()
	checkMode := func(what string) {
		t.Helper()
		info, err := os.Stat(folder)
		if err != nil {
			t.Fatal(err)
		}
		if got := info.Mode().Perm(); got != 0o700 {
			t.Errorf("%s has the mode %v, want 0700", what, got)
		}
	}
	checkMode("a new entry")

	if err := os.Chmod(folder, 0o755); err != nil {
		t.Fatal(err)
	}
	c.Protect()
	checkMode("an entry of a release")
}
