package jobs

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"mp/cmd/cli"
	"mp/coordinator/server"
	"mp/coordinator/server/servertest"
	"mp/internal/exitcode"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/job"
	"mp/run/metrics"
	"mp/test/cmdtest"
	"mp/test/testutil"
)

// syncBuffer is a buffer that is safe for concurrent use.
type syncBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (s *syncBuffer) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.Write(p)
}

func (s *syncBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.String()
}

// waitFor waits until the buffer contains text.
func (s *syncBuffer) waitFor(t *testing.T, text string) {
	t.Helper()
	defer func() {
		if t.Failed() {
			t.Logf("output:\n%s", s)
		}
	}()
	testutil.WaitWithin(t, 5*time.Minute, fmt.Sprintf("%q is printed", text), func() bool { return strings.Contains(s.String(), text) })
}

// runningWatch is an `mp watch` that runs in the background.
type runningWatch struct {
	out, errs syncBuffer
	done      chan error
	cancel    context.CancelFunc
}

func startWatch(t *testing.T, id, coordinator string, configure func(*cli.Env, *watchOptions)) *runningWatch {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	w := &runningWatch{done: make(chan error, 1), cancel: cancel}
	e := cli.NewEnv(&w.out, &w.errs, func(string) (string, bool) { return "", false })
	o := watchOptions{cluster: cli.ClusterFlags{Target: client.Target{Coordinator: coordinator, Wait: 5 * time.Minute}}, history: 5}
	if configure != nil {
		configure(e, &o)
	}
	go func() { w.done <- watchJob(ctx, e, o, id) }()
	t.Cleanup(func() {
		cancel()
		<-w.done
	})
	return w
}

// wait waits for the watch to exit and returns its error.
func (w *runningWatch) wait(t *testing.T) error {
	t.Helper()
	select {
	case err := <-w.done:
		w.done <- err
		return err
	case <-time.After(5 * time.Minute):
		t.Fatalf("watch is still running:\n%s", &w.out)
		return nil
	}
}

func TestWatchShowsHistoryAndLiveEvents(t *testing.T) {
	t.Parallel()
	c := &cmdtest.FakeCluster{Detail: &mppb.JobDetail{Job: newRunningJob(t)}}
	c.Detail.Job.Started, c.Detail.Job.Ended = 1, 1+int64(90*time.Second)
	c.Detail.Job.Outcome = &mppb.Outcome{BestTop1: 41.02, BestTop5: 71.8, BestEpoch: 25, Epochs: 26, Checkpoint: "best-00007800"}
	var old []*mppb.Event
	for i := range 9 {
		old = append(old, &mppb.Event{Job: "job-1", Topic: "checkpoint", Text: fmt.Sprintf("old event %d", i)})
	}
	c.Publish(mppb.Job_RUNNING, old...)
	c.Publish(mppb.Job_RUNNING, &mppb.Event{Topic: "leader", Text: "coordinator a leads"}, &mppb.Event{Job: "job-2", Topic: "job", Text: "of another job"},
		&mppb.Event{Job: "job-1", Topic: "leave", Text: "repeated by the view"})
	c.StreamFailures.Store(2) // the stream breaks after each of the next two events
	w := startWatch(t, "job-1", c.Serve(t), nil)
	w.out.waitFor(t, "coordinator a leads")
	c.Publish(mppb.Job_RUNNING, &mppb.Event{Job: "job-1", Topic: "view", View: 7, Text: "worker 3 vanished", Warning: true},
		&mppb.Event{Job: "job-1", Topic: "view", View: 7, RecoverSeconds: 0.6}, &mppb.Event{Job: "job-1", Topic: "join", Text: "worker 4 joined"})
	w.out.waitFor(t, "worker 4 joined")
	c.Publish(mppb.Job_DONE)
	if err := w.wait(t); err != nil {
		t.Fatal(err)
	}
	text := w.out.String()
	for _, want := range []string{"old event 8", "worker 3 vanished", "next step after 0.60s", "best top-1   41.02% in epoch 25", "1m30s", "Next: mp jobs fetch job-1 --coordinator 127."} {
		if strings.Count(text, want) != 1 {
			t.Errorf("%q appears %d times, want once:\n%s", want, strings.Count(text, want), text)
		}
	}
	cmdtest.WantAll(t, w.errs.String(), "the metrics of epochs 1 to 26") // this cluster has no NATS server
	for _, unwanted := range []string{"old event 3", "another job", "repeated by", "images/s in training"} {
		if strings.Contains(text, unwanted) {
			t.Errorf("%q is shown:\n%s", unwanted, text)
		}
	}
	if !slices.Equal(c.FollowedFrom, []uint64{13, 14, 15}) {
		t.Errorf("requested events from sequence numbers %v, want [13 14 15]", c.FollowedFrom)
	}
}

