package coordinator

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/files"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/test/testutil"
)

// upload uploads a file to the leader.
func (c *testCluster) upload(job, path, content string) error {
	c.t.Helper()
	f, err := os.Create(filepath.Join(c.t.TempDir(), "f"))
	if err != nil {
		c.t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteString(content); err != nil {
		c.t.Fatal(err)
	}
	_, err = c.client().Upload(client.WithCredential(c.context(), c.credential), &mppb.FileName{Job: job, Path: path}, f)
	return err
}

// startUploader starts a worker, waits until it trains the submitted job, and uses its credential
// for later uploads.
func (c *testCluster) startUploader() *testWorker {
	c.t.Helper()
	w := c.startWorker("cpu:0")
	testutil.WaitUntil(c.t, "the worker trains", func() bool { return w.inView(1) })
	w.withLock(func(w *testWorker) { c.credential = w.hello.Pass })
	return w
}

// uploadCheckpoint uploads a complete checkpoint and moves a pointer to it.
func (c *testCluster) uploadCheckpoint(job, name, pointer string, step int, weights string) error {
	for _, f := range [][2]string{
		{"checkpoints/" + name + "/model.safetensors", weights},
		{"checkpoints/" + name + "/manifest.json", fmt.Sprintf(`{"meta": {"step": %d}}`, step)},
		{"checkpoints/" + pointer, name + "\n"},
	} {
		if err := c.upload(job, f[0], f[1]); err != nil {
			return err
		}
	}
	return nil
}

// readRunFile returns the content of a file in the node's copy of the run, or "" if it is missing.
func (n *testNode) readRunFile(path string) string {
	text, err := os.ReadFile(filepath.Join(n.cfg.RunsDir, "run", path))
	if err != nil {
		return ""
	}
	return string(text)
}

func TestFilesReplicateToEveryNode(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	first := c.leader()
	job := c.submit(testSpec).Id
	c.startUploader()
	big := strings.Repeat("0123456789abcdef", 200_000) // several chunks
	if err := c.uploadCheckpoint(job, "update-00000100", "latest", 100, big); err != nil {
		t.Fatal(err)
	}
	copies := 0
	for _, n := range c.nodes {
		if n.readRunFile("checkpoints/update-00000100/model.safetensors") == big {
			copies++
		}
	}
	if copies < 2 {
		t.Errorf("Upload returned with %d copies, want a majority", copies)
	}
	for _, n := range c.nodes {
		testutil.WaitUntil(t, n.cfg.ID+" has the checkpoint", func() bool {
			return n.readRunFile("checkpoints/latest") == "update-00000100\n" && n.readRunFile("checkpoints/update-00000100/model.safetensors") == big
		})
	}
	if d := c.show(job); len(d.Checkpoints) != 1 || d.Checkpoints[0].Update != 100 || len(d.Checkpoints[0].Files) != 2 {
		t.Errorf("checkpoints are %v", d.Checkpoints)
	}
	// Repeating the upload succeeds, even at another leader.
	c.stopNode(first, ErrCrash)
	c.leader()
	if err := c.uploadCheckpoint(job, "update-00000100", "latest", 100, big); err != nil {
		t.Fatal(err)
	}
	// A node that was down catches up with new and pruned checkpoints.
	for _, step := range []int{200, 300} {
		if err := c.uploadCheckpoint(job, fmt.Sprintf("update-%08d", step), "latest", step, big); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.uploadCheckpoint(job, "best-00000200", "best", 200, "best"); err != nil {
		t.Fatal(err)
	}
	c.startNode(first)
	for _, n := range c.nodes {
		testutil.WaitUntil(t, n.cfg.ID+" has exactly the retained checkpoints", func() bool {
			return n.readRunFile("checkpoints/latest") == "update-00000300\n" && n.readRunFile("checkpoints/best") == "best-00000200\n" &&
				n.readRunFile("checkpoints/update-00000200/model.safetensors") == big && n.readRunFile("checkpoints/best-00000200/model.safetensors") == "best" &&
				n.readRunFile("checkpoints/update-00000100/model.safetensors") == ""
		})
	}
	// Every node serves downloads.
	for _, n := range c.nodes {
		to := filepath.Join(t.TempDir(), "model")
		if _, err := c.clientAt(n.cfg.Listen).Download(c.context(), &mppb.FileName{Job: job, Path: "checkpoints/update-00000300/model.safetensors"}, to); err != nil {
			t.Errorf("from %s: %v", n.cfg.ID, err)
		} else if got, _ := os.ReadFile(to); string(got) != big {
			t.Errorf("%s sent %d bytes of %d", n.cfg.ID, len(got), len(big))
		}
	}
	// Files in the run directory when the job ends are recorded and replicated.
	leader := c.leader()
	os.WriteFile(filepath.Join(leader.cfg.RunsDir, "run", "metrics.jsonl"), []byte("{}\n"), 0o644)
	if err := c.callLeader(func(ctx context.Context, cluster mppb.ClusterClient) error {
		_, err := cluster.Steer(ctx, &mppb.SteerRequest{Id: job, Verb: mppb.SteerRequest_CANCEL})
		return err
	}); err != nil {
		t.Fatal(err)
	}
	for _, n := range c.nodes {
		testutil.WaitUntil(t, n.cfg.ID+" has the metrics", func() bool { return n.readRunFile("metrics.jsonl") == "{}\n" })
	}
	// A deleted file is fetched again.
	for _, n := range c.nodes {
		if n != leader {
			os.Remove(filepath.Join(n.cfg.RunsDir, "run", "metrics.jsonl"))
			if _, err := c.clientAt(n.cfg.Listen).Download(c.context(), &mppb.FileName{Job: job, Path: "metrics.jsonl"}, filepath.Join(t.TempDir(), "m")); err != nil {
				t.Errorf("from %s: %v", n.cfg.ID, err)
			}
			break
		}
	}
}

// putChunks sends raw chunks to PutFile and returns the response.
func (c *testCluster) putChunks(parts ...*mppb.FilePart) (*mppb.FileState, error) {
	conn, err := client.Connect(client.ClientConfig{FailAfter: testTimeout}, c.leader().cfg.Listen)
	if err != nil {
		c.t.Fatal(err)
	}
	defer conn.Close()
	stream, err := mppb.NewControlClient(conn).PutFile(client.WithCredential(c.context(), c.credential), grpc.MaxCallSendMsgSize(64<<20))
	if err != nil {
		return nil, err
	}
	for _, p := range parts {
		if p.Crc32C == 0 {
			p.Crc32C = client.Checksum(p.Data)
		}
		if stream.Send(p) != nil {
			break
		}
	}
	return stream.CloseAndRecv()
}

func TestInvalidUploadsAreRejected(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, nil)
	n := c.leader()
	job := c.submit(testSpec).Id
	c.startUploader()
	const content = "hello, world"
	file := func(change func(*mppb.FileState)) *mppb.FileState {
		f := &mppb.FileState{Job: job, Path: "a", Size: uint64(len(content)), Sha256: sha256Hex(content)}
		change(f)
		return f
	}
	same := func(*mppb.FileState) {}
	part := func(f *mppb.FileState, offset uint64, data string) *mppb.FilePart {
		return &mppb.FilePart{File: f, Offset: offset, Data: []byte(data)}
	}
	for _, tc := range []struct {
		name  string
		parts []*mppb.FilePart
		code  codes.Code
	}{
		{"no file", []*mppb.FilePart{part(nil, 0, content)}, codes.InvalidArgument},
		{"unknown job", []*mppb.FilePart{part(file(func(f *mppb.FileState) { f.Job = "job-9" }), 0, content)}, codes.NotFound},
		{"outside", []*mppb.FilePart{part(file(func(f *mppb.FileState) { f.Path = "../a" }), 0, content)}, codes.InvalidArgument},
		{"hidden", []*mppb.FilePart{part(file(func(f *mppb.FileState) { f.Path = ".a" }), 0, content)}, codes.InvalidArgument},
		{"no sum", []*mppb.FilePart{part(file(func(f *mppb.FileState) { f.Sha256 = "" }), 0, content)}, codes.InvalidArgument},
		{"huge", []*mppb.FilePart{part(file(func(f *mppb.FileState) { f.Size = 1 << 60 }), 0, content)}, codes.InvalidArgument},
		{"wrong sum", []*mppb.FilePart{part(file(func(f *mppb.FileState) { f.Sha256 = sha256Hex("x") }), 0, content)}, codes.DataLoss},
		{"too long", []*mppb.FilePart{part(file(same), 0, content+"!")}, codes.OutOfRange},
		{"gap", []*mppb.FilePart{part(file(same), 0, "hello"), part(nil, 6, "world")}, codes.OutOfRange},
		{"from the middle", []*mppb.FilePart{part(file(func(f *mppb.FileState) { f.Path = "new" }), 5, ", world")}, codes.OutOfRange},
		{"short", []*mppb.FilePart{part(file(same), 0, "hello")}, codes.OutOfRange},
		{"damaged", []*mppb.FilePart{{File: file(same), Data: []byte(content), Crc32C: 1}}, codes.DataLoss},
		{
			"part too big",
			[]*mppb.FilePart{part(file(func(f *mppb.FileState) { f.Size = 3 << 20 }), 0, strings.Repeat("x", mppb.PartBytes+1))},
			codes.InvalidArgument,
		},
		{
			"message too big",
			[]*mppb.FilePart{part(file(func(f *mppb.FileState) { f.Size = 8 << 20 }), 0, strings.Repeat("x", 5<<20))},
			codes.ResourceExhausted,
		},
		{
			"pointer to nothing",
			[]*mppb.FilePart{part(&mppb.FileState{Job: job, Path: files.LatestPointer, Size: 5, Sha256: sha256Hex("none\n")}, 0, "none\n")},
			codes.FailedPrecondition,
		},
		{
			"pointer outside",
			[]*mppb.FilePart{part(&mppb.FileState{Job: job, Path: files.LatestPointer, Size: 5, Sha256: sha256Hex("../x\n")}, 0, "../x\n")},
			codes.InvalidArgument,
		},
	} {
		if _, err := c.putChunks(tc.parts...); status.Code(err) != tc.code {
			t.Errorf("%s: got %v, want %s", tc.name, err, tc.code)
		}
		if got := n.readRunFile("a"); got != "" {
			t.Errorf("%s: got file content %q, want no file", tc.name, got)
		}
	}
	// A valid upload still succeeds, and resumes after an interruption.
	if _, err := c.putChunks(part(file(same), 0, "hello")); status.Code(err) != codes.OutOfRange {
		t.Fatal(err)
	}
	state, err := c.putChunks(part(file(same), 5, ", world"))
	if err != nil || !state.Whole || n.readRunFile("a") != content {
		t.Errorf("got %v, %v and %q", state, err, n.readRunFile("a"))
	}
	if err := c.uploadCheckpoint(job, "update-00000001", "latest", 1, "one"); err != nil {
		t.Fatal(err)
	}
	err = c.upload(job, "checkpoints/update-00000001/model.safetensors", "other")
	if status.Code(err) != codes.AlreadyExists {
		t.Errorf("overwrite a complete checkpoint: got %v, want ALREADY_EXISTS", err)
	}
	if err := c.callLeader(func(ctx context.Context, cluster mppb.ClusterClient) error {
		stream, err := cluster.GetFile(ctx, &mppb.FileName{Job: job, Path: "nothing"})
		if err == nil {
			_, err = stream.Recv()
		}
		return err
	}); status.Code(err) != codes.NotFound {
		t.Errorf("download a missing file: got %v, want NOT_FOUND", err)
	}
}

func TestUploadFailsCleanlyOnFullDisk(t *testing.T) {
	t.Parallel()
	var full atomic.Bool
	c := newCluster(t, 1, func(cfg *Config) {
		cfg.hooks.sync = func(f *os.File) error {
			if full.Load() {
				return fmt.Errorf("sync: %w", syscall.ENOSPC)
			}
			return f.Sync()
		}
	})
	n := c.leader()
	job := c.submit(testSpec).Id
	c.startUploader()
	full.Store(true)
	err := c.upload(job, "a", "content")
	if status.Code(err) != codes.ResourceExhausted || !strings.Contains(err.Error(), "no space left on device") ||
		!strings.Contains(err.Error(), "free up space in") {
		t.Errorf("got %v", err)
	}
	if left := testutil.Files(t, n.cfg.RunsDir); !slices.Equal(left, []string{"run/run.json"}) {
		t.Errorf("got files %q, want only run.json", left)
	}
	full.Store(false)
	if err := c.upload(job, "a", "content"); err != nil {
		t.Error(err)
	}
}

func sha256Hex(content string) string {
	h := sha256.Sum256([]byte(content))
	return hex.EncodeToString(h[:])
}

func TestAbandonedUploadIsRemovedEverywhere(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	job := c.submit(testSpec).Id
	c.startUploader()
	if err := c.upload(job, "checkpoints/update-00000001/model.safetensors", "weights"); err != nil {
		t.Fatal(err)
	}
	c.awaitReplication()
	const staged = "run/checkpoints/.arriving-update-00000001"
	count := func() (n int) {
		for _, node := range c.nodes {
			if os.Chtimes(filepath.Join(node.cfg.RunsDir, staged), time.Time{}, time.Now().Add(-time.Minute)) == nil {
				n++
			}
		}
		return n
	}
	testutil.WaitUntil(t, "every node has the upload", func() bool { return count() == 3 })
	c.cancelJob(job)
	testutil.WaitUntil(t, "no node has it", func() bool { return count() == 0 })
}
