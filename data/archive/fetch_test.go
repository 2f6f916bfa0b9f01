package archive

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"mp/data"
	"mp/data/datatest"
	"mp/test/testutil"
)

// mirror is an HTTP server for one file, with injectable faults.
type mirror struct {
	mu sync.Mutex
	faults
	requests atomic.Int64
	sent     atomic.Int64
}

type faults struct {
	content  []byte
	etag     string
	noRanges bool
	noLength bool
	cutAfter int64 // bytes of a response after which the connection is dropped; 0: never
	status   int   // status of every response; 0: serve the file
	hang     time.Duration
}

// change modifies the faults for subsequent requests.
func (m *mirror) change(f func(*faults)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f(&m.faults)
}

func (server *mirror) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	server.requests.Add(1)
	server.mu.Lock()
	m := server.faults
	server.mu.Unlock()
	if m.status != 0 {
		w.WriteHeader(m.status)
		return
	}
	if m.etag != "" {
		w.Header().Set("ETag", m.etag)
	}
	out := &truncatingWriter{w, m, &server.sent, r.Context()}
	switch {
	case m.noRanges || m.noLength:
		if !m.noLength {
			w.Header().Set("Content-Length", fmt.Sprint(len(m.content)))
		}
		for b := m.content; len(b) > 0; b = b[min(len(b), 1000):] {
			out.Write(b[:min(len(b), 1000)])
		}
	default:
		http.ServeContent(out, r, "data.tar.gz", time.Time{}, bytes.NewReader(m.content))
	}
}

// truncatingWriter drops the connection after cutAfter bytes.
type truncatingWriter struct {
	http.ResponseWriter
	m    faults
	sent *atomic.Int64
	ctx  context.Context // cancelled when the client disconnects
}

func (b *truncatingWriter) Write(p []byte) (int, error) {
	left := int64(len(p))
	if b.m.cutAfter > 0 {
		left = min(left, b.m.cutAfter)
	}
	n, err := b.ResponseWriter.Write(p[:left])
	b.sent.Add(int64(n))
	if b.m.cutAfter > 0 {
		b.ResponseWriter.(http.Flusher).Flush()
		select {
		case <-time.After(b.m.hang):
		case <-b.ctx.Done():
		}
		panic(http.ErrAbortHandler)
	}
	return n, err
}

func startMirror(t *testing.T, m *mirror) string {
	t.Helper()
	s := httptest.NewServer(m)
	t.Cleanup(s.Close)
	return s.URL + "/data.tar.gz"
}

func testContent(seed uint64) []byte {
	b := make([]byte, 100_000)
	r := data.NewRand(seed)
	for i := range b {
		b[i] = byte(r.Uint64())
	}
	return b
}

// fetchInto fetches with short retry delays, and checks that the file exists only if it is correct.
func fetchInto(t *testing.T, dir string, c FetchConfig, want []byte) (FetchResult, error) {
	t.Helper()
	c.Path, c.RetryDelay = filepath.Join(dir, "data.tar.gz"), time.Millisecond
	got, err := Fetch(context.Background(), c)
	content, readErr := os.ReadFile(c.Path)
	switch {
	case err != nil && readErr == nil:
		t.Errorf("the file exists despite error %v", err)
	case err == nil:
		if !bytes.Equal(content, want) {
			t.Errorf("got %d bytes that differ from the server's %d", len(content), len(want))
		}
		if got.Bytes != int64(len(want)) || got.SHA256 != fmt.Sprintf("%x", sha256.Sum256(want)) {
			t.Errorf("got %+v", got)
		}
		datatest.WantDirEntries(t, dir, "data.tar.gz")
	}
	return got, err
}

func TestFetch(t *testing.T) {
	m := &mirror{faults: faults{content: testContent(1), etag: `"1"`}}
	url, dir := startMirror(t, m), t.TempDir()
	var last, total int64
	sum := fmt.Sprintf("%X", sha256.Sum256(m.content))
	got, err := fetchInto(t, dir, FetchConfig{URLs: []string{url}, SHA256: sum, Progress: func(d, n int64) { last, total = d, n }}, m.content)
	if err != nil || got.Existed || got.Resumed != 0 {
		t.Errorf("got %+v, %v", got, err)
	}
	if last != 100_000 || total != 100_000 {
		t.Errorf("progress ended at %d of %d", last, total)
	}
	got, err = fetchInto(t, dir, FetchConfig{URLs: []string{url}}, m.content)
	if err != nil || !got.Existed || m.requests.Load() != 1 {
		t.Errorf("again: got %+v, %v, %d requests", got, err, m.requests.Load())
	}
	wrongSum := FetchConfig{URLs: []string{url}, Path: filepath.Join(dir, "data.tar.gz"), SHA256: strings.Repeat("0", 64)}
	_, err = Fetch(context.Background(), wrongSum)
	datatest.WantError(t, err, "already exists with SHA-256", "delete it")
}

