package web

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"mp/internal/localuser"
	"mp/internal/rundir"
	"mp/run/metrics"
)

// testStart returns the start time of the test runs.
func testStart() time.Time { return time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC) }

// writeTestRun writes a run of two epochs and 20 logged steps, in which one of three workers fails.
func writeTestRun(t *testing.T, runs, name string) string {
	t.Helper()
	dir := filepath.Join(runs, name)
	if err := os.MkdirAll(filepath.Join(dir, rundir.SampleImagesFolder), 0o755); err != nil {
		t.Fatal(err)
	}
	write(t, filepath.Join(dir, rundir.JobFile), "data: d\nmodel: simplenet\nname: \"\"\nepochs: 2\nbatch-size: 64\n")
	write(t, filepath.Join(dir, rundir.SampleImagesFolder, "00000010-image-org-image.png"), "\x89PNG picture")
	j, err := metrics.NewJSONL(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range testEvents() {
		j.Emit(e)
	}
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	return dir
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

// testEvents returns the events of writeTestRun in order.
func testEvents() []metrics.Event {
	at, all := testStart(), []metrics.Event{}
	add := func(e metrics.Event) {
		at = at.Add(500 * time.Millisecond)
		e.Time = at
		all = append(all, e)
	}
	members := func(names ...string) []metrics.ViewMember {
		var m []metrics.ViewMember
		for i, n := range names {
			m = append(m, metrics.ViewMember{Worker: uint64(7 + i), Name: n, Shards: []int{i}})
		}
		return m
	}
	logMessage := func(topic, text string) {
		add(metrics.Event{Kind: metrics.KindMessage, Message: &metrics.Message{Topic: topic, Text: text}})
	}
	logMessage("job", "job-1 submitted: "+"run")
	logMessage("job", "job-1 starts")
	add(metrics.Event{Kind: metrics.KindView,
		View: &metrics.View{Number: 1, Members: members("a (host h, cpu:0)", "b (host h, cpu:1)", "c (host h, cpu:2)"),
			Reason: "job-1 begins with 3 workers"}})
	add(metrics.Event{Kind: metrics.KindStart,
		Start: &metrics.Start{Directory: "run", Device: "cpu, 1 thread", Updates: 20,
			Job: json.RawMessage(`{"model":"simplenet","epochs":2,"batch-size":64,"lr":0.05,"data":"d"}`)}})
	for u := 1; u <= 20; u++ {
		if u == 8 {
			add(metrics.Event{Kind: metrics.KindView,
				View: &metrics.View{Number: 2, Members: members("a (host h, cpu:0)", "b (host h, cpu:1)"),
					Reason: "c vanished: connection reset", Update: 7, DetectSeconds: 0.1, Warning: true}})
			add(metrics.Event{Kind: metrics.KindView,
				View: &metrics.View{Number: 2, Members: members("a (host h, cpu:0)", "b (host h, cpu:1)"),
					Reason: "next step after 0.2 s", Update: 8, RecoverSeconds: 0.2}})
		}
		epoch := 1 + (u-1)/10
		add(metrics.Event{Kind: metrics.KindStep,
			Step: &metrics.Step{Epoch: epoch, Epochs: 2, Step: u - 10*(epoch-1), Steps: 10, Update: u,
				Loss: metrics.Value(3 - float64(u)/20), Top1: float64(u), ImagesPerSecond: 128, ETASeconds: float64(20 - u)}})
		for w := range 2 {
			add(metrics.Event{Kind: metrics.KindWorker,
				Worker: &metrics.Worker{Worker: uint64(7 + w), Name: "a", View: 2, Update: u, Shards: []int{w},
					ArrivalSkew: float64(w) / 10, MemoryBytes: 1 << 20, GPU: &metrics.GPU{Busy: new(float64(w) / 4), TotalBytes: 1 << 30},
					StepTime: &metrics.StepTime{Step: .5, Data: .01, Compute: .1, Communication: .3, Stragglers: .09}}})
		}
		if u%10 == 0 {
			add(metrics.Event{Kind: metrics.KindEpoch,
				Epoch: &metrics.Epoch{Epoch: epoch, Epochs: 2, Update: u, Loss: 2.5, Top1: 11, Seconds: 5, ImagesPerSecond: 128}})
			add(metrics.Event{Kind: metrics.KindValidation,
				Validation: &metrics.Validation{Epoch: epoch, Epochs: 2, Update: u,
					Images: 100, Loss: 2.4, Top1: float64(u), Seconds: 1, Best: true}})
		}
	}
	logMessage("job", "job-1 is done: best top-1 20.00 %")
	return all
}

// fakeJobs is a cluster with canned responses.
type fakeJobs struct {
	mu        sync.Mutex
	jobs      []Job
	detail    Detail
	err       error
	actions   []string
	by        string // requester of the last action
	listCalls int
}

func (f *fakeJobs) List(context.Context) ([]Job, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.listCalls++
	return f.jobs, f.err
}

func (f *fakeJobs) Show(context.Context, string) (Detail, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.detail, f.err
}

func (f *fakeJobs) ControlJob(_ context.Context, id string, v JobAction, by string) (Job, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.actions, f.by = append(f.actions, id+" "+string(v)), by
	return Job{ID: id, State: "paused"}, f.err
}

// serve starts a server on 127.0.0.1.
func serve(t *testing.T, c Config) (*Server, *httptest.Server) {
	t.Helper()
	if c.PollInterval == 0 {
		c.PollInterval = 20 * time.Millisecond
	}
	s, err := New(c)
	if err != nil {
		t.Fatal(err)
	}
	h := httptest.NewUnstartedServer(s)
	h.Config.ConnContext = ConnContext
	h.Start()
	t.Cleanup(func() {
		s.Close()
		h.Close()
	})
	return s, h
}

// serveRemote is like serve, but treats clients as other users. The tokens are "open sesame"
// (control) and "peephole" (read-only).
func serveRemote(t *testing.T, c Config) (*Server, *httptest.Server) {
	t.Helper()
	c.Visitor = func(token string) (Visitor, error) {
		switch token {
		case "open sesame":
			return Visitor{Name: "ali", Control: true}, nil
		case "peephole":
			return Visitor{Name: "vera"}, nil
		}
		return Visitor{}, errors.New("invalid token")
	}
	s, h := serve(t, c)
	s.checkLocal = func(*http.Request) error { return &localuser.OtherUserError{User: 4711} }
	return s, h
}

// get returns the status and body of a GET request.
func get(t *testing.T, address string) (int, string) {
	t.Helper()
	r, err := http.Get(address)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	body, err := io.ReadAll(r.Body)
	if err != nil {
		t.Fatal(err)
	}
	return r.StatusCode, string(body)
}

func snapshotOf(t *testing.T, h *httptest.Server, name string) Snapshot {
	t.Helper()
	status, body := get(t, h.URL+"/api/runs/"+name)
	var s Snapshot
	if err := json.Unmarshal([]byte(body), &s); err != nil || status != http.StatusOK {
		t.Fatalf("snapshot of %s: got %d %s, %v", name, status, body, err)
	}
	return s
}

func TestSnapshotMatchesLogs(t *testing.T) {
	runs := t.TempDir()
	writeTestRun(t, runs, "run")
	_, h := serve(t, Config{Runs: runs})
	s := snapshotOf(t, h, "run")
	hasProgress := s.State.State == "done" && s.Update == 20 && s.Updates == 20
	hasCounts := s.Workers == 2 && s.Faults == 1 && len(s.Problems) == 0
	hasResult := s.Best.Top1 == 20 && s.Model == "simplenet"
	if !hasProgress || !hasCounts || !hasResult {
		t.Errorf("run: got %+v", s.Run)
	}
	hasSteps := len(s.Steps.Update) == 20 && s.Steps.Update[19] == 20 && s.Steps.Each == 1
	if !hasSteps || len(s.EpochList) != 2 || len(s.Validations) != 2 {
		t.Errorf("curves: got %+v, %+v, %+v", s.Steps, s.EpochList, s.Validations)
	}
	if _, body := get(t, h.URL+"/api/runs/run"); !strings.Contains(body, `"loss":[2.95,2.9,`) {
		t.Errorf("the loss is not among the columns: %s", body)
	}
	if len(s.WorkerRows) != 2 {
		t.Fatalf("got workers %+v, want 2", s.WorkerRows)
	}
	second := s.WorkerRows[1]
	hasSkews := second.ArrivalSkew == 0.1 && len(second.Skews) == 20
	hasGPU := second.GPU != nil && *second.GPU.Busy == .25
	if !hasSkews || !hasGPU || s.WorkerRows[0].Name != "a (host h, cpu:0)" {
		t.Errorf("workers: got %+v", s.WorkerRows)
	}
	if len(s.Events) != 7 || s.Events[4].View == nil || !s.Events[4].View.Warning {
		t.Errorf("event log: got %d events, %+v", len(s.Events), s.Events)
	}
	if g := s.Goodput; g == nil || g.Faults != 1 || g.CommittedSteps != 19 || g.RecoverMedian != 0.2 {
		t.Errorf("goodput: got %+v", g)
	}
	if len(s.Config) != 5 || s.Config[3] != (Setting{"lr", "0.05"}) {
		t.Errorf("configuration: got %+v", s.Config)
	}
	if s.Cluster != "none" {
		t.Errorf("cluster: got %q, want none", s.Cluster)
	}
}

func TestIncompleteRuns(t *testing.T) {
	runs := t.TempDir()
	dir := writeTestRun(t, runs, "half")
	write(t, filepath.Join(runs, "a file"), "")
	if err := os.MkdirAll(filepath.Join(runs, "fresh"), 0o755); err != nil {
		t.Fatal(err)
	}
	write(t, filepath.Join(runs, "fresh", rundir.JobFile), "model: scenenet\nimage-size: \"32\"\n")
	for name, tail := range map[string]string{rundir.MetricsFile: "not JSON\n" + strings.Repeat("x", metrics.MaxLine+9) +
		"\n" + `{"time":"2026-01-02T03:05:00Z","kind":"step","step":{"upd`, rundir.EventsFile: "\n"} {
		f, err := os.OpenFile(filepath.Join(dir, name), os.O_APPEND|os.O_WRONLY, 0)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := f.WriteString(tail); err != nil {
			t.Fatal(err)
		}
		f.Close()
	}
	if err := os.MkdirAll(filepath.Join(runs, "odd", rundir.MetricsFile), 0o755); err != nil { // a folder where a file should be
		t.Fatal(err)
	}
	_, h := serve(t, Config{Runs: runs})
	if s := snapshotOf(t, h, "half"); s.Update != 20 || len(s.Problems) != 1 || !strings.Contains(s.Problems[0], "Skipped 3 invalid lines") {
		t.Errorf("half a line: got update %d, problems %q", s.Update, s.Problems)
	}
	s := snapshotOf(t, h, "fresh")
	if s.State.State != "unknown" || len(s.Problems) != 2 || len(s.Config) != 2 || s.Config[1].Value != "32" || s.Steps.Update == nil {
		t.Errorf("no metrics: got %+v", s)
	}
	status, body := get(t, h.URL+"/api/runs")
	for _, want := range []string{`"name":"half","state":"done"`,
		`"name":"fresh","state":"unknown","model":"scenenet"`, `"name":"odd"`, "is not a regular file"} {
		if status != http.StatusOK || !strings.Contains(body, want) {
			t.Errorf("list: got %d %s, want %s in it", status, body, want)
		}
	}
	if strings.Contains(body, "a file") {
		t.Errorf("a file counts as a run: %s", body)
	}
	if status, body := get(t, h.URL+"/api/runs/odd"); status != http.StatusInternalServerError ||
		!strings.Contains(body, "is not a regular file") {
		t.Errorf("a folder for a file: got %d %s", status, body)
	}
	_, none := serve(t, Config{Runs: filepath.Join(runs, "not", "there")})
	if status, body := get(t, none.URL+"/api/runs"); status != http.StatusOK || !strings.Contains(body, `"runs":[]`) {
		t.Errorf("no folder yet: got %d %s", status, body)
	}
}

// A run that is renamed during training has two names until it ends.
func TestARenamedRunIsListedOnce(t *testing.T) {
	runs := t.TempDir()
	writeTestRun(t, runs, "nice")
	if err := os.Symlink("nice", filepath.Join(runs, "run")); err != nil {
		t.Fatal(err)
	}
	_, h := serve(t, Config{Runs: runs})
	if _, body := get(t, h.URL+"/api/runs"); strings.Count(body, `"name":"run"`) != 1 || strings.Contains(body, `"name":"nice"`) {
		t.Errorf("got %s", body)
	}
}

func TestPathTraversalIsRejected(t *testing.T) {
	outside := t.TempDir()
	runs := filepath.Join(outside, "runs")
	writeTestRun(t, runs, "run")
	writeTestRun(t, outside, "secret")
	write(t, filepath.Join(runs, "run", rundir.SampleImagesFolder, "notes.txt"), "text")
	for link, target := range map[string]string{"link": filepath.Join(outside, "secret"),
		"run/pictures/link.png": filepath.Join(outside, "secret", rundir.JobFile)} {
		if err := os.Symlink(target, filepath.Join(runs, filepath.FromSlash(link))); err != nil {
			t.Fatal(err)
		}
	}
	_, h := serve(t, Config{Runs: runs})
	for _, path := range []string{"/api/runs/..", "/api/runs/..%2fsecret", "/api/runs/%2e%2e%2fsecret",
		"/api/runs/..%5csecret", "/api/runs/%00", "/api/runs/run%2fpictures", "/api/runs/link", "/api/runs/.hidden",
		"/api/runs/run/pictures/..%2fjob.yaml",
		"/api/runs/run/pictures/notes.txt", "/api/runs/run/pictures/link.png", "/api/runs/run/pictures/none.png", "/api/runs/none",
		"/api/runs/none/stream", "/api/nothing", "/static/..%2fweb.go"} {
		r, err := http.NewRequest(http.MethodGet, h.URL, nil)
		if err != nil {
			t.Fatal(err)
		}
		r.URL.Opaque = path
		resp, err := http.DefaultTransport.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		if resp.StatusCode < 300 || strings.Contains(string(body), "secret") && strings.Contains(string(body), "simplenet") {
			t.Errorf("%s: got %d %s", path, resp.StatusCode, body)
		}
	}
	if status, body := get(t, h.URL+"/api/runs/run/pictures/00000010-image-org-image.png"); status != http.StatusOK ||
		body != "\x89PNG picture" {
		t.Errorf("a picture: got %d %q", status, body)
	}
}

func TestPagesAndTheirPolicy(t *testing.T) {
	_, h := serve(t, Config{Runs: t.TempDir()})
	for path, want := range map[string]int{"/": 200, "/runs/x": 200, "/compare": 200, "/favicon.ico": 200, "/static/run.js": 200,
		"/static/vendor/uplot/LICENSE": 200, "/nothing": 404, "/runs/x/y": 404, "/static/": 404} {
		r, err := http.Get(h.URL + path)
		if err != nil {
			t.Fatal(err)
		}
		r.Body.Close()
		if r.StatusCode != want || !strings.Contains(r.Header.Get("Content-Security-Policy"), "script-src 'self';") {
			t.Errorf("%s: got %d, %v", path, r.StatusCode, r.Header)
		}
		if want == 200 {
			tag := r.Header.Get("ETag")
			again, _ := http.NewRequest(http.MethodGet, h.URL+path, nil)
			again.Header.Set("If-None-Match", tag)
			if r, err := http.DefaultClient.Do(again); err != nil || r.StatusCode != http.StatusNotModified {
				t.Errorf("%s again: got %v, %v", path, r, err)
			}
		}
	}
	// No embedded file loads a resource from another host.
	for name, content := range pagesOf(t) {
		for line := range strings.SplitSeq(content, "\n") {
			hasPrefix := func(prefix string) bool { return strings.Contains(line, prefix+"http") }
			isExternal := hasPrefix(`src="`) || hasPrefix(`href="`) || hasPrefix("url(") || hasPrefix("from '")
			if strings.Contains(line, "//") && isExternal {
				t.Errorf("%s loads from another host: %s", name, line)
			}
		}
		hasInline := strings.Contains(content, "<script>") || strings.Contains(content, "style=") || strings.Contains(content, "onclick=")
		if strings.HasSuffix(name, ".html") && hasInline {
			t.Errorf("%s has an inline script or style", name)
		}
	}
}

// pagesOf returns the content of the embedded files, by name.
func pagesOf(t *testing.T) map[string]string {
	t.Helper()
	pages := map[string]string{}
	err := fs.WalkDir(static, "static", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		content, err := static.ReadFile(name)
		pages[name] = string(content)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return pages
}

func TestAccessControl(t *testing.T) {
	runs := t.TempDir()
	writeTestRun(t, runs, "run")
	jobs := &fakeJobs{jobs: []Job{{ID: "job-1", State: "running", Directory: "run"}}}
	_, open := serve(t, Config{Runs: runs, Jobs: jobs})
	_, closed := serveRemote(t, Config{Runs: runs, Jobs: jobs})
	_, named := serve(t, Config{Runs: runs, Jobs: jobs, Hosts: []string{"hub.example:8000"}})
	call := func(address, method string, headers ...string) int {
		r, err := http.NewRequest(method, address, nil)
		if err != nil {
			t.Fatal(err)
		}
		for i := 0; i < len(headers); i += 2 {
			if headers[i] == "Host" {
				r.Host = headers[i+1]
			}
			r.Header.Set(headers[i], headers[i+1])
		}
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		return resp.StatusCode
	}
	for _, c := range []struct {
		what    string
		address string
		method  string
		headers []string
		want    int
	}{
		{"this machine", open.URL + "/api/runs", "GET", nil, 200},
		{"by name", open.URL + "/api/runs", "GET", []string{"Host", "localhost:1"}, 200},
		{"unknown host name", open.URL + "/api/runs", "GET", []string{"Host", "evil.example"}, 403},
		{"by a name that is known", named.URL + "/api/runs", "GET", []string{"Host", "Hub.example"}, 200},
		{"by another one there", named.URL + "/api/runs", "GET", []string{"Host", "evil.example"}, 403},
		{"job action from there", named.URL + "/api/jobs/job-1/explode", "POST", []string{"Origin", "https://hub.example:8000"}, 404},
		{"job action from another port there", named.URL + "/api/jobs/job-1/explode", "POST", []string{"Origin", "https://hub.example"}, 403},
		{"that name with a token", closed.URL + "/api/runs", "GET",
			[]string{"Host", "gpu7.example", "Authorization", "Bearer open sesame"}, 200},
		{"no token", closed.URL + "/api/runs", "GET", nil, 401},
		{"no token, a stream", closed.URL + "/api/runs/run/stream", "GET", nil, 401},
		{"no token, a picture", closed.URL + "/api/runs/run/pictures/00000010-image-org-image.png", "GET", nil, 401},
		{"no token, job action", closed.URL + "/api/jobs/job-1/cancel", "POST", nil, 401},
		{"read-only", closed.URL + "/api/runs", "GET", []string{"Authorization", "Bearer peephole"}, 200},
		{"read-only, job action", closed.URL + "/api/jobs/job-1/cancel", "POST", []string{"Authorization", "Bearer peephole"}, 403},
		{"through a proxy", open.URL + "/api/runs", "GET", []string{"X-Forwarded-For", "192.0.2.1"}, 401},
		{"through another proxy", open.URL + "/api/runs", "GET", []string{"Via", "1.1 caddy"}, 401},
		{"through a third", open.URL + "/api/jobs/job-1/cancel", "POST", []string{"Forwarded", "for=192.0.2.1"}, 401},
		{"a wrong one", closed.URL + "/api/runs", "GET", []string{"Authorization", "Bearer close"}, 401},
		{"the page itself", closed.URL + "/", "GET", nil, 200},
		{"job action from another site", open.URL + "/api/jobs/job-1/cancel", "POST",
			[]string{"Origin", "http://evil.example", "Sec-Fetch-Site", "cross-site"}, 403},
		{"job action by reading", open.URL + "/api/jobs/job-1/cancel", "GET", nil, 404},
		{"an unknown action", open.URL + "/api/jobs/job-1/explode", "POST", nil, 404},
		{"job action", open.URL + "/api/jobs/job-1/pause", "POST", []string{"Origin", open.URL, "Sec-Fetch-Site", "same-origin"}, 200},
	} {
		if got := call(c.address, c.method, c.headers...); got != c.want {
			t.Errorf("%s: got %d, want %d", c.what, got, c.want)
		}
	}
	if len(jobs.actions) != 1 || jobs.actions[0] != "job-1 pause" {
		t.Errorf("got actions %q, want job-1 pause alone", jobs.actions)
	}
	jobs.err = fmt.Errorf("%w: it is done", ErrRefused)
	if got := call(open.URL+"/api/jobs/job-1/pause", "POST"); got != http.StatusConflict {
		t.Errorf("refused by the cluster: got %d, want 409", got)
	}
	jobs.err = errors.New("nobody leads")
	if got := call(open.URL+"/api/jobs/job-1/pause", "POST"); got != http.StatusServiceUnavailable {
		t.Errorf("no leader: got %d, want 503", got)
	}
	_, none := serve(t, Config{Runs: runs})
	if got := call(none.URL+"/api/jobs/job-1/pause", "POST"); got != http.StatusConflict {
		t.Errorf("no cluster: got %d, want 409", got)
	}
}
