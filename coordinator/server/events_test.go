package server_test

import (
	"context"
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"mp/coordinator/server"
	"mp/coordinator/server/servertest"
	"mp/internal/rundir"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/run/job"
	"mp/run/metrics"
	"mp/test/testutil"
)

// Cluster events and worker metrics are written to the run's logs exactly once, even across a
// restart.
func TestServerRecordsEventsAndMetrics(t *testing.T) {
	t.Parallel()
	t.Run("with a token", func(t *testing.T) {
		c := servertest.Config(t.TempDir())
		c.Coordinator.Token = "secret"
		checkEventsAndMetricsRecorded(t, c)
	})
	t.Run("in TLS", func(t *testing.T) {
		c := servertest.Config(t.TempDir())
		a, err := trust.NewAuthority("the secret of this server", time.Now)
		if err != nil {
			t.Fatal(err)
		}
		if c.Coordinator.Trust, err = a.Identity(trust.Principal{Role: trust.Coordinator, Name: "coordinator"}); err != nil {
			t.Fatal(err)
		}
		checkEventsAndMetricsRecorded(t, c)
	})
}

func checkEventsAndMetricsRecorded(t *testing.T, c server.Config) {
	t.Helper()
	s, err := job.Default(job.Spec{})
	if err != nil {
		t.Fatal(err)
	}
	s.Data = "d"
	text, err := json.Marshal(s)
	if err != nil {
		t.Fatal(err)
	}
	var received []string
	c.OnEvent = func(e *mppb.Event) { received = append(received, e.Text) }
	for round := range 2 {
		err := server.Run(t.Context(), c, func(ctx context.Context, srv *server.Server) error {
			leader, err := srv.Client(c.Coordinator.Token)
			if err != nil {
				return err
			}
			defer leader.Close()
			ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
			defer cancel()
			err = client.CallLeader(ctx, leader, func(ctx context.Context, c mppb.ClusterClient) error {
				if round > 0 {
					_, err := c.Steer(ctx, &mppb.SteerRequest{Id: "job-1", Verb: mppb.SteerRequest_CANCEL})
					return err
				}
				_, err := c.Submit(ctx, &mppb.SubmitRequest{Spec: text, Directory: "here"})
				return err
			})
			if err != nil {
				return err
			}
			sink, err := srv.NATS.Sink(srv.NATSURL, "job-1", "3", c.Log)
			if err != nil {
				return err
			}
			sink.Emit(metrics.Event{Time: time.Now(), Kind: metrics.KindStep, Step: &metrics.Step{Update: 10 * (round + 1)}})
			return sink.(interface{ Close() error }).Close()
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	run := filepath.Join(c.Coordinator.RunsDir, "here")
	steps := testutil.Events(t, filepath.Join(run, rundir.MetricsFile))
	if len(steps) != 2 || steps[0].Step.Update != 10 || steps[1].Step.Update != 20 {
		t.Errorf("metrics: got %+v, want the steps 10 and 20", steps)
	}
	var messages []string
	for _, e := range testutil.Events(t, filepath.Join(run, rundir.EventsFile)) {
		messages = append(messages, e.Message.Text)
	}
	all := strings.Join(messages, "\n")
	if strings.Count(all, "job-1 submitted") != 1 || strings.Count(all, "cancelled") != 1 {
		t.Errorf("events: got\n%s\nwant one submission and one cancellation", all)
	}
	if !strings.Contains(strings.Join(received, "\n"), "is the leader") {
		t.Errorf("the callback got %q, want a leader election", received)
	}
}
