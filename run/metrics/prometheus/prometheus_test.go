package prometheus

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"mp/run/metrics"
	"mp/run/metrics/metricstest"
)

// sampleClusterFacts returns the status of a cluster with a finished and a running job.
func sampleClusterFacts() metrics.ClusterStats {
	return metrics.ClusterStats{
		IsLeader: true, Term: 3, Applied: 100, Committed: 101, LeaderChanges: 2, Failures: map[string]uint64{"vanished": 4, "silent": 0},
		Workers:    map[string]int{metrics.WorkerComputing: 2, metrics.WorkerWaiting: 1},
		Disks:      []metrics.DiskStats{{Directory: "runs", Free: 1, Size: 2}},
		Deliveries: []metrics.DeliveryStats{{Target: "mlflow", Pending: 2, Failing: 1}},
		Jobs: []metrics.JobStats{
			{ID: "job-1", State: "done", Update: 50, Updates: 50, Epochs: 5, Ended: true, Saved: time.Now()},
			{ID: "job-2", State: "running", Update: 7, Updates: 70, Saved: time.Now().Add(-90 * time.Second)},
		},
	}
}

// emitSampleRun emits the events of a run: 100 updates of 0.2 s each, a validation, a worker
// failure, and 10 more updates.
func emitSampleRun(sink metrics.Sink) {
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	emit := func(after time.Duration, e metrics.Event) {
		at = at.Add(after)
		e.Time = at
		sink.Emit(e)
	}
	emit(0, metrics.Event{View: &metrics.View{Number: 3, Members: make([]metrics.ViewMember, 2)}})
	emit(0, metrics.Event{Start: &metrics.Start{}})
	for update := 10; update <= 100; update += 10 {
		emit(2*time.Second, metrics.Event{Step: &metrics.Step{
			Epoch: 1, Epochs: 9, Update: update, Loss: 4.5, LearningRate: .1, ImagesPerSecond: 320,
			GradientNorm: 2, DataWait: .25, MemoryBytes: 1 << 20, ETASeconds: 60,
		}})
	}
	emit(0, metrics.Event{Worker: &metrics.Worker{
		Worker: 7, Name: "worker 2", ArrivalSkew: .125, MemoryBytes: 3 << 20, ImagesPerSecond: 160,
		ShardSeconds: .05, ReduceSeconds: .02, ReduceHidden: .75,
	}})
	emit(0, metrics.Event{Epoch: &metrics.Epoch{Epoch: 1, Top1: 12.5, Top5: 50, Loss: 4.25, Seconds: 20}})
	emit(time.Second, metrics.Event{Validation: &metrics.Validation{
		Top1: 25, Top5: 75, Loss: 4, Seconds: 1, Best: true, Robust: &metrics.Robust{Top1: 5, Top5: 10, Loss: 6},
	}})
	emit(time.Second, metrics.Event{View: &metrics.View{Number: 4, Members: make([]metrics.ViewMember, 1), Warning: true, DetectSeconds: .5}})
	emit(time.Second, metrics.Event{View: &metrics.View{Number: 4, RecoverSeconds: 1}})
	emit(time.Second, metrics.Event{Step: &metrics.Step{Epoch: 2, Epochs: 9, Update: 110, Loss: 4}})
	emit(0, metrics.Event{Worker: &metrics.Worker{Worker: 8, GPU: &metrics.GPU{Busy: new(.75), UsedBytes: 3, TotalBytes: 8}}})
	emit(0, metrics.Event{Worker: &metrics.Worker{
		Worker: 9, StepTime: &metrics.StepTime{Step: 10, Data: 1, Compute: 2, Communication: 3, Stragglers: 4},
		GPU: &metrics.GPU{UsedBytes: 4, TotalBytes: 8},
	}})
}

// scrape returns the response body of a GET request.
func scrape(t *testing.T, url string) string {
	t.Helper()
	r, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	text, err := io.ReadAll(r.Body)
	if err != nil || r.StatusCode != http.StatusOK {
		t.Fatalf("%s: %d, %v: %s", url, r.StatusCode, err, text)
	}
	return string(text)
}

