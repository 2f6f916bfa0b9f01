// The race detector cannot observe the browser, and the browser driver is slow to compile.
//go:build !race

package web

import (
	"net/http"
	"path/filepath"
	"testing"

	"mp/run/result"
	"mp/test/browser"
)

func TestStoredResults(t *testing.T) {
	runs := t.TempDir()
	dir := writeTestRun(t, runs, "a")
	write(t, filepath.Join(dir, "attack.json"), `{"rows":[{"attack":"<i>pgd","top1":12.5,"clean_top1":50}]}`)
	write(t, filepath.Join(dir, "<i>pgd.png"), "sheet")
	write(t, filepath.Join(dir, "evaluate.json"), `{"top1":99}`)
	store := result.Read(dir, nil)
	if err := store.Withdraw([]string{store.Records[1].ID}); err != nil {
		t.Fatal(err)
	}
	_, h := serve(t, Config{Runs: runs})

	p := browser.Visit(t, browser.Open(t), h.URL+"/runs/a#results", browser.Desktop(false))
	waitForTexts(p, "#stored-rows tr > :nth-child(-n+2)", "<i>pgd|top-1 12.50 % attacked, 50.00 % clean")
	p.Click("#stored-others summary")
	waitForTexts(p, "#stored-other-rows th", "accuracy")

	link := browser.Eval[string](p, "document.querySelector('#stored-rows a').href")
	if _, got := get(t, link); got != "sheet" {
		t.Errorf("got %q, want the sheet", got)
	}
	if code, _ := get(t, link+"1"); code != http.StatusNotFound {
		t.Errorf("got %d for a missing sheet", code)
	}
}
