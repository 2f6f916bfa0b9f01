// The race detector cannot observe the browser, and the browser driver is slow to compile.
//go:build !race

package web

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/internal/rundir"
	"mp/test/browser"
)

// replaceInLogs applies pairs of old and new text to a run's logs.
func replaceInLogs(t *testing.T, dir string, pairs ...string) {
	for _, name := range rundir.LogFiles() {
		text, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		write(t, filepath.Join(dir, name), strings.NewReplacer(pairs...).Replace(string(text)))
	}
}

func TestSeedTable(t *testing.T) {
	runs := t.TempDir()
	for seed, freeze := range []string{"<i>a</i>", "<i>a</i>", "b"} {
		replaceInLogs(t, writeTestRun(t, runs, fmt.Sprint("run", seed)),
			`"lr":0.05`, fmt.Sprintf(`"name":"grid--x","seed":%d,"freeze":%q`, seed, freeze), `"top1":20`, fmt.Sprint(`"top1":`, 20+10*seed))
	}
	writeTestRun(t, runs, "other")
	_, h := serve(t, Config{Runs: runs})

	t.Run("page", func(t *testing.T) {
		p := browser.Visit(t, browser.Open(t), h.URL+"/table?run=grid", browser.Desktop(false))
		waitForTexts(p, "#results td", "grid--x|25.00 ± 7.07|-|2|<i>a</i>|grid--x|40.00|-|1|b")
		const hasBand = `(c => c.getContext('2d').getImageData(0, 0, c.width, c.height).data.filter((v, i) => i % 4 === 3 && v === 46).length > 2000)` +
			`(document.querySelector('canvas'))` // 46 is its opacity
		p.WaitFor("two seeds have a band", hasBand)
		if n := browser.Eval[int](p, "document.querySelectorAll('main i').length"); n > 0 {
			t.Errorf("%d options were parsed as HTML", n)
		}
		p.Click("#groups input")
		p.WaitFor("one seed has no band", "!"+hasBand)
		checkAccessibility(t, p, "fixture-table")
	})
	t.Run("follows a finished run", func(t *testing.T) {
		get(t, h.URL+"/api/table?run=grid")
		replaceInLogs(t, filepath.Join(runs, "run2"), `"top1":40`, `"top1":41.5`)
		if _, text := get(t, h.URL+"/api/table?run=grid&format=latex"); !strings.Contains(text, `& b & 41.50 & -- & 1 \\`) {
			t.Errorf("got %s", text)
		}
	})
	for query, want := range map[string]int{"run=missing": http.StatusNotFound, "format=pdf": http.StatusBadRequest, "attack=pgd": http.StatusBadRequest} {
		if got, text := get(t, h.URL+"/api/table?"+query); got != want {
			t.Errorf("%s: got %d, %s; want %d", query, got, text, want)
		}
	}
}
