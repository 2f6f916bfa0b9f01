package cmd

import (
	"os"
	"path/filepath"
	"testing"

	"mp/checkpoint"
)

// Released workers named a checkpoint update-N-2 when they repeated a failed upload.
func TestVerifyAcceptsACheckpointWithASuffix(t *testing.T) {
	t.Parallel()
	args, _ := runOn(t, 16)
	run := trainIn(t, append(args, "--workers", "1", "--pictures=false")...).Directory
	older := filepath.Join(run, checkpoint.CheckpointsFolder, "update-00000002")
	if err := os.Rename(older, older+"-2"); err != nil {
		t.Fatal(err)
	}
	checkVerifies(t, run)
}