func TestFetchResumesAfterDisconnect(t *testing.T) {
	m := &mirror{faults: faults{content: testContent(1), etag: `"1"`, cutAfter: 30_000}}
	got, err := fetchInto(t, t.TempDir(), FetchConfig{URLs: []string{startMirror(t, m)}}, m.content)
	if err != nil {
		t.Fatal(err)
	}
	if n := m.requests.Load(); n != 4 {
		t.Errorf("got %d requests, want 4", n)
	}
	if n := m.sent.Load(); n != 100_000 {
		t.Errorf("the server sent %d bytes, want each byte once", n)
	}
	if got.Resumed != 0 {
		t.Errorf("resumed %d bytes of an earlier call", got.Resumed)
	}
}

// stopHalfway starts a download and cancels it after 30,000 bytes.
func stopHalfway(t *testing.T, dir, url string) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	c := FetchConfig{URLs: []string{url}, Path: filepath.Join(dir, "data.tar.gz"), RetryDelay: time.Millisecond}
	c.Progress = func(done, _ int64) {
		if done >= 30_000 {
			cancel()
		}
	}
	_, err := Fetch(ctx, c)
	if !errors.Is(err, context.Canceled) || errors.Is(err, data.ErrData) {
		t.Fatalf("interrupted: got %v", err)
	}
	datatest.WantError(t, err, "run the same command to resume")
	datatest.WantDirEntries(t, dir, "data.tar.gz.part", "data.tar.gz.part.json")
}

func TestFetchResumesAfterInterrupt(t *testing.T) {
	m := &mirror{faults: faults{content: testContent(1), etag: `"1"`, cutAfter: 30_000}}
	url, dir := startMirror(t, m), t.TempDir()
	stopHalfway(t, dir, url)
	m.change(func(f *faults) { f.cutAfter = 0 })
	got, err := fetchInto(t, dir, FetchConfig{URLs: []string{url}}, m.content)
	if err != nil || got.Resumed < 30_000 || m.sent.Load() != 100_000 {
		t.Errorf("got %+v, %v after %d bytes sent", got, err, m.sent.Load())
	}
}

