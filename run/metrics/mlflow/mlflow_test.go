package mlflow

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"mp/run/metrics"
	"mp/run/metrics/metricstest"
	"mp/test/testutil"
)

// fakeServer implements the documented MLflow API.
type fakeServer struct {
	mu           sync.Mutex
	failRequest  int      // number of the request that fails with 503
	unauthorized bool     // all requests fail with 401
	experiments  []string // their names, which are also their IDs
	runs         []*fakeRun
	requests     int
	points       int // received, including duplicates
}

type fakeRun struct {
	name, status, stage string
	experiment          string
	times               map[string]int64 // of points
	params              map[string]string
	points              map[string]float64 // by name and step
	tags                map[string]string
}

func (s *fakeServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests++
	fail := func(status int, code string) {
		w.WriteHeader(status)
		fmt.Fprintf(w, `{"error_code":%q,"message":"no"}`, code)
	}
	if s.unauthorized {
		fail(http.StatusUnauthorized, "")
		return
	}
	if s.requests == s.failRequest {
		fail(http.StatusServiceUnavailable, "TEMPORARILY_UNAVAILABLE")
		return
	}
	var q struct {
		Name        string     `json:"name"`
		Experiment  string     `json:"experiment_id"`
		Experiments []string   `json:"experiment_ids"`
		RunName     string     `json:"run_name"`
		RunID       string     `json:"run_id"`
		Status      string     `json:"status"`
		Filter      string     `json:"filter"`
		Params      []keyValue `json:"params"`
		Metrics     []metric   `json:"metrics"`
		Tags        []keyValue `json:"tags"`
	}
	text, err := io.ReadAll(r.Body)
	if r.Method == http.MethodGet && (len(text) > 0 || r.Header.Get("Content-Type") != "") { // as gateways do
		fail(http.StatusForbidden, "")
		return
	}
	if err == nil && r.Method != http.MethodGet {
		err = json.Unmarshal(text, &q)
	}
	if err != nil {
		fail(http.StatusBadRequest, "INVALID_PARAMETER_VALUE")
		return
	}
	if strings.Contains(string(text), "null") { // as the real server does
		fail(http.StatusInternalServerError, "")
		return
	}
	find := func() *fakeRun {
		var i int
		fmt.Sscanf(q.RunID, "run-%d", &i)
		return s.runs[i]
	}
	info := func(i int) map[string]any {
		var tags, params []keyValue
		for k, v := range s.runs[i].params {
			params = append(params, keyValue{k, v})
		}
		for k, v := range s.runs[i].tags {
			tags = append(tags, keyValue{k, v})
		}
		var latest []metric
		for name, value := range s.runs[i].points {
			if key, isAtZero := strings.CutSuffix(name, " 0"); isAtZero {
				latest = append(latest, metric{Key: key, Value: number(value), Timestamp: s.runs[i].times[name]})
			}
		}
		return map[string]any{
			"info": map[string]any{"run_id": fmt.Sprint("run-", i), "lifecycle_stage": s.runs[i].stage, "experiment_id": s.runs[i].experiment},
			"data": map[string]any{"tags": tags, "params": params, "metrics": latest},
		}
	}
	response := map[string]any{}
	switch strings.TrimPrefix(r.URL.Path, "/api/2.0/mlflow/") {
	case "experiments/get-by-name":
		name := r.URL.Query().Get("experiment_name")
		if !slices.Contains(s.experiments, name) {
			fail(http.StatusNotFound, "RESOURCE_DOES_NOT_EXIST")
			return
		}
		response["experiment"] = map[string]any{"experiment_id": name}
	case "experiments/search":
		var all []any
		for _, name := range s.experiments {
			all = append(all, map[string]string{"experiment_id": name, "name": name})
		}
		response["experiments"] = all
	case "experiments/create":
		s.experiments = append(s.experiments, q.Name)
		response["experiment_id"] = q.Name
	case "runs/search":
		var runs []any
		for i, run := range s.runs {
			hasTag := func(tag string) bool { return q.Filter == fmt.Sprintf("tags.`%s` = '%s'", tag, run.tags[tag]) }
			if slices.Contains(q.Experiments, run.experiment) && slices.ContainsFunc([]string{nameTag, uidTag}, hasTag) {
				runs = append(runs, info(i))
			}
		}
		response["runs"] = runs
	case "runs/create":
		k := &fakeRun{name: q.RunName, status: "RUNNING", params: map[string]string{}, points: map[string]float64{}, tags: map[string]string{}}
		k.experiment = q.Experiment
		k.times = map[string]int64{}
		for _, t := range q.Tags {
			k.tags[t.Key] = t.Value
		}
		s.runs = append(s.runs, k)
		response["run"] = info(len(s.runs) - 1)
	case "runs/log-batch":
		if len(q.Params) > 100 || len(q.Tags) > 100 || len(q.Metrics) > 1000 || len(q.Params)+len(q.Metrics)+len(q.Tags) > 1000 {
			fail(http.StatusBadRequest, "INVALID_PARAMETER_VALUE")
			return
		}
		k := find()
		for _, p := range q.Params {
			if was, known := k.params[p.Key]; known && was != p.Value {
				fail(http.StatusBadRequest, "INVALID_PARAMETER_VALUE")
				return
			}
			k.params[p.Key] = p.Value
		}
		s.points += len(q.Metrics)
		for _, m := range q.Metrics {
			k.points[fmt.Sprint(m.Key, " ", m.Step)] = float64(m.Value)
			k.times[fmt.Sprint(m.Key, " ", m.Step)] = m.Timestamp
		}
		for _, t := range q.Tags {
			k.tags[t.Key] = t.Value
		}
	case "runs/update":
		k := find()
		k.status = cmp.Or(q.Status, k.status)
		k.name = cmp.Or(q.RunName, k.name)
	default:
		fail(http.StatusNotFound, "ENDPOINT_NOT_FOUND")
		return
	}
	json.NewEncoder(w).Encode(response)
}

