package coordinator

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/protocol/mppb"
)

// submitTo submits a job whose run has its own directory.
func (c *testCluster) submitTo(directory string) *mppb.Job {
	c.t.Helper()
	j, err := c.ordered(&mppb.SubmitRequest{Spec: []byte(testSpec), Directory: directory})
	if err != nil {
		c.t.Fatal(err)
	}
	return j
}

func (c *testCluster) ordered(r *mppb.SubmitRequest) (job *mppb.Job, err error) {
	err = c.ask(func(ctx context.Context, cluster mppb.ClusterClient) (err error) {
		job, err = cluster.Submit(ctx, r)
		return err
	})
	return job, err
}

const specWithInit = `{"shards": 4, "batch-size": 4, "epochs": 1000, "init": "inputs/w.pth"}`

// A client brings what its job names, in two goes and across a change of leader; then the job begins. Nothing else is taken from it.
func TestAJobBeginsWhenItsFilesAreThere(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	const content = "hello, world"
	request := func(key string) *mppb.SubmitRequest {
		return &mppb.SubmitRequest{Spec: []byte(specWithInit), Directory: "run", Key: key,
			Files: []*mppb.FileState{{Path: "inputs/w.pth", Size: uint64(len(content)), Sha256: sumOf(content)}}}
	}
	job, err := c.ordered(request("one"))
	if err != nil || len(job.Files) != 1 || job.Files[0].Whole || !strings.Contains(job.Reason, "waiting for the upload of inputs/w.pth (12 bytes)") {
		t.Fatalf("submitted %v, %v", job, err)
	}
	w := c.worker("cpu:0")
	part := func(path string, offset uint64, data, all string) error {
		_, err := c.put(&mppb.FilePart{File: &mppb.FileState{Job: job.Id, Path: path, Size: uint64(len(all)), Sha256: sumOf(all)}, Offset: offset, Data: []byte(data)})
		return err
	}
	if err := part("inputs/w.pth", 0, "other words!", "other words!"); status.Code(err) != codes.PermissionDenied {
		t.Errorf("other bytes than were announced: %v, want a refusal", err)
	}
	if err := part("checkpoints/latest", 0, "x\n", "x\n"); status.Code(err) != codes.PermissionDenied {
		t.Errorf("a client moves a pointer: %v, want a refusal", err)
	}
	if err := part("inputs/w.pth", 0, "hello", content); status.Code(err) != codes.OutOfRange {
		t.Fatalf("half of the file: %v", err)
	}
	again := request("")
	again.Directory, again.Continue = "", true
	if same, err := c.ordered(again); err != nil || same.Id != job.Id {
		t.Errorf("submitted again it is %v, %v; want %s", same, err, job.Id)
	}
	before := c.leader()
	c.end(before, ErrCrash)
	c.leader()
	if d := c.show(job.Id); d.Job.State != mppb.Job_QUEUED {
		t.Fatalf("the job is %s without its file", d.Job.State)
	}
	if err := c.upload(job.Id, "inputs/w.pth", content); err != nil { // a new leader begins anew, or goes on
		t.Fatal(err)
	}
	c.until("the job begins", func() bool { return w.in(1) })
	if d := c.show(job.Id); !d.Job.Files[0].Whole {
		t.Errorf("the job's files are %v", d.Job.Files)
	}
	if next, err := c.ordered(again); err != nil || next.Id == job.Id {
		t.Errorf("once the files are there, the same again is %v, %v; want another job", next, err)
	}
	c.start(before)
	for _, n := range c.nodes {
		c.until(n.cfg.ID+" has the file", func() bool { return n.lies("inputs/w.pth") == content })
	}
}

// Workers read what came with a job. A job that names a file of theirs is refused, and so is what cannot come with one.
func TestAJobNamesOnlyItsOwnFiles(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, func(cfg *Config) { cfg.LocalPaths = []string{"", "/this/run"} })
	sum := sumOf("x")
	for _, k := range []struct {
		name, spec string
		files      []*mppb.FileState
		refused    bool
	}{
		{"a file of the workers", `"init": "/etc/shadow"`, nil, true},
		{"a run of theirs", `"resume": "../runs/other"`, nil, true},
		{"a file that does not come", `"init": "inputs/a"`, []*mppb.FileState{{Path: "inputs/b", Size: 1, Sha256: sum}}, true},
		{"outside inputs", `"init": "checkpoints/latest"`, []*mppb.FileState{{Path: "checkpoints/latest", Size: 1, Sha256: sum}}, true},
		{"outside the run", `"init": "inputs/../../a"`, []*mppb.FileState{{Path: "inputs/../../a", Size: 1, Sha256: sum}}, true},
		{"no sum", `"init": "inputs/a"`, []*mppb.FileState{{Path: "inputs/a", Size: 1}}, true},
		{"huge", `"init": "inputs/a"`, []*mppb.FileState{{Path: "inputs/a", Size: 1 << 60, Sha256: sum}}, true},
		{"its own", `"init": "inputs/a"`, []*mppb.FileState{{Path: "inputs/a", Size: 1, Sha256: sum}}, false},
		{"mp train's", `"resume": "/this/run"`, nil, false},
		{"none", `"init": ""`, nil, false},
	} {
		_, err := c.ordered(&mppb.SubmitRequest{Spec: []byte(`{"shards": 4, "batch-size": 4, "epochs": 1, ` + k.spec + `}`), Files: k.files})
		if refused := status.Code(err) == codes.InvalidArgument; refused != k.refused || !refused && err != nil {
			t.Errorf("%s: %v, want a refusal: %v", k.name, err, k.refused)
		}
	}
}