func TestFetchRestartsIfFileChanged(t *testing.T) {
	for name, change := range map[string]func(*faults){
		"other content, other tag": func(m *faults) { m.content, m.etag = testContent(2), `"2"` },
		"other size, weak tag":     func(m *faults) { m.content, m.etag = testContent(2)[:90_000], `W/"1"` },
		"shorter than received":    func(m *faults) { m.content, m.etag = testContent(2)[:100], `"2"` },
		"no ranges any more":       func(m *faults) { m.noRanges = true },
	} {
		t.Run(name, func(t *testing.T) {
			m := &mirror{faults: faults{content: testContent(1), etag: `"1"`, cutAfter: 30_000}}
			if strings.Contains(name, "weak") {
				m.etag = `W/"1"`
			}
			url, dir := startMirror(t, m), t.TempDir()
			stopHalfway(t, dir, url)
			m.change(func(f *faults) { f.cutAfter = 0; change(f) })
			if _, err := fetchInto(t, dir, FetchConfig{URLs: []string{url}}, m.content); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestFetchWithoutRangesOrLength(t *testing.T) {
	for _, f := range []faults{{noRanges: true}, {noLength: true}, {noLength: true, etag: `"1"`}} {
		m := &mirror{faults: f}
		m.content = testContent(3)
		if _, err := fetchInto(t, t.TempDir(), FetchConfig{URLs: []string{startMirror(t, m)}}, m.content); err != nil {
			t.Error(err)
		}
	}
	m := &mirror{faults: faults{content: testContent(3), noRanges: true, cutAfter: 30_000}}
	_, err := fetchInto(t, t.TempDir(), FetchConfig{URLs: []string{startMirror(t, m)}, MaxAttempts: 3}, m.content)
	datatest.WantError(t, err, "3 consecutive attempts failed")
	if errors.Is(err, data.ErrData) {
		t.Errorf("a lost connection is reported as ErrData: %v", err)
	}
}

func TestFetchTimesOutIdleConnection(t *testing.T) {
	m := &mirror{faults: faults{content: testContent(4), etag: `"1"`, cutAfter: 60_000, hang: 5 * time.Minute}}
	start := time.Now()
	c := FetchConfig{URLs: []string{startMirror(t, m)}, IdleTimeout: 100 * time.Millisecond}
	if _, err := fetchInto(t, t.TempDir(), c, m.content); err != nil {
		t.Error(err)
	}
	if d := time.Since(start); d > m.hang {
		t.Errorf("waited %v for a silent server", d)
	}
}

func TestFetchRefuses(t *testing.T) {
	m := &mirror{faults: faults{content: testContent(5)}}
	url, dir := startMirror(t, m), t.TempDir()
	wantRejected := func(c FetchConfig, parts ...string) {
		t.Helper()
		c.RetryDelay = time.Millisecond
		if c.Path == "" {
			c.Path = filepath.Join(dir, "x")
		}
		_, err := Fetch(context.Background(), c)
		datatest.WantError(t, err, parts...)
		if !errors.Is(err, data.ErrData) {
			t.Errorf("error %v is not ErrData", err)
		}
		datatest.WantDirEntries(t, dir)
	}
	wantRejected(FetchConfig{URLs: []string{url}, SHA256: strings.Repeat("ab", 32)}, "have SHA-256", "discarded")
	wantRejected(FetchConfig{URLs: []string{url}, Path: filepath.Join(dir, "none", "x")}, "no such file")
	wantRejected(FetchConfig{URLs: []string{"ftp://example.com/x"}}, "http://")
	wantRejected(FetchConfig{URLs: []string{"::"}}, "::")
	wantRejected(FetchConfig{URLs: []string{url}, SHA256: "abcd"}, "64 hexadecimal digits", "--sha256")
	m.change(func(f *faults) { f.status = http.StatusNotFound })
	wantRejected(FetchConfig{URLs: []string{url}}, "404", "--url")
	m.change(func(f *faults) { f.status = http.StatusServiceUnavailable })
	_, err := Fetch(context.Background(), FetchConfig{URLs: []string{url}, Path: filepath.Join(dir, "x"), RetryDelay: time.Millisecond})
	datatest.WantError(t, err, "5 consecutive attempts failed", "503", "--url")
	if errors.Is(err, data.ErrData) {
		t.Errorf("a busy server is reported as ErrData: %v", err)
	}
	datatest.WantDirEntries(t, dir)
}

func TestFetchTriesEveryAddress(t *testing.T) {
	content := datatest.Gzip(t, testContent(6))
	good := &mirror{faults: faults{content: content, etag: `"1"`, cutAfter: 30_000}}
	gone := &mirror{faults: faults{status: http.StatusNotFound}}
	page := &mirror{faults: faults{content: []byte("<html>The data has moved</html>")}}
	closed := "http://" + testutil.FreeAddress(t) + "/data.tar.gz"
	urls := []string{closed, startMirror(t, gone), startMirror(t, page), startMirror(t, good)}

	// An interrupted download resumes from its own URL, without contacting the others.
	dir := t.TempDir()
	stopHalfway(t, dir, urls[3])
	good.change(func(f *faults) { f.cutAfter = 0 })
	got, err := fetchInto(t, dir, FetchConfig{URLs: urls, Archive: true}, content)
	resumedLastURL := got.Resumed >= 30_000 && got.URL == urls[3]
	if err != nil || !resumedLastURL || gone.requests.Load() != 0 {
		t.Errorf("got %+v, %v, and %d requests to another address", got, err, gone.requests.Load())
	}

	got, err = fetchInto(t, t.TempDir(), FetchConfig{URLs: urls, Archive: true}, content)
	if err != nil || got.URL != urls[3] || !got.Unverified {
		t.Errorf("got %+v, %v", got, err)
	}
	if n := gone.requests.Load(); n != 1 {
		t.Errorf("got %d requests to the mirror that returns 404, want 1", n)
	}
	_, err = fetchInto(t, t.TempDir(), FetchConfig{URLs: urls[:3], Archive: true}, nil)
	datatest.WantError(t, err, "2 consecutive attempts failed", "connection refused", "404", "is not an archive", "--url")
	if n := strings.Count(fmt.Sprint(err), "--url"); n != 1 {
		t.Errorf("the advice occurs %d times: %v", n, err)
	}
}

func TestFetchReportsUnverifiedDownload(t *testing.T) {
	m := &mirror{faults: faults{content: testContent(7)}}
	secure := httptest.NewTLSServer(m)
	t.Cleanup(secure.Close)
	sum := fmt.Sprintf("%x", sha256.Sum256(m.content))
	for _, c := range []struct {
		FetchConfig
		plain bool
	}{
		{FetchConfig{URLs: []string{startMirror(t, m)}}, true},
		{FetchConfig{URLs: []string{startMirror(t, m)}, SHA256: sum}, false},
		{FetchConfig{URLs: []string{secure.URL}, Client: secure.Client()}, false},
	} {
		if got, err := fetchInto(t, t.TempDir(), c.FetchConfig, m.content); err != nil || got.Unverified != c.plain {
			t.Errorf("%v: got %+v, %v", c.URLs, got, err)
		}
	}
}
