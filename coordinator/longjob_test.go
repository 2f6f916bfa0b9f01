package coordinator

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"google.golang.org/grpc/codes"

	"mp/coordinator/files"
	"mp/internal/rundir"
	"mp/protocol/mppb"
)

func TestListingHasEveryFileOfALongJob(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, longHeartbeatTimeout)
	job := c.storeCheckpoints()
	missing := map[string]bool{rundir.JobFile: true, "tb/events.out.tfevents.1.coordinator-1": true}
	for i := range files.MaxFilesPerJob + 100 {
		missing[fmt.Sprintf("pictures/%08d-image-clean.png", i)] = true
	}
	for p := range missing {
		to := filepath.Join(c.leader().cfg.RunsDir, "run", p)
		if err := errors.Join(os.MkdirAll(filepath.Dir(to), 0o755), os.WriteFile(to, []byte(p), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	c.controlJob(job, mppb.SteerRequest_CANCEL, codes.OK)
	err := c.callLeader(func(ctx context.Context, to mppb.ClusterClient) error {
		list, err := to.ListFiles(ctx, &mppb.JobName{Id: job})
		for _, f := range list.GetFiles() {
			delete(missing, f.Path)
		}
		return err
	})
	if err != nil || len(missing) > 0 {
		t.Errorf("%d files are not listed: %v", len(missing), err)
	}
	if err := c.download(job, "pictures/00002099-image-clean.png"); err != nil {
		t.Error(err)
	}
}
