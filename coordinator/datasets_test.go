package coordinator

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/files"
	"mp/protocol/mppb"
	"mp/test/testutil"
)

func packFile(content string) *mppb.FileState {
	return &mppb.FileState{Path: files.DatasetPath(sha256Hex(content)), Size: uint64(len(content)), Sha256: sha256Hex(content)}
}

func (c *testCluster) submitPack(content string) (*mppb.Job, error) {
	return c.submitRequest(&mppb.SubmitRequest{Spec: []byte(testSpec), Files: []*mppb.FileState{packFile(content)}})
}

func (n *testNode) hasPack(content string) bool {
	text, _ := os.ReadFile(filepath.Join(files.DatasetsDir(n.cfg.RunsDir), sha256Hex(content)+".pack"))
	return string(text) == content
}

// unreadable fails an upload that reads any data.
type unreadable struct{}

func (unreadable) ReadAt(b []byte, _ int64) (int, error) {
	if len(b) > 0 {
		return 0, os.ErrClosed
	}
	return 0, nil
}

func TestJobsSharePacksWithinTheLimit(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, func(cfg *Config) { cfg.DatasetBytes = 25 })
	const a, b, third = "aaaaaaaaaa", "bbbbbbbbbb", "cccccccccc"
	submit := func(content string) string {
		t.Helper()
		j, err := c.submitPack(content)
		if err != nil {
			t.Fatal(err)
		}
		return j.Id
	}
	waitForPack := func(content string) {
		t.Helper()
		for _, n := range c.nodes {
			testutil.WaitUntil(t, n.cfg.ID+" has "+content, func() bool { return n.hasPack(content) })
		}
	}
	first, file := submit(a), packFile(a)
	file.Job = first
	if _, err := c.putChunks(&mppb.FilePart{File: file, Data: []byte(a[:4])}); status.Code(err) != codes.OutOfRange {
		t.Fatalf("partial upload: %v", err)
	}
	if _, err := c.client().UploadWithChecksum(c.context(), file, strings.NewReader("????"+a[4:])); err != nil {
		t.Fatalf("resume the upload: %v", err)
	}
	waitForPack(a)

	if _, err := c.client().Download(c.context(), &mppb.FileName{Job: first, Path: file.Path}, filepath.Join(t.TempDir(), "f")); status.Code(err) != codes.PermissionDenied {
		t.Errorf("a client downloads the pack: %v", err)
	}

	second := submit(a)
	file.Job = second
	if _, err := c.client().UploadWithChecksum(c.context(), file, unreadable{}); err != nil || !c.show(second).Job.Files[0].Whole {
		t.Fatalf("a second job with the same pack must send no data: %v", err)
	}
	other := submit(b)
	if _, err := c.submitPack(third); status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "--cache-size") {
		t.Fatalf("a pack that fits only in the space of a declared one: %v", err)
	}
	if err := c.upload(other, packFile(b).Path, b); err != nil {
		t.Fatal(err)
	}
	waitForPack(b)
	c.cancelJob(first)
	if _, err := c.submitPack(third); status.Code(err) != codes.FailedPrecondition {
		t.Fatalf("a pack that fits only in the space of the second job's: %v", err)
	}
	c.cancelJob(second)
	if err := c.upload(submit(third), packFile(third).Path, third); err != nil {
		t.Fatal(err)
	}
	waitForPack(third)
	for _, n := range c.nodes {
		if n.hasPack(a) || !n.hasPack(b) {
			t.Errorf("%s has the unused pack: %v; the used one: %v", n.cfg.ID, n.hasPack(a), n.hasPack(b))
		}
	}

	misnamed := packFile("other")
	misnamed.Path = packFile(b).Path
	if _, err := c.submitRequest(&mppb.SubmitRequest{Spec: []byte(testSpec), Files: []*mppb.FileState{misnamed}}); status.Code(err) != codes.InvalidArgument {
		t.Errorf("a pack with the name of another: %v", err)
	}
}
