// The race detector cannot observe the browser, and the browser driver is slow to compile.
//go:build !race

package web

import (
	"fmt"
	"path/filepath"
	"testing"

	"mp/internal/rundir"
	"mp/test/browser"
)

// waitForTexts waits until the visible elements that match selector have these texts, joined by "|".
func waitForTexts(p *browser.Page, selector, want string) {
	p.WaitFor(fmt.Sprintf("%s is %s", selector, want),
		fmt.Sprintf("[...document.querySelectorAll(%q)].filter(e => e.checkVisibility()).map(e => e.textContent).join('|') === %q", selector, want))
}

// enter sets the value of an input, as typing or dragging does.
func enter(p *browser.Page, id, value string) {
	browser.Eval[bool](p, fmt.Sprintf("Object.assign(document.getElementById(%q), {value: %q}).dispatchEvent(new Event('input'))", id, value))
}

func TestResultsTab(t *testing.T) {
	b := browser.Open(t)
	_, address := serveResultsOf(t, &fakeEvaluator{results: newTestResults(4)})
	p := browser.Visit(t, b, address+"/runs/run", browser.Desktop(false))
	p.Click(`.tabs a[href="#results"]`)
	waitForTexts(p, "#matrix tbody td", "40|10|0|0|0|40|10|0|0|0|20|30|10|0|0|40")
	waitForTexts(p, "#class-rows tr:first-child > *", "<i>c2</i> weakest|40.0 %|66.7 %|50.0 %|50|–")
	waitForTexts(p, "#suspects li:first-child .file", "c3/<b>159</b>.jpg|c3/<b>159</b>.jpg")
	p.Click(`#matrix [data-label="2"][data-predicted="3"]`)
	waitForTexts(p, "#cell li:first-child .file", "c2/<b>129</b>.jpg")
	p.Click("#cell-images button")
	waitForTexts(p, "#cell li:nth-child(n+30) .file", "c2/<b>100</b>.jpg")
	p.WaitFor("all images are loaded", "document.querySelectorAll('#attacked img').length === 3 * 6 && [...document.querySelectorAll('[data-tab=results] img')].every(i => i.naturalWidth > 0)")
	if n := browser.Eval[int](p, "document.querySelectorAll('main i, main b').length"); n > 0 {
		t.Errorf("%d names were parsed as HTML", n)
	}
	checkAccessibility(t, p, "fixture-results")

	// A model that has memorised all labels contradicts none.
	memorized := newTestResults(4)
	for i, m := range memorized.Images {
		memorized.Images[i].Predicted = m.Label
	}
	_, address = serveResultsOf(t, &fakeEvaluator{results: memorized})
	p = browser.Visit(t, b, address+"/runs/run#suspects", browser.Desktop(false))
	waitForTexts(p, "#suspects-train p, #uncertain li:first-child .file", "No training image is misclassified.|c3/<b>159</b>.jpg")

	// The size of the page does not depend on the number of classes or images.
	_, address = serveResultsOf(t, &fakeEvaluator{results: newTestResults(1000)})
	p = browser.Visit(t, b, address+"/runs/run#results", browser.Desktop(false))
	waitForTexts(p, "#matrix tbody tr:first-child th", "<i>c2</i>")
	enter(p, "class-search", "C777")
	waitForTexts(p, "#class-rows th", "<i>c777</i>")
	p.Click("#class-rows button")
	waitForTexts(p, "#matrix tbody tr:first-child :is(th, button)", "<i>c777</i>|40|10")
	waitForTexts(p, "#cell li:first-child .file", "c777/<b>38859</b>.jpg")
	if n := browser.Eval[int](p, "document.querySelectorAll('*').length"); n > 4000 {
		t.Errorf("the page has %d elements with 1,000 classes and 50,000 images", n)
	}
	p.Screenshot("fixture-results-1000-classes")
}

func TestChartsAndListOfRuns(t *testing.T) {
	b := browser.Open(t)
	runs := t.TempDir()
	writeTestRun(t, runs, "run")
	for name, job := range map[string]string{"a10": "data: /x/birds\nmodel: resnet18\n", "a9": "data: cats\nmodel: scenenet\n"} {
		dir := writeTestRun(t, runs, name)
		write(t, filepath.Join(dir, rundir.JobFile), job)
		write(t, filepath.Join(dir, rundir.EventsFile), "")
		write(t, filepath.Join(dir, rundir.MetricsFile), "")
	}
	_, h := serve(t, Config{Runs: runs})
	p := browser.Visit(t, b, h.URL+"/", browser.Desktop(false))
	waitUntilLive(p)
	waitForTexts(p, "#rows tr:last-child td:nth-child(10)", "2.500") // the mean of the last epoch, not its last step
	p.Click("[data-sort=name] button")
	waitForTexts(p, "#rows a", "a9|a10|run")
	p.Click("[data-sort=dataset] button")
	p.Click("[data-sort=dataset] button")
	waitForTexts(p, "#rows td:nth-child(6)", "d|cats|birds")
	enter(p, "search", "ResNet birds")
	waitForTexts(p, "#rows a", "a10")
	p.Click("#rows a")
	waitForTexts(p, "#curves-note, .chart h3", "No step reported yet.")

	p = browser.Visit(t, b, h.URL+"/runs/run", browser.Desktop(false))
	waitForTexts(p, ".chart h3", "Loss|Accuracy|Top-5 accuracy|Learning rate")
	const smoothed = "#charts .chart:first-child .u-series:nth-child(3) .u-value"
	enter(p, "smoothing", "0")
	waitForTexts(p, smoothed, "2.000")
	enter(p, "smoothing", "0.5") // a line with slope -0.05 lags by one step
	waitForTexts(p, smoothed, "2.050")
	const canvas = "document.querySelector('#charts canvas').toDataURL()"
	linear := browser.Eval[string](p, canvas)
	p.Click("#charts .chart:first-child input")
	p.WaitFor("the axis is logarithmic", fmt.Sprintf("%s !== %q", canvas, linear))
	const ticks = "import('../static/scales.js').then(m => [[0.9, 2.1], [0.15, 30], [2e-7, 0.02]].map(r => m.logTicks(...r).map(m.formatLogTick)).join('|'))"
	if got, want := browser.Eval[string](p, ticks), "1,1.5,2|0.2,0.5,1,2,5,10,20|1e-6,1e-5,1e-4,0.001,0.01"; got != want {
		t.Errorf("got ticks %s, want %s", got, want)
	}
	p.Click(`.tabs a[href="#cluster"]`)
	waitForTexts(p, ".chart h3", "Images per second|Data wait, % of the time")
	p.Click(`.tabs a[href="#results"]`)
	waitForTexts(p, "#results-status code", "mp ui "+filepath.Join(runs, "run"))
	for _, what := range p.Errors() {
		t.Errorf("browser error: %s", what)
	}
}
