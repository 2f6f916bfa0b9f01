package fetch

import (
	"os"
	"slices"
	"testing"
	"testing/fstest"

	"mp/protocol/mppb"
	"mp/run/checkpoint"
	"mp/test/testutil"
)

func TestAbandonedDownloadKeepsUserFiles(t *testing.T) {
	dir := t.TempDir()
	const abandoned = "checkpoints/update-00000007/"
	if err := os.CopyFS(dir, fstest.MapFS{abandoned + "model.safetensors": {}, abandoned + "notes.txt": {}}); err != nil {
		t.Fatal(err)
	}
	earlier := &mppb.FileList{Files: []*mppb.FileState{{Path: abandoned + checkpoint.ManifestFile}}}
	if err := removeAbandonedCheckpoints(dir, earlier, &mppb.FileList{}); err != nil {
		t.Fatal(err)
	}
	if got, want := testutil.Files(t, dir), []string{abandoned + "notes.txt"}; !slices.Equal(got, want) {
		t.Errorf("got files %q, want %q", got, want)
	}
}
