package cmdtest

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/test/testutil"
)

// FakeCluster is a fake coordinator. It serves the data in its fields and records requests.
type FakeCluster struct {
	mppb.UnimplementedClusterServer
	JobList        []*mppb.Job
	Detail         *mppb.JobDetail
	Files          map[string][]byte // the files of job-1, by path
	StreamFailures atomic.Int32      // how many more times GetFile and Events fail in mid-stream

	Submitted      *mppb.SubmitRequest
	Keys           []string // the idempotency keys of all submissions
	FailNextSubmit bool     // if set, the next Submit records the job and then fails as if the leader had died
	ControlRequest *mppb.SteerRequest

	mu           sync.Mutex
	Log          []*mppb.Event // the events that Events streams
	NATSURL      string
	FollowedFrom []uint64 // the From field of each Events request with Follow set
}

// Events streams the log from r.From and, with r.Follow, later events. While StreamFailures is positive, a
// followed stream fails after one event.
func (c *FakeCluster) Events(r *mppb.EventsRequest, s grpc.ServerStreamingServer[mppb.Event]) error {
	if r.Follow {
		c.mu.Lock()
		c.FollowedFrom = append(c.FollowedFrom, r.From)
		c.mu.Unlock()
	}
	for next := int(max(r.From, 1)); ; {
		c.mu.Lock()
		events := c.Log
		c.mu.Unlock()
		for ; next <= len(events); next++ {
			if err := s.Send(events[next-1]); err != nil {
				return err
			}
			if r.Follow && c.StreamFailures.Add(-1) >= 0 {
				return status.Error(codes.Unavailable, "going away")
			}
		}
		if !r.Follow {
			return nil
		}
		select {
		case <-s.Context().Done():
			return s.Context().Err()
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// Publish appends events to the log and sets the job's state.
func (c *FakeCluster) Publish(state mppb.Job_State, events ...*mppb.Event) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range events {
		e.Sequence, e.Time = uint64(len(c.Log)+1), time.Date(2026, 1, 2, 3, 4, len(c.Log), 0, time.Local).UnixNano()
		c.Log = append(c.Log, e)
	}
	j := proto.CloneOf(c.Detail.Job)
	j.State = state
	c.Detail = &mppb.JobDetail{Job: j}
}

func (c *FakeCluster) Status(context.Context, *mppb.StatusRequest) (*mppb.ClusterStatus, error) {
	return &mppb.ClusterStatus{Leader: "a", NatsUrl: c.NATSURL}, nil
}

// Submit records the request and its idempotency key, and returns a queued job, always named job-7.
// If FailNextSubmit is set, it clears that and returns a "not leader" error instead of the job.
func (c *FakeCluster) Submit(_ context.Context, r *mppb.SubmitRequest) (*mppb.Job, error) {
	c.Submitted = r
	if c.Keys = append(c.Keys, r.Key); c.FailNextSubmit {
		c.FailNextSubmit = false
		return nil, client.NotLeader(&mppb.Leader{})
	}
	return &mppb.Job{Id: "job-7", State: mppb.Job_QUEUED, Spec: r.Spec, Directory: "20260102-030405-x"}, nil
}

func (c *FakeCluster) Jobs(context.Context, *mppb.JobsRequest) (*mppb.JobsReply, error) {
	return &mppb.JobsReply{Jobs: c.JobList}, nil
}

// Show returns Detail for job-1, and NotFound for any other job.
func (c *FakeCluster) Show(_ context.Context, n *mppb.JobName) (*mppb.JobDetail, error) {
	if n.Id != "job-1" {
		return nil, status.Errorf(codes.NotFound, "there is no job %q; `mp jobs` lists them", n.Id)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.Detail, nil
}

// Steer records a request to pause, resume or otherwise control a job, and returns a paused job.
func (c *FakeCluster) Steer(_ context.Context, r *mppb.SteerRequest) (*mppb.Job, error) {
	c.ControlRequest = r
	return &mppb.Job{Id: r.Id, State: mppb.Job_PAUSED, Reason: "asked for"}, nil
}

func (c *FakeCluster) ListFiles(context.Context, *mppb.JobName) (*mppb.FileList, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := &mppb.FileList{Job: c.Detail}
	for path := range c.Files {
		l.Files = append(l.Files, c.fileState(path))
	}
	return l, nil
}

// fileState returns the size and SHA-256 of one of Files, and marks it as completely received.
func (c *FakeCluster) fileState(path string) *mppb.FileState {
	sum := sha256.Sum256(c.Files[path])
	return &mppb.FileState{Job: "job-1", Path: path, Size: uint64(len(c.Files[path])), Sha256: hex.EncodeToString(sum[:]), Whole: true}
}

// GetFile streams a file in chunks of 1000 bytes. While StreamFailures is positive, it fails after
// any chunk that does not start the file.
func (c *FakeCluster) GetFile(n *mppb.FileName, s grpc.ServerStreamingServer[mppb.FilePart]) error {
	content, first := c.Files[n.Path], true
	for offset := int(n.Offset); first || offset < len(content); offset += 1000 {
		chunk := content[offset:min(offset+1000, len(content))]
		out := &mppb.FilePart{Offset: uint64(offset), Data: chunk, Crc32C: client.Checksum(chunk)}
		if first {
			out.File, first = c.fileState(n.Path), false
		}
		if err := s.Send(out); err != nil {
			return err
		}
		if offset > 0 && c.StreamFailures.Add(-1) >= 0 {
			return status.Error(codes.Unavailable, "going away")
		}
	}
	return nil
}

// Serve starts the fake and returns its address.
func (c *FakeCluster) Serve(t *testing.T) string {
	t.Helper()
	l := testutil.Listen(t)
	s := grpc.NewServer()
	mppb.RegisterClusterServer(s, c)
	done := make(chan struct{})
	go func() { defer close(done); _ = s.Serve(l) }()
	t.Cleanup(func() { s.Stop(); <-done })
	return l.Addr().String()
}