// runEvents returns the events of a run with the given number of steps and a final validation.
func runEvents(lr string, steps int) []metrics.Event {
	start := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	job := `{"model":"simplenet","lr":` + lr + `,"name":"","graph":"` + strings.Repeat("x", maxParamLen+1) + `"}`
	all := []metrics.Event{{Time: start, Kind: metrics.KindStart, Start: &metrics.Start{Job: json.RawMessage(job)}}}
	for i := 1; i <= steps; i++ {
		step := &metrics.Step{Update: i, Loss: metrics.Value(5 - float64(i)/1000), Top1: 25}
		all = append(all, metrics.Event{Time: start.Add(time.Duration(i) * time.Second), Kind: metrics.KindStep, Step: step})
	}
	validation := &metrics.Validation{Update: steps, Top1: 50, Top5: 75, Loss: 2}
	return append(all, metrics.Event{Time: start.Add(time.Duration(steps+1) * time.Second), Kind: metrics.KindValidation, Validation: validation})
}

// logEvents returns a new run directory with the events. All have the same name.
func logEvents(t *testing.T, events []metrics.Event) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "20260102-030405-it's")
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	appendEvents(t, dir, events)
	return dir
}

func appendEvents(t *testing.T, dir string, events []metrics.Event) {
	t.Helper()
	logs, err := metrics.NewJSONL(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range events {
		logs.Emit(e)
	}
	if err := logs.Close(); err != nil {
		t.Fatal(err)
	}
}

func newExporter(t *testing.T, c Config) *Exporter {
	t.Helper()
	c.Experiment = "an experiment"
	if c.UIDs == nil {
		c.UIDs = []string{"first"}
	}
	e, err := New(c)
	if err != nil {
		t.Fatal(err)
	}
	return e
}

func mustSync(t *testing.T, e *Exporter, status string) {
	t.Helper()
	if err := e.Sync(t.Context(), End{Status: status, Time: time.Now()}); err != nil {
		t.Fatal(err)
	}
}

// sendEvents exports a run as a new process does, which finds history in the logs and then logs events.
func sendEvents(t *testing.T, url string, history, events []metrics.Event, status string, uids ...string) {
	t.Helper()
	dir := logEvents(t, history)
	e := newExporter(t, Config{URL: url, Dir: dir, UIDs: uids})
	mustSync(t, e, "")
	appendEvents(t, dir, events)
	mustSync(t, e, status)
}

func startFake(t *testing.T) (s *fakeServer, url string) {
	s = &fakeServer{}
	httpServer := httptest.NewServer(s)
	t.Cleanup(httpServer.Close)
	return s, httpServer.URL
}

// The run is resumed by another process, and its metrics exceed one request.
func TestResumedRunIsLoggedCompletely(t *testing.T) {
	t.Parallel()
	s := &fakeServer{}
	httpServer := httptest.NewServer(s)
	defer httpServer.Close()
	events := runEvents("0.05", 700)
	sendEvents(t, httpServer.URL, nil, events[:400], "")
	if len(s.runs) != 1 || s.runs[0].status != "RUNNING" || len(s.runs[0].points) != 4*399 {
		t.Fatalf("after 399 steps the server has %d runs, %+v", len(s.runs), s.runs)
	}
	later := runEvents("0.1", 700) // resumed with another learning rate, but MLflow parameters are immutable
	sendEvents(t, httpServer.URL, later[:500], later[500:], "FINISHED")
	run := s.runs[0]
	hasAllPoints := len(run.points) == 4*700+3 && run.points["train/loss 700"] == 4.3 && run.points["val/top1 700"] == 50
	if len(s.runs) != 1 || run.status != "FINISHED" || !hasAllPoints {
		t.Errorf("the server has %d runs, the first is %s with %d points", len(s.runs), run.status, len(run.points))
	}
	if !maps.Equal(run.params, map[string]string{"model": "simplenet", "lr": "0.05"}) {
		t.Errorf("got parameters %v, want those of the first process", run.params)
	}
}

func TestSyncAfterAnyFailedRequestSendsEachPointOnce(t *testing.T) {
	t.Parallel()
	dir := logEvents(t, runEvents("1", 500))
	for request := 1; request <= 9; request++ {
		s, url := startFake(t)
		s.failRequest = request
		e := newExporter(t, Config{URL: url, Dir: dir})
		if err := e.Sync(t.Context(), End{Status: Finished}); err == nil || errors.Is(err, ErrRefused) {
			t.Fatalf("request %d: got %v, want a transient error", request, err)
		}
		mustSync(t, e, Finished)
		got := fmt.Sprint(len(s.runs), len(s.runs[0].points), s.points, len(s.runs[0].params), " ", s.runs[0].status)
		if want := "1 2003 2003 2 FINISHED"; got != want {
			t.Errorf("request %d: got runs, points, sent points, parameters and status %s, want %s", request, got, want)
		}

		before := s.requests
		mustSync(t, e, Finished)
		if s.requests != before {
			t.Errorf("an unchanged run caused %d requests", s.requests-before)
		}
	}
}

func TestLateEventIsSentByAnotherProcess(t *testing.T) {
	s, url := startFake(t)
	events := runEvents("1", 5)
	withGap := slices.Concat(events[:2], events[3:])
	sendEvents(t, url, withGap, nil, "")
	sendEvents(t, url, append(withGap, events[2]), nil, Finished)
	if got := len(s.runs[0].points); got != 23 {
		t.Errorf("got %d points, want 23", got)
	}
}

func TestRunsOfOneNameAreToldApart(t *testing.T) {
	events := runEvents("1", 3)
	shifted := slices.Clone(events)
	for i := range shifted {
		shifted[i].Time = shifted[i].Time.Add(time.Minute)
	}
	keep := func(*fakeRun) {}
	asReleased := func(r *fakeRun) {
		delete(r.tags, uidTag)
		delete(r.tags, countTag)
		delete(r.tags, jobsTag)
	}
	remove := func(r *fakeRun) { r.stage = "deleted" }
	for name, c := range map[string]struct {
		change func(*fakeRun)
		events []metrics.Event
		uids   []string
		runs   int
	}{
		"another job":                        {keep, events, []string{"other"}, 2},
		"a job that continues it":            {keep, events, []string{"first", "second"}, 1},
		"the run of a release":               {asReleased, events, nil, 1},
		"another run than that of a release": {asReleased, shifted, []string{"other"}, 2},
		"a deleted run":                      {remove, events, nil, 1},
		"a deleted run that is resumed":      {remove, slices.Concat(events, shifted), nil, 2},
	} {
		t.Run(name, func(t *testing.T) {
			s, url := startFake(t)
			sendEvents(t, url, nil, events, "")
			c.change(s.runs[0])
			sendEvents(t, url, c.events[:len(events)], c.events[len(events):], Finished, c.uids...)
			if len(s.runs) != c.runs {
				t.Errorf("got %d runs, want %d", len(s.runs), c.runs)
			}
		})
	}
}

func TestCredentialsFileIsReadAgain(t *testing.T) {
	s := &fakeServer{}
	httpServer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, password, _ := r.BasicAuth()
		s.unauthorized = password != "new #1%"
		s.ServeHTTP(w, r)
	}))
	defer httpServer.Close()
	file := filepath.Join(t.TempDir(), "credentials")
	e := newExporter(t, Config{URL: httpServer.URL, Dir: logEvents(t, runEvents("1", 1)), Auth: Auth{File: file}})
	for _, step := range []struct {
		password string
		want     error
	}{{"old", ErrRefused}, {"new #1%%", nil}} {
		text := "\ufeff[mlflow]\r\nMLFLOW_TRACKING_USERNAME = me\r\nmlflow_tracking_password = " + step.password + "\r\n"
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := e.Sync(t.Context(), End{}); !errors.Is(err, step.want) {
			t.Errorf("password %q: got %v, want %v", step.password, err, step.want)
		}
	}
}

