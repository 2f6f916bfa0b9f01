package coordinator

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/protocol/mppb"
	"mp/test/testutil"
)

// submitTo submits a job with the given run directory.
func (c *testCluster) submitTo(directory string) *mppb.Job {
	c.t.Helper()
	j, err := c.submitRequest(&mppb.SubmitRequest{Spec: []byte(testSpec), Directory: directory})
	if err != nil {
		c.t.Fatal(err)
	}
	return j
}

func (c *testCluster) submitRequest(r *mppb.SubmitRequest) (job *mppb.Job, err error) {
	err = c.callLeader(func(ctx context.Context, cluster mppb.ClusterClient) (err error) {
		job, err = cluster.Submit(ctx, r)
		return err
	})
	return job, err
}

const specWithInit = `{"shards": 4, "batch-size": 4, "epochs": 1000, "init": "inputs/w.pth"}`

// A job starts once its inputs are uploaded, even if the upload is interrupted and the leader
// changes. The client may upload nothing else.
func TestJobStartsAfterInputsAreUploaded(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	const content = "hello, world"
	request := func(key string) *mppb.SubmitRequest {
		return &mppb.SubmitRequest{Spec: []byte(specWithInit), Directory: "run", Key: key,
			Files: []*mppb.FileState{{Path: "inputs/w.pth", Size: uint64(len(content)), Sha256: sha256Hex(content)}}}
	}
	job, err := c.submitRequest(request("one"))
	inputPending := err == nil && len(job.Files) == 1 && !job.Files[0].Whole
	if !inputPending ||
		!strings.Contains(job.Reason, "waiting for the upload of inputs/w.pth (12 bytes)") {
		t.Fatalf("submitted %v, %v", job, err)
	}
	w := c.startWorker("cpu:0")
	part := func(path string, offset uint64, data, all string) error {
		_, err := c.putChunks(&mppb.FilePart{
			File: &mppb.FileState{Job: job.Id, Path: path, Size: uint64(len(all)), Sha256: sha256Hex(all)}, Offset: offset,
			Data: []byte(data),
		})
		return err
	}
	if err := part("inputs/w.pth", 0, "other words!", "other words!"); status.Code(err) != codes.PermissionDenied {
		t.Errorf("content other than declared: %v, want a refusal", err)
	}
	if err := part("checkpoints/latest", 0, "x\n", "x\n"); status.Code(err) != codes.PermissionDenied {
		t.Errorf("a client moves a pointer: %v, want a refusal", err)
	}
	if err := part("inputs/w.pth", 0, "hello", content); status.Code(err) != codes.OutOfRange {
		t.Fatalf("half of the file: %v", err)
	}
	again := request("")
	again.Directory, again.Continue = "", true
	if same, err := c.submitRequest(again); err != nil || same.Id != job.Id {
		t.Errorf("resubmit: got %v, %v; want %s", same, err, job.Id)
	}
	before := c.leader()
	c.stopNode(before, ErrCrash)
	c.leader()
	if d := c.show(job.Id); d.Job.State != mppb.Job_QUEUED {
		t.Fatalf("the job is %s without its file", d.Job.State)
	}
	if err := c.upload(job.Id, "inputs/w.pth", content); err != nil { // the upload restarts or resumes at the new leader
		t.Fatal(err)
	}
	testutil.WaitUntil(t, "the job starts", func() bool { return w.inView(1) })
	if d := c.show(job.Id); !d.Job.Files[0].Whole {
		t.Errorf("the job's files are %v", d.Job.Files)
	}
	if next, err := c.submitRequest(again); err != nil || next.Id == job.Id {
		t.Errorf("resubmit after the upload: got %v, %v; want another job", next, err)
	}
	c.startNode(before)
	for _, n := range c.nodes {
		testutil.WaitUntil(t, n.cfg.ID+" has the file", func() bool { return n.readRunFile("inputs/w.pth") == content })
	}
}

// A job may refer only to its uploaded inputs, not to files on the workers, and the inputs must be
// valid.
func TestSubmitRejectsUndeclaredInputs(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, func(cfg *Config) { cfg.LocalPaths = []string{"", "/this/run"} })
	sum := sha256Hex("x")
	for _, tc := range []struct {
		name, spec string
		files      []*mppb.FileState
		refused    bool
	}{
		{"a file of the workers", `"init": "/etc/shadow"`, nil, true},
		{"a run on the workers", `"resume": "../runs/other"`, nil, true},
		{"an undeclared file", `"init": "inputs/a"`, []*mppb.FileState{{Path: "inputs/b", Size: 1, Sha256: sum}}, true},
		{"outside inputs", `"init": "checkpoints/latest"`, []*mppb.FileState{{Path: "checkpoints/latest", Size: 1, Sha256: sum}}, true},
		{"outside the run", `"init": "inputs/../../a"`, []*mppb.FileState{{Path: "inputs/../../a", Size: 1, Sha256: sum}}, true},
		{"no sum", `"init": "inputs/a"`, []*mppb.FileState{{Path: "inputs/a", Size: 1}}, true},
		{"huge", `"init": "inputs/a"`, []*mppb.FileState{{Path: "inputs/a", Size: 1 << 60, Sha256: sum}}, true},
		{"a declared input", `"init": "inputs/a"`, []*mppb.FileState{{Path: "inputs/a", Size: 1, Sha256: sum}}, false},
		{"mp train's", `"resume": "/this/run"`, nil, false},
		{"none", `"init": ""`, nil, false},
	} {
		_, err := c.submitRequest(&mppb.SubmitRequest{
			Spec: []byte(`{"shards": 4, "batch-size": 4, "epochs": 1, ` + tc.spec + `}`), Files: tc.files,
		})
		if refused := status.Code(err) == codes.InvalidArgument; refused != tc.refused || !refused && err != nil {
			t.Errorf("%s: %v, want a refusal: %v", tc.name, err, tc.refused)
		}
	}
}
