package checkpoint

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestSlimmingThatWasInterruptedOnAFullDiskIsCompleted(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	state := sampleState(1)
	var manifests [2][]byte
	var hashes [2][]string
	for i, isInterrupted := range []bool{false, true} {
		dir := t.TempDir()
		path, err := Write(dir, "update-00000001", state)
		check(err)
		check(SetLatest(dir, filepath.Base(path)))
		if isInterrupted {
			check(replaceOptimizerByMarker(path, Digest(state.Optimizer)))
			opened, err := Open(path)
			check(err)
			opened.Close()
			hashes[i] = ListHashesBeforeSlimming(path)
		}
		plan, err := PlanSlim(dir)
		check(err)
		if plan.Bytes == 0 {
			t.Errorf("interrupted: %t: the plan is empty", isInterrupted)
		}

		check(Slim(dir))
		if !isInterrupted {
			hashes[i] = ListHashesBeforeSlimming(path)
		}
		manifests[i], err = os.ReadFile(filepath.Join(path, ManifestFile))
		check(err)
		if entries, _ := os.ReadDir(path); len(entries) != 2 {
			t.Errorf("interrupted: %t: got %v, want the model and the manifest", isInterrupted, entries)
		}
	}
	if !slices.Equal(hashes[1], hashes[0]) {
		t.Errorf("the interrupted checkpoint has the hashes %q, want %q", hashes[1], hashes[0])
	}
	if !bytes.Equal(manifests[1], manifests[0]) {
		t.Errorf("got the manifest\n%s\nwant\n%s", manifests[1], manifests[0])
	}
}
