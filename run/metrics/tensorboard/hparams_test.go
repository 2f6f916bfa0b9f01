package tensorboard

import (
	"encoding/json"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"mp/run/metrics"
)

// eventsWithJob returns the events of a short run with the given job options.
func eventsWithJob(job string) []metrics.Event {
	s := &eventStream{}
	s.add(metrics.Event{Kind: metrics.KindStart, Start: &metrics.Start{Job: json.RawMessage(job)}})
	s.addStep(10, 2.5)
	s.add(metrics.Event{Kind: metrics.KindValidation, Validation: &metrics.Validation{Epoch: 1, Update: 10, Top1: 25, Top5: 75, Loss: 2}})
	return s.events
}

func TestHParamsAreWrittenOnce(t *testing.T) {
	job := `{"lr":0.05,"model":"simplenet","nesterov":true,"graph":"` + strings.Repeat("x", maxHParamLen+1) + `"}`
	dir := t.TempDir()
	events := eventsWithJob(job)
	writeEvents(t, dir, events)
	writeEvents(t, dir, events)
	text, err := os.ReadFile(findEventFile(t, dir))
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"_hparams_/session_start_info", "simplenet"} {
		if n := strings.Count(string(text), want); n != 1 {
			t.Errorf("%s occurs %d times, want once", want, n)
		}
	}
	for _, omitted := range []string{"adv-norm", "adv-ahead", "sum-bits"} {
		if n := strings.Count(string(text), omitted); n != 2 {
			t.Errorf("%s occurs %d times, want a column and a value", omitted, n)
		}
	}
	if strings.Contains(string(text), "xxx") {
		t.Error("a network's graph was recorded as a hyperparameter")
	}
	if values := hparamsValues(startTime(), metrics.Start{}); values != nil {
		t.Errorf("a run without a job has hyperparameters %v", values)
	}
}

func findEventFile(t *testing.T, dir string) string {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	i := slices.IndexFunc(entries, func(e os.DirEntry) bool { return strings.HasPrefix(e.Name(), "events.out.") })
	if i < 0 {
		t.Fatalf("%v has no event file", entries)
	}
	return dir + "/" + entries[i].Name()
}

// The HParams tab of a real server shows each run's hyperparameters and results.
func TestRealTensorBoardComparesRuns(t *testing.T) {
	python := os.Getenv("TENSORBOARD_SERVER")
	if python == "" {
		t.Skip("no server of TensorBoard: make tensorboard-check fetches it")
	}
	dir := t.TempDir()
	writeEvents(t, dir+"/a/tb", eventsWithJob(`{"lr":0.05,"model":"simplenet","nesterov":true}`))
	writeEvents(t, dir+"/b/tb", eventsWithJob(`{"lr":0.1,"model":"simplenet","nesterov":false}`))
	out, err := exec.CommandContext(t.Context(), python, "testdata/hparams.py", dir).Output()
	if err != nil {
		t.Fatal(err)
	}
	var runs []struct{ Settings, Results map[string]any }
	if err := json.Unmarshal(out, &runs); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	slices.SortFunc(runs, func(a, b struct{ Settings, Results map[string]any }) int {
		return int(100 * (a.Settings["lr"].(float64) - b.Settings["lr"].(float64)))
	})
	if len(runs) != 2 {
		t.Fatalf("got runs %+v, want two", runs)
	}
	firstMatches := runs[0].Settings["lr"] == .05 && runs[0].Settings["model"] == "simplenet" && runs[0].Settings["nesterov"] == true
	secondMatches := runs[1].Settings["lr"] == .1 && runs[1].Results["val/data/top1_accuracy"] == 25.
	if !firstMatches || !secondMatches {
		t.Errorf("TensorBoard shows %+v", runs)
	}
}
