package server_test

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"mp/coordinator/server"
	"mp/coordinator/server/servertest"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/job"
	"mp/run/web"
	"mp/test/testutil"
)

// The page lists and controls the cluster's jobs, and streams the last events before shutdown.
func TestServerServesWebPage(t *testing.T) {
	c := servertest.Config(t.TempDir())
	c.Coordinator.Token = "secret"
	var err error
	if c.Web, err = (server.WebConfig{Address: "127.0.0.1:0", Token: "secret"}).Prepare(nil, nil); err != nil {
		t.Fatal(err)
	}
	s, err := job.Default(job.Spec{})
	if err != nil {
		t.Fatal(err)
	}
	s.Data = "d"
	text, err := json.Marshal(s)
	if err != nil {
		t.Fatal(err)
	}
	request := func(ctx context.Context, method, address string) (*http.Response, error) {
		r, err := http.NewRequestWithContext(ctx, method, address, nil)
		if err != nil {
			return nil, err
		}
		r.Header.Set("Authorization", "Bearer secret")
		return http.DefaultClient.Do(r)
	}
	var stream *http.Response
	err = server.Run(t.Context(), c, func(ctx context.Context, srv *server.Server) error {
		leader, err := srv.Client("secret")
		if err != nil {
			return err
		}
		defer leader.Close()
		ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
		defer cancel()
		err = client.CallLeader(ctx, leader, func(ctx context.Context, c mppb.ClusterClient) error {
			_, err := c.Submit(ctx, &mppb.SubmitRequest{Spec: text, Directory: "here"})
			return err
		})
		if err != nil {
			return err
		}
		var snapshot web.Snapshot
		testutil.WaitUntil(t, "the page lists the job", func() bool {
			r, err := request(ctx, http.MethodGet, srv.PageURL+"api/runs/here")
			if err != nil {
				return false
			}
			defer r.Body.Close()
			return json.NewDecoder(r.Body).Decode(&snapshot) == nil && snapshot.Job == "job-1"
		})
		if snapshot.State.State != "queued" || snapshot.Cluster != "knows" {
			t.Errorf("got %+v", snapshot.State)
		}
		if stream, err = request(t.Context(), http.MethodGet, srv.PageURL+"api/runs/here/stream"); err != nil {
			return err
		}
		r, err := request(ctx, http.MethodPost, srv.PageURL+"api/jobs/job-1/cancel")
		if err != nil {
			return err
		}
		defer r.Body.Close()
		var j web.Job
		if err := json.NewDecoder(r.Body).Decode(&j); err != nil || j.State != "cancelled" || j.Directory != "here" {
			t.Errorf("cancel: got %d %+v, %v", r.StatusCode, j, err)
		}
		if r, err = request(ctx, http.MethodPost, srv.PageURL+"api/jobs/job-1/pause"); err != nil {
			return err
		}
		defer r.Body.Close()
		body, _ := io.ReadAll(r.Body)
		hasOnlyReason := strings.Contains(string(body), "it is cancelled") && !strings.Contains(string(body), "rejected by the cluster")
		if r.StatusCode != http.StatusConflict || !hasOnlyReason {
			t.Errorf("pause a cancelled job: got %d %s", r.StatusCode, body)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Body.Close()
	var received []string
	for lines := bufio.NewScanner(stream.Body); lines.Scan(); {
		received = append(received, lines.Text())
	}
	all := strings.Join(received, "\n")
	eachEventOnce := strings.Count(all, "job-1 submitted") == 1 && strings.Count(all, "is cancelled: cancel requested") == 1
	if !eachEventOnce || !strings.HasSuffix(strings.TrimSpace(all), "event: end\ndata: {}") {
		t.Errorf("got stream\n%s\nwant each event once, then the end marker", all)
	}
	if !strings.Contains(all, `"state":"cancelled"`) {
		t.Errorf("the last state is missing in\n%s", all)
	}
}