func TestWatchExitCodes(t *testing.T) {
	t.Parallel()
	c := &cmdtest.FakeCluster{Detail: &mppb.JobDetail{Job: newRunningJob(t)}}
	address := c.Serve(t)
	code, _, stderr := cmdtest.Run("watch", "9", "--coordinator", address)
	if code != exitcode.BadInput || !strings.Contains(stderr, "there is no job") {
		t.Errorf("unknown job: exit code %d, %q", code, stderr)
	}
	if code, _, stderr := cmdtest.Run("watch", "--coordinator", address); code != exitcode.BadInput || !strings.Contains(stderr, "no running or queued job") {
		t.Errorf("no job at all: exit code %d, %q", code, stderr)
	}
	if code, _, stderr := cmdtest.Run("watch", "1", "--history", "-1", "--coordinator", address); code != exitcode.BadInput || !strings.Contains(stderr, "--history") {
		t.Errorf("negative --history: exit code %d, %q", code, stderr)
	}
	c.Detail.Job.Reason = "the loss is NaN"
	c.Publish(mppb.Job_FAILED, &mppb.Event{Job: "job-1", Topic: "job", Text: "job-1 failed"})
	if code, stdout, stderr := cmdtest.Run("watch", "1", "--coordinator", address); code != exitcode.Failed || !strings.HasSuffix(stderr, "job-1 is failed: the loss is NaN\n") || !strings.Contains(stdout, "job-1 failed") {
		t.Errorf("a job that failed: exit code %d, %q, %q", code, stderr, stdout)
	}
}

// Without an ID, watch follows the running job. Interrupting the watch does not affect the job.
func TestWatchDefaultsToRunningJob(t *testing.T) {
	t.Parallel()
	queued, running := &mppb.Job{Id: "job-0", State: mppb.Job_QUEUED}, newRunningJob(t)
	c := &cmdtest.FakeCluster{JobList: []*mppb.Job{queued, running}, Detail: &mppb.JobDetail{Job: running}}
	c.Publish(mppb.Job_RUNNING, &mppb.Event{Job: "job-1", Topic: "job", Text: "job-1 starts"})
	w := startWatch(t, "", c.Serve(t), nil)
	w.out.waitFor(t, "job-1 starts")
	w.cancel()
	if err := w.wait(t); err != nil || !strings.Contains(w.out.String(), "job-1 is still active; watch it again with: mp watch job-1 --coordinator 127.") {
		t.Errorf("watch returned %v:\n%s", err, &w.out)
	}
	if c.ControlRequest != nil {
		t.Errorf("unexpected job action %v", c.ControlRequest)
	}
}

// Steps arrive through NATS and log messages from the coordinator, also across a restart. With
// --json, each is one line.
func TestWatchSurvivesCoordinatorRestart(t *testing.T) {
	t.Parallel()
	c := servertest.Config(t.TempDir())
	s, err := job.Default(job.Spec{})
	if err != nil {
		t.Fatal(err)
	}
	s.Data = "d"
	text, err := json.Marshal(s)
	if err != nil {
		t.Fatal(err)
	}
	c.Coordinator.Listen, c.NATSListen = testutil.FreeAddress(t), testutil.FreeAddress(t) // reused after the restart
	var w *runningWatch
	for attempt := range 2 {
		err := server.Run(t.Context(), c, func(ctx context.Context, h *server.Server) error {
			leader, err := h.Client("")
			if err != nil {
				return err
			}
			defer leader.Close()
			ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
			defer cancel()
			if attempt == 0 {
				err := client.CallLeader(ctx, leader, func(ctx context.Context, c mppb.ClusterClient) error {
					_, err := c.Submit(ctx, &mppb.SubmitRequest{Spec: text, Directory: "here"})
					return err
				})
				if err != nil {
					return err
				}
			}
			sink, err := server.NATSAccess{}.Sink(h.NATSURL, "job-1", "3", c.Log)
			if err != nil {
				return err
			}
			defer sink.(io.Closer).Close()
			emit := func(update int) {
				sink.Emit(metrics.Event{Time: time.Now(), Kind: metrics.KindStep, Step: &metrics.Step{Epoch: 1, Epochs: 1, Step: update, Steps: 99, Update: update}})
			}
			emit(10*attempt + 1)
			if w == nil {
				w = startWatch(t, "job-1", h.Coordinator.Address(), func(e *cli.Env, _ *watchOptions) { e.JSON = true })
			}
			w.out.waitFor(t, fmt.Sprintf(`"update":%d,`, 10*attempt+1))
			emit(10*attempt + 2)
			w.out.waitFor(t, fmt.Sprintf(`"update":%d,`, 10*attempt+2))
			if attempt == 0 {
				return nil
			}
			err = client.CallLeader(ctx, leader, func(ctx context.Context, c mppb.ClusterClient) error {
				_, err := c.Steer(ctx, &mppb.SteerRequest{Id: "job-1", Verb: mppb.SteerRequest_CANCEL})
				return err
			})
			if err != nil {
				return err
			}
			if err := w.wait(t); err == nil || !strings.Contains(err.Error(), "job-1 is cancelled") {
				t.Errorf("watch returned %v, want a cancellation error", err)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	steps, messages := 0, 0
	for line := range strings.Lines(w.out.String()) {
		var e metrics.Event
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		switch {
		case e.Step != nil:
			steps++
		case e.Message != nil && strings.Contains(e.Message.Text, "job-1"):
			messages++
		}
	}
	if steps != 4 || messages < 2 {
		t.Errorf("got %d steps, want 4, and %d log messages of the job, want at least its start and end:\n%s", steps, messages, &w.out)
	}
}
