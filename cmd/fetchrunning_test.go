package cmd

import (
	"context"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/protocol/mppb"
	"mp/test/testutil"
)

// pruningCluster replaces its job's checkpoint when a client asks for the first manifest.
type pruningCluster struct {
	mppb.UnimplementedClusterServer
	before, after *fakeCluster
	pruned        atomic.Bool
}

func (c *pruningCluster) now() *fakeCluster {
	if c.pruned.Load() {
		return c.after
	}
	return c.before
}

func (c *pruningCluster) Show(ctx context.Context, n *mppb.JobName) (*mppb.JobDetail, error) {
	return c.now().Show(ctx, n)
}

func (c *pruningCluster) ListFiles(ctx context.Context, n *mppb.JobName) (*mppb.FileList, error) {
	return c.now().ListFiles(ctx, n)
}

func (c *pruningCluster) GetFile(n *mppb.FileName, s grpc.ServerStreamingServer[mppb.FilePart]) error {
	if filepath.Base(n.Path) == "manifest.json" {
		c.pruned.Store(true)
	}
	if c.now().files[n.Path] == nil {
		return status.Errorf(codes.NotFound, "%s has no file %s", n.Job, n.Path)
	}
	return c.now().GetFile(n, s)
}

func TestFetchFollowsAJobThatPrunesItsCheckpoint(t *testing.T) {
	withCheckpoint := func(name string) *fakeCluster {
		return &fakeCluster{detail: &mppb.JobDetail{Job: someJob(t)}, files: map[string][]byte{
			"checkpoints/" + name + "/model.safetensors": []byte(name), "checkpoints/" + name + "/manifest.json": []byte("{}"), "checkpoints/latest": []byte(name),
		}}
	}
	listener, server := testutil.Listen(t), grpc.NewServer()
	mppb.RegisterClusterServer(server, &pruningCluster{before: withCheckpoint("update-1"), after: withCheckpoint("update-2")})
	go server.Serve(listener)
	defer server.Stop()

	out := t.TempDir()
	resultOf(t, new(fetched), "jobs", "fetch", "1", "--out", out, "--coordinator", listener.Addr().String())
	got, want := testutil.Files(t, filepath.Join(out, "checkpoints")), []string{"latest", "update-2/manifest.json", "update-2/model.safetensors"}
	if !slices.Equal(got, want) {
		t.Errorf("fetched %q, want %q", got, want)
	}
}