func TestUnsupervisedRunHasNoAccuracy(t *testing.T) {
	r := New("v1", Source{Cluster: sampleClusterFacts})
	sink := r.Sink("job-2")
	sink.Emit(metrics.Event{Start: &metrics.Start{Job: json.RawMessage(`{"outputs": "{}"}`)}})
	sink.Emit(metrics.Event{Validation: &metrics.Validation{Loss: 4, Best: true}})
	server := httptest.NewServer(r.Handler())
	defer server.Close()

	text := scrape(t, server.URL)
	for name, want := range map[string]bool{"mp_loss{": true, "mp_accuracy_ratio{": false, "mp_best_top1_ratio{": false} {
		if got := strings.Contains(text, name); got != want {
			t.Errorf("has %s: %t, want %t", name, got, want)
		}
	}
}

func TestCoordinatorMetrics(t *testing.T) {
	r := New("v1", Source{Cluster: sampleClusterFacts})
	sink := r.Sink("job-2")
	emitSampleRun(sink)
	server := httptest.NewServer(r.Handler())
	defer server.Close()
	text := scrape(t, server.URL)
	for _, line := range []string{
		`mp_steps_total{run="job-2"} 110`, `mp_step_seconds_count{run="job-2"} 9`,
		`mp_detect_seconds_sum{run="job-2"} 0.5`, `mp_recover_seconds_count{run="job-2"} 1`, `mp_faults{run="job-2"} 1`,
		`mp_update{run="job-2"} 110`, `mp_epoch{run="job-2"} 2`, `mp_training_loss{run="job-2"} 4`, `mp_gradient_norm{run="job-2"} 2`,
		`mp_accuracy_ratio{run="job-2",split="train",top="1"} 0.125`, `mp_accuracy_ratio{run="job-2",split="val",top="5"} 0.75`,
		`mp_accuracy_ratio{run="job-2",split="robust",top="1"} 0.05`, `mp_best_top1_ratio{run="job-2"} 0.25`, `mp_loss{run="job-2",split="val"} 4`,
		`mp_view{run="job-2"} 4`, `mp_view_workers{run="job-2"} 1`, `mp_worker_shard_seconds{run="job-2",worker="worker 8"} 0`,
		`mp_worker_gpu_busy_ratio{run="job-2",worker="worker 8"} 0.75`, `mp_worker_gpu_memory_used_bytes{run="job-2",worker="worker 9"} 4`,
		`mp_worker_gpu_memory_total_bytes{run="job-2",worker="worker 8"} 8`,
		`mp_worker_step_part_seconds{part="data",run="job-2",worker="worker 9"} 1`,
		`mp_worker_step_part_seconds{part="compute",run="job-2",worker="worker 9"} 2`,
		`mp_worker_step_part_seconds{part="communication",run="job-2",worker="worker 9"} 3`,
		`mp_worker_step_part_seconds{part="stragglers",run="job-2",worker="worker 9"} 4`,
		`mp_failures_total{cause="vanished"} 4`, `mp_failures_total{cause="silent"} 0`,
		`mp_leader_changes_total 2`, `mp_coordinator_leads 1`, `mp_raft_term 3`,
		`mp_workers{state="computing"} 2`, `mp_workers{state="waiting"} 1`, `mp_workers{state="away"} 0`,
		`mp_jobs{state="running"} 1`, `mp_jobs{state="failed"} 0`,
		`mp_lost_samples{run="job-1"} 0`, `mp_lost_samples{run="job-2"} 0`,
		`mp_job_committed_updates{run="job-2"} 7`, `mp_job_updates{run="job-2"} 70`,
	} {
		if !strings.Contains(text, line+"\n") {
			t.Errorf("no line %s", line)
		}
	}
	for what, pattern := range map[string]string{
		"a checkpoint's age":   `mp_checkpoint_age_seconds\{run="job-2"\} (89|9[0-9])\.`,
		"the step time":        `mp_step_seconds_sum\{run="job-2"\} 1\.(8|79999)`,
		"the goodput":          `mp_goodput_ratio\{run="job-2"\} 0\.[89]`,
		"the version":          `mp_build_info\{go="go.*",version="v1"\} 1`,
		"the process's memory": `process_resident_memory_bytes `,
		"the goroutine count":  `go_goroutines `,
	} {
		if !regexp.MustCompile(pattern).MatchString(text) {
			t.Errorf("%s is missing: %s", what, regexp.MustCompile(pattern[:14]+".*").FindString(text))
		}
	}
	for what, line := range map[string]string{
		"an unknown GPU utilization":             `mp_worker_gpu_busy_ratio{run="job-2",worker="worker 9"}`,
		"a worker that has left the view":        `worker="worker 2"`,
		"the age of a finished job's checkpoint": `mp_checkpoint_age_seconds{run="job-1"}`,
	} {
		if strings.Contains(text, line) {
			t.Errorf("%s is exported: %s", what, line)
		}
	}
	if err := sink.(io.Closer).Close(); err != nil {
		t.Error(err)
	}
	if text := scrape(t, server.URL); strings.Contains(text, "mp_update{") || !strings.Contains(text, "mp_leader_changes_total 2") {
		t.Error("after Close, want the cluster's metrics but not the run's")
	}
}