func TestInvalidURLIsRejected(t *testing.T) {
	for _, bad := range []string{"127.0.0.1:5000", "ftp://host", "http://", "mlflow"} {
		if _, err := New(Config{URL: bad}); err == nil {
			t.Errorf("invalid URL %q was accepted", bad)
		}
	}
}

func TestInvalidURLErrorOmitsPassword(t *testing.T) {
	if _, err := ParseURL("htp://user:hunter2@host"); err == nil || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("got %v, want an error without the password", err)
	}
}

func TestCredentialsAreSentAndRejectionsShown(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		user           string // in the URL
		auth           Auth
		header, advice string
	}{
		{"", Auth{}, "", "set MLFLOW_TRACKING_TOKEN"},
		{"", Auth{Token: "sesame"}, "Bearer sesame", "check MLFLOW_TRACKING_TOKEN"},
		{"", Auth{Username: "me", Token: "sesame"}, "Bearer sesame", "check MLFLOW_TRACKING_TOKEN"},
		{"", Auth{Username: "me", Password: "sesame", Token: "t"}, "Basic bWU6c2VzYW1l", "check MLFLOW_TRACKING_USERNAME"},
		{"me:sesame@", Auth{Username: "you", Password: "p"}, "Basic bWU6c2VzYW1l", "in the URL"},
	} {
		var header string
		httpServer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			header = r.Header.Get("Authorization")
			w.WriteHeader(http.StatusUnauthorized)
		}))
		e := newExporter(t, Config{URL: strings.Replace(httpServer.URL, "//", "//"+c.user, 1), Auth: c.auth})
		warning := fmt.Sprint(e.Sync(t.Context(), End{}))
		httpServer.Close()
		hasAdvice := strings.Contains(warning, "401") && strings.Contains(warning, c.advice)
		if header != c.header || !hasAdvice || strings.Contains(warning, "sesame") {
			t.Errorf("%s %+v: sent %q and warned %q; want %q and %q", c.user, c.auth, header, warning, c.header, c.advice)
		}
	}
}

