package server_test

import (
	"context"
	"testing"
	"time"

	"mp/coordinator/server"
	"mp/coordinator/server/servertest"
	"mp/protocol/mppb"
	"mp/run/metrics"
)

// A coordinator exports Prometheus metrics for its cluster and for the runs that it records.
func TestServerExportsPrometheusMetrics(t *testing.T) {
	c := servertest.Config(t.TempDir())
	err := server.Run(t.Context(), c, func(ctx context.Context, srv *server.Server) error {
		sink, err := srv.NATS.Sink(srv.NATSURL, "job-1", "3", c.Log)
		if err != nil {
			return err
		}
		srv.Runs.LookupJob = func(string) (*mppb.Job, error) { return &mppb.Job{Directory: "here", Spec: []byte("{}")}, nil }
		sink.Emit(metrics.Event{Time: time.Now(), Kind: metrics.KindStep, Step: &metrics.Step{Update: 12}})
		if err := sink.(interface{ Close() error }).Close(); err != nil {
			return err
		}
		srv.Sync()
		families, err := srv.Metrics.Gather()
		if err != nil {
			return err
		}
		found := map[string]float64{}
		for _, f := range families {
			found[f.GetName()] = f.GetMetric()[0].GetGauge().GetValue()
		}
		if found["mp_update"] != 12 {
			t.Errorf("run metrics: got %v, want update 12", found)
		}
		if _, ok := found["mp_coordinator_leads"]; !ok {
			t.Errorf("cluster metrics are missing: %v", found)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}
