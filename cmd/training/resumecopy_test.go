package training

import (
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"mp/internal/exitcode"
	"mp/internal/rundir"
	"mp/run/checkpoint"
	"mp/run/checkpoint/storetest"
	"mp/test/cmdtest"
)

func TestRejectedResumeFromS3CanBeCorrected(t *testing.T) {
	backend := s3mem.New()
	if err := backend.CreateBucket("bucket"); err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(storetest.DecodeChunked(t, gofakes3.New(backend).Server()))
	defer server.Close()
	t.Setenv("AWS_ENDPOINT_URL", server.URL)
	t.Setenv("AWS_ACCESS_KEY_ID", "key")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")

	images := tinyDataset(t, 1)
	local := []string{"train", "--workers", "1", "--http", "none", "--json"}
	lostRuns := t.TempDir()
	mustRun(t, append(local, tinyOptions(images, "--epochs", "1", "--runs", lostRuns, "--checkpoints", "s3://bucket/copies")...)...)
	moved := images + "-moved"
	if err := os.Rename(images, moved); err != nil {
		t.Fatal(err)
	}

	location := "s3://bucket/copies/" + filepath.Base(cmdtest.OnlyMatch(t, filepath.Join(lostRuns, "2*")))
	resume := append(local, "--resume", location, "--epochs", "2", "--runs", t.TempDir())
	if code, _, stderr := cmdtest.Run(resume...); code != exitcode.BadInput {
		t.Fatalf("without the dataset: got exit code %d, want %d: %s", code, exitcode.BadInput, stderr)
	}
	mustRun(t, append(resume, moved)...)

	// The directory is now ahead of the copy, so either could be meant.
	_, _, stderr := cmdtest.Run(append(resume, moved)...)
	cmdtest.WantAll(t, stderr, "already exists")
}

func TestFetchedCopyShowsResultsInTensorBoard(t *testing.T) {
	t.Parallel()
	images := tinyDataset(t, 1)
	runs := t.TempDir()
	copies := t.TempDir()
	local := []string{"train", "--workers", "1", "--http", "none", "--runs", runs}
	mustRun(t, append(local, tinyOptions(images, "--epochs", "1")...)...)
	run := cmdtest.OnlyMatch(t, filepath.Join(runs, "2*"))
	mustRun(t, "evaluate", run, images, "--threads", "1")

	store := checkpoint.NewCopies(checkpoint.NewFolder(copies))
	if _, err := store.Sync(t.Context(), run, 1); err != nil {
		t.Fatal(err)
	}
	if err := store.SyncRest(t.Context(), run); err != nil {
		t.Fatal(err)
	}

	fetched := filepath.Join(t.TempDir(), "fetched")
	mustRun(t, "checkpoint", "fetch", filepath.Join(copies, filepath.Base(run)), fetched)
	cmdtest.OnlyMatch(t, filepath.Join(fetched, rundir.ResultEventsFolder, "*", "events.*"))
}
