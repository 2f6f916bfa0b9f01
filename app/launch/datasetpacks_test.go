package launch

import (
	"os"
	"path/filepath"
	"testing"
)

func TestRunThatCannotBeExaminedKeepsItsPack(t *testing.T) {
	dir := t.TempDir()
	if err := os.Symlink("loop", filepath.Join(dir, "loop")); err != nil { // unlike a private folder, it also stops root
		t.Fatal(err)
	}
	for runDir, isGone := range map[string]bool{
		filepath.Join(dir, "deleted"):       true,
		filepath.Join(dir, "deleted/run"):   true,
		filepath.Join(dir, "loop"):          false,
		filepath.Join(dir, "loop/runs/run"): false,
		unreadableRun:                       false,
	} {
		p := DatasetPack{Name: "abc", IsReplaced: true}
		p.addRuns(nil, []packClaim{{shortHash: p.Name, runID: "1", runDir: runDir}})
		if isMissing := len(p.Missing) > 0; isMissing != isGone {
			t.Errorf("%s is missing: %t, want %t", runDir, isMissing, isGone)
		}

		list := DatasetPacks{Packs: []DatasetPack{p}}
		if err := list.SelectForRemoval([]string{allPacks, "unused"}); err != nil || len(list.Removed) > 0 {
			t.Errorf("%s: all and unused select %v: %v", runDir, list.Removed, err)
		}
		if err := list.SelectForRemoval([]string{p.Name}); (err == nil) != isGone {
			t.Errorf("%s: removing its pack by name gives %v", runDir, err)
		}
	}
}