func TestWorkerMetrics(t *testing.T) {
	now := metrics.WorkerStats{
		GPU:    &metrics.GPU{Busy: new(.5), UsedBytes: 6, TotalBytes: 7},
		Joined: true, Worker: 12, Phase: "computing", Job: "job-1", Update: 40, View: 2,
		Progress: 99, Memory: 5, ShardSeconds: .5, Skew: .25, PerStep: 2,
	}
	r := New("v1", Source{Worker: func() metrics.WorkerStats { return now }})
	emitSampleRun(r.Sink("job-1"))
	server := httptest.NewServer(r.Handler())
	defer server.Close()
	text := scrape(t, server.URL)
	for _, line := range []string{
		"mp_worker_joined 1", "mp_worker_identity 12", `mp_worker_phase{phase="computing"} 1`,
		"mp_worker_update 40", "mp_worker_view 2", "mp_worker_beats_total 99",
		"mp_worker_own_memory_bytes 5", "mp_worker_own_shard_seconds 0.5",
		"mp_worker_own_arrival_skew_seconds 0.25", "mp_worker_own_step_seconds 2",
		"mp_worker_own_gpu_busy_ratio 0.5", "mp_worker_own_gpu_memory_used_bytes 6", "mp_worker_own_gpu_memory_total_bytes 7",
		`mp_steps_total{run="job-1"} 110`,
	} {
		if !strings.Contains(text, line+"\n") {
			t.Errorf("no line %s", line)
		}
	}
}

