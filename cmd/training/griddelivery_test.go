package training

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"mp/internal/exitcode"
	"mp/run/checkpoint"
	"mp/run/stored"
	"mp/test/cmdtest"
)

func TestLocalGridCopiesItsResults(t *testing.T) {
	t.Parallel()
	f := newGridFixture(t)
	const text = "batch-size: 12\ngrid: {seed: [1]}"
	first := t.TempDir()
	runs, _ := f.run(t, exitcode.Done, text+formatAttacks("fgsm"), "--checkpoints", first)
	dir := runs[0].Directory
	wantCopy := func(t *testing.T, copies string, results int) {
		t.Helper()
		copied := filepath.Join(copies, filepath.Base(dir))
		if got := len(stored.ReadResults(stored.Source{Dir: copied}).Store.Records); got != results {
			t.Errorf("the copy has %d results, want %d", got, results)
		}
		last, err := checkpoint.ReadHeader(os.DirFS(copied), checkpoint.WeightsLast)
		mustSucceed(t, err)
		if last.IsSlimmed {
			t.Error("the copy has no optimizer state")
		}
	}
	wantCopy(t, first, 1)

	t.Run("repeated after a failure", func(t *testing.T) {
		second := filepath.Join(t.TempDir(), "copies")
		mustSucceed(t, os.WriteFile(second, nil, 0o644))
		_, log := f.run(t, exitcode.Failed, text+formatAttacks("fgsm"), "--checkpoints", second)
		cmdtest.WantAll(t, log, "not copied to --checkpoints")

		mustSucceed(t, os.Remove(second))
		_, log = f.run(t, exitcode.Done, text+formatAttacks("fgsm"), "--checkpoints", second)
		wantActions(t, log, nil)
		wantCopy(t, second, 1)
	})

	t.Run("slimmed", func(t *testing.T) {
		mustSucceed(t, checkpoint.Slim(dir))
		f.run(t, exitcode.Done, text+formatAttacks("fgsm, rfgsm"), "--checkpoints", first)
		wantCopy(t, first, 2)
	})
}

func TestRepeatedLocalGridSendsWhatMLflowLacks(t *testing.T) {
	t.Parallel()
	var isUp, hasMetrics atomic.Bool
	mlflow := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !isUp.Load() {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		if body, _ := io.ReadAll(r.Body); strings.Contains(string(body), `"metrics"`) {
			hasMetrics.Store(true)
		}
		io.WriteString(w, `{"experiment":{"experiment_id":"1"},"run":{"info":{"run_id":"r"}}}`)
	}))
	defer mlflow.Close()
	f := newGridFixture(t)
	const text = "batch-size: 12\ngrid: {seed: [1, 2]}"
	f.run(t, exitcode.Done, text, "--mlflow", mlflow.URL)

	_, log := f.run(t, exitcode.Done, text, "--mlflow", mlflow.URL)
	if got := strings.Count(log, "MLflow lacks"); got != 1 {
		t.Errorf("got %d warnings, want 1:\n%s", got, log)
	}

	isUp.Store(true)
	_, log = f.run(t, exitcode.Done, text, "--mlflow", mlflow.URL)
	wantActions(t, log, nil)
	if !hasMetrics.Load() {
		t.Error("MLflow got no metrics")
	}
}
