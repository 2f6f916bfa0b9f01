package web

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"regexp"
	"strings"
	"testing"
)

// startProxy serves address under a path prefix, as notebook servers do, and returns the proxied
// URL.
func startProxy(t *testing.T, address string) string {
	t.Helper()
	const path = "/user/ann/proxy/7080"
	to, err := url.Parse(address)
	if err != nil {
		t.Fatal(err)
	}
	proxy := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(to)
		r.SetXForwarded()
	}}
	mux := http.NewServeMux()
	mux.Handle(path+"/", http.StripPrefix(path, proxy))
	h := httptest.NewServer(mux)
	t.Cleanup(h.Close)
	return h.URL + path
}

var (
	linkPattern   = regexp.MustCompile(`(?:href|src|action)="([^"]*)"`)
	importPattern = regexp.MustCompile(`from '([^']*)'`)
)

// Every URL in a page resolves within the proxy's path prefix.
func TestPagesUseRelativeURLs(t *testing.T) {
	runs := t.TempDir()
	writeTestRun(t, runs, "run")
	_, h := serveRemote(t, Config{Runs: runs})
	top := startProxy(t, h.URL)
	visited := map[string]bool{}
	var look func(from, address string)
	look = func(from, address string) {
		base, err := url.Parse(from)
		if err != nil {
			t.Fatal(err)
		}
		there, err := base.Parse(address)
		if err != nil {
			t.Fatal(err)
		}
		if visited[there.Path] {
			return
		}
		visited[there.Path] = true
		r, err := http.Get(there.String())
		if err != nil {
			t.Fatal(err)
		}
		defer r.Body.Close()
		text, err := io.ReadAll(r.Body)
		if want := map[bool]int{false: http.StatusOK, true: http.StatusNotFound}[strings.Contains(address, "nothing")]; err != nil ||
			r.StatusCode != want {
			t.Errorf("%s links to %s: got %d, %v", from, address, r.StatusCode, err)
		}
		if strings.Contains(there.Path, "/vendor/") {
			return
		}
		names := linkPattern
		if strings.HasSuffix(there.Path, ".js") {
			names = importPattern
			if found := regexp.MustCompile("['`]/(api|runs|compare|static)\\b").Find(text); found != nil {
				t.Errorf("%s requests the absolute path %s", there.Path, found)
			}
		}
		for _, found := range names.FindAllStringSubmatch(string(text), -1) {
			look(there.String(), found[1])
		}
	}
	for _, page := range []string{"/", "/runs/run", "/compare?run=run", "/nothing", "/runs/run/nothing/deep"} {
		look(top, top+page)
	}
	if len(visited) < 20 {
		t.Errorf("visited only %d files: %v", len(visited), visited)
	}
}
