package jobs

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/app/admin/fetch"
	"mp/internal/fspath"
	"mp/protocol/mppb"
	"mp/test/cmdtest"
	"mp/test/testutil"
)

// pruningCluster replaces its job's checkpoint when a client requests the first manifest.
type pruningCluster struct {
	mppb.UnimplementedClusterServer
	before, after *cmdtest.FakeCluster
	pruned        atomic.Bool
}

func (c *pruningCluster) current() *cmdtest.FakeCluster {
	if c.pruned.Load() {
		return c.after
	}
	return c.before
}

func (c *pruningCluster) Show(ctx context.Context, n *mppb.JobName) (*mppb.JobDetail, error) {
	return c.current().Show(ctx, n)
}

func (c *pruningCluster) ListFiles(ctx context.Context, n *mppb.JobName) (*mppb.FileList, error) {
	return c.current().ListFiles(ctx, n)
}

func (c *pruningCluster) GetFile(n *mppb.FileName, s grpc.ServerStreamingServer[mppb.FilePart]) error {
	if filepath.Base(n.Path) == "manifest.json" {
		c.pruned.Store(true)
	}
	if c.current().Files[n.Path] == nil {
		return status.Errorf(codes.NotFound, "%s has no file %s", n.Job, n.Path)
	}
	return c.current().GetFile(n, s)
}

func TestFetchHandlesPrunedCheckpoint(t *testing.T) {
	withCheckpoint := func(name string) *cmdtest.FakeCluster {
		return &cmdtest.FakeCluster{Detail: &mppb.JobDetail{Job: newRunningJob(t)}, Files: map[string][]byte{
			"checkpoints/" + name + "/model.safetensors": []byte(name), "checkpoints/" + name + "/manifest.json": []byte("{}"), "checkpoints/latest": []byte(name),
		}}
	}
	listener, server := testutil.Listen(t), grpc.NewServer()
	mppb.RegisterClusterServer(server, &pruningCluster{before: withCheckpoint("update-1"), after: withCheckpoint("update-2")})
	go server.Serve(listener)
	defer server.Stop()

	out := t.TempDir()
	cmdtest.RunJSON(t, new(fetch.Result), "jobs", "fetch", "1", "--out", out, "--coordinator", listener.Addr().String())
	got, want := testutil.Files(t, filepath.Join(out, "checkpoints")), []string{"latest", "update-2/manifest.json", "update-2/model.safetensors"}
	if !slices.Equal(got, want) {
		t.Errorf("fetched %q, want %q", got, want)
	}
}

func TestFetchResumesInterruptedDownload(t *testing.T) {
	content := bytes.Repeat([]byte("0123456789abcdef"), 1000)
	c := &cmdtest.FakeCluster{Files: map[string][]byte{"checkpoints/update-1/model.safetensors": content, "job.yaml": []byte("epochs: 1\n"), "empty": nil}}
	c.Detail = &mppb.JobDetail{Job: newRunningJob(t)}
	c.StreamFailures.Store(3)
	address, out := c.Serve(t), filepath.Join(t.TempDir(), "run")
	if err := os.MkdirAll(out, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(out, "job.yaml.part"), []byte("epo"), 0o644); err != nil { // left by an interrupted fetch
		t.Fatal(err)
	}
	for range 2 { // the second fetch finds all files up to date
		code, stdout, stderr := cmdtest.Run("jobs", "fetch", "1", "--out", out, "--coordinator", address, "--json")
		if code != 0 || !strings.Contains(stdout, `"files":3,"bytes":16010`) {
			t.Fatalf("exit code %d, %q, %q", code, stdout, stderr)
		}
	}
	for path, want := range c.Files {
		if got, err := os.ReadFile(filepath.Join(out, path)); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s: %d bytes, %v; want %d", path, len(got), err, len(want))
		}
	}
	if left, _ := filepath.Glob(filepath.Join(out, "*.part")); len(left) > 0 {
		t.Errorf("left %q behind", left)
	}
	c.Files = map[string][]byte{
		"told/b/metrics.jsonl": []byte("{\"time\":\"2026-01-02T03:04:06Z\"}\n"),
		"told/a/metrics.jsonl": []byte("{\"time\":\"2026-01-02T03:04:05Z\"}\n{\"time\":\"2026-01-02T03:04:07Z\"}\n"),
	}
	if code, _, stderr := cmdtest.Run("jobs", "fetch", "1", "--out", out, "--coordinator", address); code != 0 {
		t.Errorf("event logs of two coordinators: exit code %d, %q", code, stderr)
	}
	got, err := os.ReadFile(filepath.Join(out, "metrics.jsonl"))
	if want := "{\"time\":\"2026-01-02T03:04:05Z\"}\n{\"time\":\"2026-01-02T03:04:06Z\"}\n{\"time\":\"2026-01-02T03:04:07Z\"}\n"; string(got) != want || fspath.Exists(filepath.Join(out, "told")) {
		t.Errorf("merged event logs are %q, %v; want %q", got, err, want)
	}
	c.Files = map[string][]byte{"../outside": []byte("x")}
	if code, _, stderr := cmdtest.Run("jobs", "fetch", "1", "--out", out, "--coordinator", address); code == 0 || !strings.Contains(stderr, "outside") {
		t.Errorf("path outside the run directory: exit code %d, %q", code, stderr)
	}
}
