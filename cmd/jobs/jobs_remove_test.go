package jobs

import (
	"bytes"
	"context"
	"image/png"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/data/datatest"
	"mp/internal/exitcode"
	"mp/internal/rundir"
	"mp/protocol/mppb"
	"mp/test/cmdtest"
	"mp/test/testutil"
)

// A worker without local data trains on the coordinator's dataset. Afterwards the job is removed.
func TestRemoveJobWithServedDataset(t *testing.T) {
	t.Parallel()
	args, _ := cmdtest.ShortTrainArgs(t)
	images, runs := args[1], t.TempDir()
	_, address := cmdtest.StartCoordinator(t, "--runs", runs, "--serve-data", images, "--fail-after", "5s")
	checkOutput := func(wantCode int, want string, args ...string) {
		t.Helper()
		if code, stdout, stderr := cmdtest.Run(append(args, "--coordinator", address)...); code != wantCode || !strings.Contains(stdout+stderr, want) {
			t.Fatalf("%v: code %d, want %d and %q in:\n%s%s", args, code, wantCode, want, stdout, stderr)
		}
	}
	const done, rejected = exitcode.Done, exitcode.BadInput
	checkOutput(done, "job-1", "submit", images, "--cpu", "--model", "simplenet", "--image-size", "32", "--batch-size", "8", "--shards", "1", "--threads", "1",
		"--precision", "fp32", "--channels-last", "--epochs", "1", "--pictures=false")
	checkOutput(rejected, "cancel it first", "jobs", "remove", "1", "--yes")
	cmdtest.StartProcess(t, "worker", "--cpu", "--cache", t.TempDir(), "--coordinator", address)
	testutil.WaitUntil(t, "the job is done", func() bool {
		_, stdout, _ := cmdtest.Run("jobs", "--json", "--coordinator", address)
		return strings.Contains(stdout, `"done"`)
	})
	checkOutput(rejected, "specify the job IDs", "jobs", "remove", "--yes")
	checkOutput(rejected, `job "job-2" not found`, "jobs", "remove", "1", "2", "--yes")
	checkOutput(done, "no removable job ended", "jobs", "remove", "--older-than", "1h", "--yes")
	checkOutput(done, "would be removed", "jobs", "remove", "1")
	if found, _ := filepath.Glob(filepath.Join(runs, "*", "checkpoints", "latest")); len(found) != 1 {
		t.Fatalf("before --yes the runs have %v", found)
	}
	checkOutput(done, "job-1", "jobs", "remove", "--older-than", "1ns", "--yes")
	checkOutput(rejected, `unknown job "job-1"`, "jobs", "show", "1")
	testutil.WaitUntil(t, "the run is gone", func() bool {
		found, _ := filepath.Glob(filepath.Join(runs, "[^.]*"))
		return len(found) == 0
	})
}

func TestFetchAndRemoveKeepUserFiles(t *testing.T) {
	t.Parallel()
	runs, out := t.TempDir(), t.TempDir()
	_, address := cmdtest.StartCoordinator(t, "--runs", runs, "--fail-after", "5s")
	mustRun := func(args ...string) (stderr string) {
		t.Helper()
		code, _, stderr := cmdtest.Run(append(args, "--coordinator", address)...)
		if code != exitcode.Done {
			t.Fatalf("%v: code %d: %s", args, code, stderr)
		}
		return stderr
	}
	mustRun("submit", "--cpu", "--model", "simplenet")
	mustRun("jobs", "cancel", "1")
	dir := cmdtest.OnlyMatch(t, filepath.Join(runs, "[^.]*"))
	testutil.WaitUntil(t, "the end is logged", func() bool {
		log, _ := os.ReadFile(filepath.Join(dir, rundir.EventsFile))
		return bytes.Contains(log, []byte("cancelled"))
	})
	datatest.WriteFile(t, out, "told/story.txt", []byte("mine"))
	mustRun("jobs", "fetch", "1", "--out", out)
	datatest.WantDirEntries(t, filepath.Join(out, "told"), "story.txt")

	dataset := t.TempDir()
	cmdtest.NoiseFolder(t, filepath.Join(dataset, "train"), 0, 8, png.DefaultCompression)
	datatest.WriteFile(t, dataset, "train.pack.made", nil)
	for _, folder := range []string{dataset, filepath.Join(dataset, "train")} {
		if code, _, stderr := cmdtest.Run("jobs", "fetch", "1", "--out", folder, "--coordinator", address); code != exitcode.BadInput {
			t.Errorf("fetching into %s exited with %d, want %d: %s", folder, code, exitcode.BadInput, stderr)
		}
	}
	datatest.WantDirEntries(t, dataset, "train", "train.pack.made")
	project := t.TempDir()
	cmdtest.NoiseFolder(t, project, 0, 8, png.DefaultCompression)
	cmdtest.WantAll(t, mustRun("jobs", "fetch", "1", "--out", project), "has folders of images")

	datatest.WriteFile(t, dir, "report/notes.txt", []byte("mine"))
	for _, flag := range []string{"--yes=false", "--yes"} {
		cmdtest.WantAll(t, mustRun("jobs", "remove", "1", flag), "keeping your files", "report/notes.txt")
	}
	testutil.WaitUntil(t, "only the user's folder is left", func() bool {
		entries, _ := os.ReadDir(dir)
		return len(entries) <= 1
	})
	datatest.WantFile(t, dir, "report/notes.txt", "mine")
}

// uncheckedCluster has one finished job, and answers every check of its copy with an error.
type uncheckedCluster struct {
	mppb.UnimplementedClusterServer
	code    codes.Code
	removed atomic.Bool
}

func (*uncheckedCluster) Jobs(context.Context, *mppb.JobsRequest) (*mppb.JobsReply, error) {
	return &mppb.JobsReply{Jobs: []*mppb.Job{{Id: "job-1", State: mppb.Job_DONE, Directory: "run", Ended: 1}}}, nil
}

func (*uncheckedCluster) ListFiles(context.Context, *mppb.JobName) (*mppb.FileList, error) {
	return &mppb.FileList{}, nil
}

func (c *uncheckedCluster) Steer(_ context.Context, r *mppb.SteerRequest) (*mppb.Job, error) {
	if r.Verb == mppb.SteerRequest_CHECK_COPY {
		return nil, status.Error(c.code, "no check")
	}
	c.removed.Store(true)
	return &mppb.Job{}, nil
}

func TestRemoveStopsIfTheCopyCheckFails(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		code        codes.Code
		flag        string
		wantDone    bool
		wantRemoved bool
	}{
		"failure":            {code: codes.Internal, flag: "--yes"},
		"preview for viewer": {code: codes.PermissionDenied, flag: "--yes=false", wantDone: true},
	} {
		t.Run(name, func(t *testing.T) {
			cluster := &uncheckedCluster{code: c.code}
			listener, server := testutil.Listen(t), grpc.NewServer()
			mppb.RegisterClusterServer(server, cluster)
			go server.Serve(listener)
			defer server.Stop()

			code, _, stderr := cmdtest.Run("jobs", "remove", "--older-than", "1h", c.flag, "--coordinator", listener.Addr().String())
			if (code == exitcode.Done) != c.wantDone {
				t.Errorf("exit code %d, want success: %v\n%s", code, c.wantDone, stderr)
			}
			if got := cluster.removed.Load(); got != c.wantRemoved {
				t.Errorf("removed: %v, want %v", got, c.wantRemoved)
			}
		})
	}
}
