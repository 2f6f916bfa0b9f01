package coordinator

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"mp/coordinator/membership"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/test/testutil"
)

// syncBuffer is a log buffer that can be read while it is written.
type syncBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *syncBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *syncBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// uploadCheckpointAs uploads a checkpoint with the given credential.
func (c *testCluster) uploadCheckpointAs(credential, job, name string, update int) error {
	before := c.credential
	defer func() { c.credential = before }()
	c.credential = credential
	return c.uploadCheckpoint(job, name, "latest", update, name)
}

func (c *testCluster) cancelJob(id string) {
	c.t.Helper()
	if err := c.callLeader(func(ctx context.Context, cluster mppb.ClusterClient) error {
		_, err := cluster.Steer(ctx, &mppb.SteerRequest{Id: id, Verb: mppb.SteerRequest_CANCEL})
		return err
	}); err != nil {
		c.t.Fatal(err)
	}
}

// Only workers that trained a job may upload its files, even after it has ended.
func TestOnlyJobWorkersMayUpload(t *testing.T) {
	t.Parallel()
	log := &syncBuffer{}
	c := newCluster(t, 1, func(cfg *Config) { cfg.Logger = slog.New(slog.NewTextHandler(log, nil)) })
	first := c.submit(testSpec).Id
	one := c.startUploader()
	if err := c.uploadCheckpointAs(c.credential, first, "update-00000001", 1); err != nil {
		t.Fatal(err)
	}
	c.cancelJob(first)
	if err := c.uploadCheckpointAs(c.credential, first, "update-00000002", 2); err != nil {
		t.Errorf("the last checkpoint of a job that has ended: %v", err)
	}
	one.cancel()
	testutil.WaitUntil(t, "the first worker is gone", func() bool {
		gone := false
		c.leader().fsm.read(func(s *membership.State) { gone = len(s.Workers) == 0 })
		return gone
	})
	firstCredential := c.credential
	second := c.submitTo("run2").Id
	c.startUploader()
	_, number, _ := strings.Cut(c.credential, ".")
	firstNumber, _, _ := strings.Cut(firstCredential, ".")
	for _, tc := range []struct{ name, credential, job, text string }{
		{"no credential", "", second, "no valid worker credential"},
		{"a forged credential", firstNumber + "." + number, first, "no valid worker credential"},
		{"another job's worker", c.credential, first, "has not worked on it"},
		{"an earlier job's worker", firstCredential, second, "has not worked on it"},
	} {
		if err := c.uploadCheckpointAs(tc.credential, tc.job, "update-00000003", 3); status.Code(err) != codes.PermissionDenied ||
			!strings.Contains(err.Error(), tc.text) {
			t.Errorf("%s uploads a file of %s: %v, want a refusal with %q", tc.name, tc.job, err, tc.text)
		}
	}
	own, _ := metadata.FromOutgoingContext(c.leader().WithCredential(t.Context()))
	if err := c.uploadCheckpointAs(own.Get(client.CredentialKey)[0], second, "update-00000003", 3); err != nil {
		t.Errorf("upload with a coordinator's credential: %v", err)
	}
	if got := c.leader().readRunFile("checkpoints/latest"); got != "update-00000002\n" {
		t.Errorf("latest of the first job is %q", got)
	}
	if n := strings.Count(log.String(), "rejected a file"); n != 4 {
		t.Errorf("got %d logged rejections, want 4:\n%s", n, log)
	}
}

// A removed worker may still upload its checkpoint, until others have recorded a newer one.
func TestRemovedWorkerMayUploadLastCheckpoint(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, nil)
	job := c.submit(testSpec).Id
	a, b := c.startTwoWorkers()
	var credentials [2]string
	a.withLock(func(w *testWorker) { credentials[0] = w.hello.Pass })
	b.withLock(func(w *testWorker) { credentials[1] = w.hello.Pass })
	a.cancel()
	testutil.WaitUntil(t, "one worker is left", func() bool { return b.inView(1) })
	if err := c.uploadCheckpointAs(credentials[0], job, "update-00000001", 1); err != nil {
		t.Errorf("the last checkpoint of the worker that left: %v", err)
	}
	if err := c.uploadCheckpointAs(credentials[1], job, "update-00900000", 900_000); err != nil {
		t.Fatal(err)
	}
	if err := c.uploadCheckpointAs(credentials[0], job, "update-00000002", 2); status.Code(err) != codes.PermissionDenied {
		t.Errorf("upload after a newer checkpoint: got %v, want a refusal", err)
	}
}

// A worker cannot take over another's ID without its credential.
func TestReusingWorkerIDRequiresCredential(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, longHeartbeatTimeout)
	c.submit(testSpec)
	a := c.startUploader()
	id, _ := a.current()
	impostor := c.startWorker("cpu:0", func(h *mppb.Hello) { h.Previous, h.Pass = id, "" })
	testutil.WaitUntil(t, "the impostor gets a response", func() bool {
		impostor.mu.Lock()
		defer impostor.mu.Unlock()
		return impostor.refusal != nil || len(impostor.ids) > 0
	})
	if got, _ := impostor.current(); got != 0 {
		t.Errorf("the impostor was admitted as worker %d", got)
	}
	if !a.inView(1) {
		t.Error("the original worker was removed from the view")
	}
}
