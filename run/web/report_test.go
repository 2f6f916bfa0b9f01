package web

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/run/report"
	"mp/test/browser"
)

// The test is here because the tests of package report run without a browser.
func TestReportTablesFitThePage(t *testing.T) {
	const fixture = "../report/testdata/run"
	options, err := os.ReadFile(filepath.Join(fixture, "job.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	var runs []report.Input
	for i := range 9 {
		dir := filepath.Join(t.TempDir(), fmt.Sprint("20260102-030000-convnext_tiny_with_strong_augmentation_", i))
		if err := os.CopyFS(dir, os.DirFS(fixture)); err != nil {
			t.Fatal(err)
		}
		dataset := fmt.Sprint(strings.Repeat("/a_long_folder", 12), i)
		if err := os.WriteFile(filepath.Join(dir, "job.yaml"), []byte(strings.ReplaceAll(string(options), "miniplaces", dataset)), 0o644); err != nil {
			t.Fatal(err)
		}
		runs = append(runs, report.Input{Directory: dir})
	}
	chromium := browser.Open(t)
	for _, n := range []int{1, len(runs)} {
		document, _, err := report.Make(report.Request{Runs: runs[:n]})
		if err != nil {
			t.Fatal(err)
		}
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _ = document.HTML(w) }))
		t.Cleanup(server.Close)
		p := browser.Visit(t, chromium, server.URL, browser.Desktop(false))
		p.WaitFor("the tables", `document.querySelectorAll('.scroll').length > 3`)
		const overflowing = `[...document.querySelectorAll('body, .scroll, pre')].filter(e => e.scrollWidth > e.clientWidth).map(e => e.innerText.slice(0, 60))`
		if wide := browser.Eval[[]string](p, overflowing); len(wide) > 0 {
			t.Errorf("%d runs: wider than the page: %q", n, wide)
		}
	}
}
