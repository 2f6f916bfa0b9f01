package files

import (
	"os"
	"slices"
	"testing"
	"testing/fstest"

	"mp/test/testutil"
)

func TestRemoveCheckpointKeepsUserFiles(t *testing.T) {
	dir := t.TempDir()
	const checkpoint = "run/checkpoints/update-00000007/"
	if err := os.CopyFS(dir, fstest.MapFS{checkpoint + "model.safetensors": {}, checkpoint + "notes.txt": {}}); err != nil {
		t.Fatal(err)
	}
	if err := New(dir).RemoveCheckpoint("run", "update-00000007"); err != nil {
		t.Fatal(err)
	}
	if got, want := testutil.Files(t, dir), []string{"run/checkpoints/kept-update-00000007/notes.txt"}; !slices.Equal(got, want) {
		t.Errorf("got files %q, want %q", got, want)
	}
}
