package service

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"testing"

	"mp/protocol/health"
	"mp/run/metrics"
	"mp/test/testutil"
	"mp/worker"
)

func TestMonitorServesHealthAndMetrics(t *testing.T) {
	address := testutil.FreeAddress(t)
	url := "http://" + address
	err := health.Serve(t.Context(), health.Config{Address: address}, slog.New(slog.DiscardHandler), func(_ context.Context, m *health.Monitor) error {
		if code, text := testutil.Get(t, url+"/metrics"); code != http.StatusServiceUnavailable || !strings.Contains(text, "starting") {
			t.Errorf("/metrics during startup: got %d, %q; want 503", code, text)
		}
		var healthErr error
		exporter := newMetricsExporter("v1")
		exporter.node = &worker.Worker{}
		m.SetHandlers(func(context.Context) error { return healthErr }, exporter.registry.Handler())
		if code, text := testutil.Get(t, url+"/metrics"); code != http.StatusOK || !strings.Contains(text, "mp_worker_joined 0\n") {
			t.Errorf("/metrics: got %d, %q; want 200 with mp_worker_joined", code, text)
		}
		if code, _ := testutil.Get(t, url+"/healthz"); code != http.StatusOK {
			t.Errorf("healthy worker: got %d, want 200", code)
		}
		healthErr = errors.New("the loop is stalled")
		if code, text := testutil.Get(t, url+"/healthz"); code != http.StatusServiceUnavailable || !strings.Contains(text, "stalled") {
			t.Errorf("unhealthy worker: got %d, %q; want 503", code, text)
		}
		sink, err := exporter.wrapSinks(func(string, string, uint64) (metrics.Sink, error) { return metrics.Tee(nil), nil })("", "job-3", 1)
		if err != nil {
			return err
		}
		sink.Emit(metrics.Event{Kind: metrics.KindStep, Step: &metrics.Step{Update: 5}})
		if _, text := testutil.Get(t, url+"/metrics"); !strings.Contains(text, `mp_update{run="job-3"} 5`) {
			t.Error("the worker's events do not update /metrics")
		}
		failing := func(string, string, uint64) (metrics.Sink, error) { return nil, healthErr }
		if _, err := exporter.wrapSinks(failing)("", "job-4", 1); !errors.Is(err, healthErr) {
			t.Errorf("failing sink factory: got %v, want %v", err, healthErr)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}
