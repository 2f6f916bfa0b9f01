package web

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/internal/rundir"
)

func TestTablesForSpreadsheets(t *testing.T) {
	runs := t.TempDir()
	_, h := serve(t, Config{Runs: runs})
	dir := writeTestRun(t, runs, "a")
	if got := snapshotOf(t, h, "a").Tables; !slices.Equal(got, []string{"epochs.csv"}) {
		t.Errorf("the run offers %q", got)
	}
	code, text := get(t, h.URL+"/api/runs/a/tables/epochs.csv")
	if rows := strings.Split(strings.TrimSpace(text), "\n"); code != http.StatusOK || len(rows) != 3 ||
		!strings.HasPrefix(rows[0], "epoch,train_loss,") || !strings.HasPrefix(rows[2], "2,") {
		t.Errorf("epochs.csv: got %d, %q", code, text)
	}
	if code, _ := get(t, h.URL+"/api/runs/a/tables/confusion.csv"); code != http.StatusNotFound {
		t.Errorf("missing table: got %d", code)
	}
	if err := os.Mkdir(filepath.Join(dir, rundir.ReportFolder), 0o755); err != nil {
		t.Fatal(err)
	}
	write(t, filepath.Join(dir, rundir.ReportFolder, "confusion.csv"), "class,cat\ncat,1\n")
	if got := snapshotOf(t, h, "a").Tables; !slices.Equal(got, []string{"epochs.csv", "confusion.csv"}) {
		t.Errorf("after a report the run offers %q", got)
	}
	if code, text := get(t, h.URL+"/api/runs/a/tables/confusion.csv"); code != http.StatusOK || text != "class,cat\ncat,1\n" {
		t.Errorf("confusion.csv: got %d, %q", code, text)
	}
	for _, other := range []string{"job.yaml", "..%2Fjob.yaml", "metrics.jsonl"} {
		if code, _ := get(t, h.URL+"/api/runs/a/tables/"+other); code != http.StatusNotFound {
			t.Errorf("%s: got %d", other, code)
		}
	}
}