// A real MLflow server accepts the same requests as fakeServer.
func TestRealMLflowHasTheRun(t *testing.T) {
	program := os.Getenv("MLFLOW")
	if program == "" {
		t.Skip("no MLflow: make mlflow-check fetches it")
	}
	l := testutil.Listen(t)
	port := fmt.Sprint(l.Addr().(*net.TCPAddr).Port)
	l.Close()
	dir := t.TempDir()
	c := exec.Command(program, "server", "--host", "127.0.0.1", "--port", port, "--workers", "1",
		"--backend-store-uri", "sqlite:///"+dir+"/m.db", "--default-artifact-root", dir, "--enable-workspaces", "--allowed-hosts", "127.0.0.1:*")
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	defer c.Wait()
	defer c.Process.Signal(os.Interrupt)
	url := "http://127.0.0.1:" + port
	for range 600 { // the server starts slowly
		if r, err := http.Get(url + "/health"); err == nil {
			r.Body.Close()
			break
		}
		time.Sleep(200 * time.Millisecond)
	}
	wantSync(t, "http://localhost:"+port, "", "add localhost:"+port+" to --allowed-hosts")
	wantSync(t, url, "MLFLOW_WORKSPACE=missing", "'missing' not found")

	events := runEvents("0.05", 700)
	sendEvents(t, url, nil, events[:400], "")
	sendEvents(t, url, nil, runEvents("0.5", 700), "FINISHED", "another job of the same name")
	sendEvents(t, url, events[:500], events[500:], "FINISHED")
	r, err := http.Post(url+"/api/2.0/mlflow/runs/search", "application/json", strings.NewReader(`{"experiment_ids":["1"]}`))
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	var found struct {
		Runs []struct {
			Info struct {
				Status string `json:"status"`
			} `json:"info"`
			Data struct {
				Metrics []metric   `json:"metrics"`
				Params  []keyValue `json:"params"`
			} `json:"data"`
		} `json:"runs"`
	}
	if err := json.NewDecoder(r.Body).Decode(&found); err != nil {
		t.Fatal(err)
	}
	if len(found.Runs) != 2 {
		t.Fatalf("got runs %+v, want two", found.Runs)
	}
	for _, run := range found.Runs {
		if run.Info.Status != "FINISHED" || len(run.Data.Metrics) != 7 || len(run.Data.Params) != 2 {
			t.Errorf("got %+v, want a finished run with 7 metrics and 2 parameters", run)
		}
		for _, m := range run.Data.Metrics {
			if m.Key == "train/loss" && (m.Value != 4.3 || m.Step != 700) {
				t.Errorf("got last loss %+v, want 4.3 at step 700", m)
			}
		}
	}
}

func TestLargerBatchContinuesTheSteps(t *testing.T) {
	t.Parallel()
	s := &fakeServer{}
	httpServer := httptest.NewServer(s)
	defer httpServer.Close()
	sendEvents(t, httpServer.URL, nil, metricstest.LargerBatch().Events, "")
	for point, want := range map[string]float64{"val/loss 12": 1, "val/loss 18": 1, "val/loss 21": 2, "val/loss 24": 2} {
		if got := s.runs[0].points[point]; got != want {
			t.Errorf("%s: got %v, want %v", point, got, want)
		}
	}
}