// Scrapers that disconnect or never read their response do not block later scrapes.
func TestAbandonedScrapesDoNotBlock(t *testing.T) {
	r := New("v1", Source{Cluster: sampleClusterFacts})
	server := httptest.NewServer(r.Handler())
	defer server.Close()
	for i := range 24 {
		c, err := net.Dial("tcp", server.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(c, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
		if i%2 == 0 {
			c.Close()
		} else {
			defer c.Close()
		}
	}
	if text := scrape(t, server.URL); !strings.Contains(text, "mp_workers") {
		t.Error("the next scrape has no metrics")
	}
}

// dashboard holds the fields of a Grafana dashboard that the tests check.
type dashboard struct {
	Panels []struct {
		ID      int
		Title   string
		Type    string
		Targets []struct{ Expr string }
		GridPos struct{ X, Y, W, H int }
	}
	Templating struct {
		List []struct{ Definition string }
	}
}

// exportedLabels returns the set of labels of every exported metric, by metric name.
func exportedLabels(t *testing.T) map[string]map[string]bool {
	t.Helper()
	labels := map[string]map[string]bool{}
	for _, source := range []Source{{Cluster: sampleClusterFacts}, {Worker: func() metrics.WorkerStats { return metrics.WorkerStats{} }}} {
		r := New("v1", source)
		sink := r.Sink("job-2")
		emitSampleRun(sink)
		sink.Emit(metrics.Event{Step: metricstest.Step()})
		families, err := r.Gather()
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range families {
			names := []string{f.GetName()}
			if f.GetMetric()[0].GetHistogram() != nil {
				names = []string{f.GetName() + "_bucket", f.GetName() + "_sum", f.GetName() + "_count"}
			}
			for _, name := range names {
				labels[name] = map[string]bool{"instance": true, "le": strings.HasSuffix(name, "_bucket")}
				for _, l := range f.GetMetric()[0].GetLabel() {
					labels[name][l.GetName()] = true
				}
			}
		}
	}
	return labels
}

// The dashboards query only existing metrics and labels, and show all of mp's metrics.
func TestDashboardsMatchExportedMetrics(t *testing.T) {
	labels := exportedLabels(t)
	files, err := filepath.Glob("../../../deploy/grafana/*.json")
	if err != nil || len(files) == 0 {
		t.Fatalf("there is no dashboard: %v", err)
	}
	queried := map[string]bool{}
	check := func(where, query string) {
		found, err := findSelectors(query)
		if err != nil {
			t.Errorf("%s: %v", where, err)
		}
		for _, n := range found {
			queried[n.name] = true
			if labels[n.name] == nil {
				t.Errorf("%s queries the unknown metric %s", where, n.name)
			}
			for _, l := range n.labels {
				if labels[n.name] != nil && !labels[n.name][l] {
					t.Errorf("%s queries %s by the unknown label %s", where, n.name, l)
				}
			}
		}
		if len(found) == 0 {
			t.Errorf("%s queries no metric: %q", where, query)
		}
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		var d dashboard
		if err := json.Unmarshal(text, &d); err != nil {
			t.Fatalf("%s: %v", file, err)
		}
		checkPanels(t, d, check)
	}
	exempt := []string{"mp_job_epochs_done", "mp_worker_identity", "mp_worker_update", "mp_worker_view"}
	for name := range labels {
		seen := queried[name] || strings.HasSuffix(name, "_sum") || strings.HasSuffix(name, "_count")
		if strings.HasPrefix(name, "mp_") && !seen && !slices.Contains(exempt, name) {
			t.Errorf("%s is on no panel", name)
		}
	}
	if _, err := findSelectors(`sum(rate(mp_x{run="a"}[5m])`); err == nil {
		t.Error("an unclosed bracket was accepted")
	}
}

// checkPanels checks the IDs and positions of a dashboard's panels, and calls check for each query.
func checkPanels(t *testing.T, d dashboard, check func(where, query string)) {
	t.Helper()
	ids := map[int]bool{}
	for _, p := range d.Panels {
		if ids[p.ID] || p.GridPos.X+p.GridPos.W > 24 || p.GridPos.H == 0 {
			t.Errorf("panel %q: duplicate ID %d, or invalid position: %+v", p.Title, p.ID, p.GridPos)
		}
		ids[p.ID] = true
		for _, target := range p.Targets {
			check("panel "+p.Title, target.Expr)
		}
		if p.Type != "row" && len(p.Targets) == 0 {
			t.Errorf("panel %q has no query", p.Title)
		}
	}
	for _, v := range d.Templating.List {
		if v.Definition != "" {
			check("a variable", v.Definition)
		}
	}
}

// selector is a metric in a query, with the labels that the query uses.
type selector struct {
	name   string
	labels []string
}

// findSelectors extracts the metrics from a PromQL query. It is not a full parser: it only checks
// that brackets and quotes match.
func findSelectors(query string) ([]selector, error) {
	var open []rune
	quoted := false
	for _, c := range query {
		if c == '"' {
			quoted = !quoted
		}
		if quoted {
			continue
		}
		switch i := strings.IndexRune(")]}", c); {
		case strings.ContainsRune("([{", c):
			open = append(open, c)
		case i >= 0:
			if len(open) == 0 || open[len(open)-1] != rune("([{"[i]) {
				return nil, fmt.Errorf("brackets of %s do not match", query)
			}
			open = open[:len(open)-1]
		}
	}
	if len(open) > 0 || quoted {
		return nil, errors.New("brackets or quotes of " + query + " do not close")
	}
	var by []string
	for _, m := range regexp.MustCompile(`\b(?:by|on) \(([^)]*)\)`).FindAllStringSubmatch(query, -1) {
		for l := range strings.SplitSeq(m[1], ",") {
			by = append(by, strings.TrimSpace(l))
		}
	}
	if m := regexp.MustCompile(`^label_values\(\w+, (\w+)\)$`).FindStringSubmatch(query); m != nil {
		by = append(by, m[1])
	}
	var out []selector
	for _, m := range regexp.MustCompile(`\b((?:mp|process|go)_\w+)(?:\{([^}]*)\})?`).FindAllStringSubmatch(query, -1) {
		n := selector{name: m[1], labels: slices.Clone(by)}
		for _, l := range regexp.MustCompile(`(\w+)\s*(?:=~|!~|!=|=)`).FindAllStringSubmatch(m[2], -1) {
			n.labels = append(n.labels, l[1])
		}
		out = append(out, n)
	}
	return out, nil
}
