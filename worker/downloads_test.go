package worker

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/protocol/mppb"
	"mp/test/testjob"
)

func TestDamagedDownloadSetsWorkerAside(t *testing.T) {
	store := remoteStore{downloads: newDownloads(t.TempDir())}
	for _, stored := range []string{"weights", "weighs!", "weights"} { // each download deletes the one before
		dir, err := store.newDownloadDir("j", "inputs")
		if err != nil {
			t.Fatal(err)
		}
		local := filepath.Join(dir, "network")
		if err := os.WriteFile(local, []byte(stored), 0o644); err != nil {
			t.Fatal(err)
		}
		store.downloads.pending[local] = &mppb.FileState{Job: "j", Path: stored, Sha256: fmt.Sprintf("%x", sha256.Sum256([]byte("weights")))}
	}
	c := newTestCluster(t, testjob.Cheap(t), testjob.Images(t))
	h := c.add(nil)
	h.engine.downloads = store.downloads
	view := &mppb.View{Job: "j", Spec: c.spec}

	err := h.engine.reportViewResult(t.Context(), assignment{view: view}, h.engine.switchJob(t.Context(), view))
	if err != nil || h.status.Failure != "" || h.engine.replica != nil {
		t.Errorf("got the error %v, the job failure %q and the replica %p; want none", err, h.status.Failure, h.engine.replica)
	}
	if got, want := h.status.DiskFault, "weighs! of j was damaged"; !strings.Contains(got, want) {
		t.Errorf("got the disk fault %q, want %q", got, want)
	}
	if err := h.engine.switchJob(t.Context(), view); err != nil {
		t.Errorf("the next attempt: %v", err)
	}
}
