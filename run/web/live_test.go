// The race detector cannot observe the browser, and the browser driver is slow to compile.
//go:build !race

package web

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"mp/internal/jobstate"
	"mp/run/metrics"
	"mp/run/metrics/metricstest"
	"mp/test/browser"
)

const chartsFitJS = `new Promise(f => requestAnimationFrame(() => requestAnimationFrame(() => f(
	[...document.querySelectorAll('.chart canvas')].every(c => Math.abs(c.clientWidth - c.closest('.plot').clientWidth) <= 1)))))`

// logMessage appends a message to a finished run.
func logMessage(t *testing.T, dir string, m metrics.Message) {
	log, err := metrics.NewJSONL(dir)
	mustSucceed(t, err)
	log.Emit(metrics.Event{Time: testStart().Add(time.Hour), Kind: metrics.KindMessage, Message: &m})
	mustSucceed(t, log.Close())
}

func TestPageStaysCurrent(t *testing.T) {
	b := browser.Open(t)
	runs := t.TempDir()
	for _, name := range []string{"a", "b", "c"} {
		writeFinishedRun(t, filepath.Join(runs, name), "")
		replaceInLogs(t, filepath.Join(runs, name), `"train_sha256"`, fmt.Sprintf(`"val_sha256":"%t","train_sha256"`, name == "c"))
	}
	evaluator := &fakeEvaluator{results: newTestResults(4)}
	_, h := serve(t, Config{Runs: runs, Evaluator: evaluator, PollInterval: 20 * time.Millisecond})

	t.Run("charts fit their cards", func(t *testing.T) {
		p := browser.Visit(t, b, h.URL+"/compare?run=a&run=b", browser.Desktop(false))
		waitUntilLive(p)
		for _, control := range []string{
			"[value=update]", "[value=time]", "[value=epoch]", ".chart input", "#curve-choice summary", "[value=val_top1]", "[value=learning_rate]",
		} {
			p.Click(control)
			if !browser.Eval[bool](p, chartsFitJS) {
				t.Errorf("a chart does not fit after a click on %s", control)
			}
		}
	})
	t.Run("other validation images", func(t *testing.T) {
		for other, want := range map[string]bool{"b": true, "c": false} {
			p := browser.Visit(t, b, h.URL+"/compare?run=a&run="+other, browser.Desktop(false))
			waitUntilLive(p)
			if got := browser.Eval[bool](p, "document.getElementById('datasets-differ').hidden"); got != want {
				t.Errorf("with %s: the warning is hidden: %t, want %t", other, got, want)
			}
		}
	})
	t.Run("attacks", func(t *testing.T) {
		p := browser.Visit(t, b, h.URL+"/runs/a#attacks", browser.Desktop(false))
		p.WaitFor("none is stored", "document.getElementById('attacks-none').checkVisibility()")
		recordAttack(t, filepath.Join(runs, "a"), "pgd", 8, 40)
		waitForTexts(p, ".worst-case li, #attacks-none", "pgd (steps 100)40.0 %")

		callModule(p, "attacks.js", "void m.showAttacks('/api/runs/missing')")
		p.WaitFor("a failure is no absence", "document.getElementById('attacks-notes').innerText.includes('cannot be read') && document.getElementById('attacks-none').hidden")
	})
	t.Run("results", func(t *testing.T) {
		p := browser.Visit(t, b, h.URL+"/runs/b#results", browser.Desktop(false))
		p.WaitFor("there are four classes", "document.querySelectorAll('#class-rows tr').length === 4")
		recordAttack(t, filepath.Join(runs, "b"), "pgd", 8, 40)
		evaluator.mu.Lock()
		evaluator.results = newTestResults(5)
		evaluator.results.Version = "newer"
		evaluator.mu.Unlock()
		waitForTexts(p, "#stored-rows th", "pgd")
		waitForTexts(p, "#results-figures > :first-child small", "180 of 250 validation images")
	})
	t.Run("why it ended", func(t *testing.T) {
		dir := filepath.Join(runs, "c")
		logMessage(t, dir, metrics.Message{Topic: "early stop", Text: "stopped early"})
		p := browser.Visit(t, b, h.URL+"/runs/c", browser.Desktop(false))
		waitForTexts(p, "#notes p", "Training stopped early.")
		logMessage(t, dir, metrics.Message{Topic: "job", JobState: jobstate.Failed, Text: "the loss is NaN"})
		waitForTexts(p, "#notes p", "The run failed: the loss is NaN.")
	})
}

func TestUpdatesKeepFocusAndZoom(t *testing.T) {
	b := browser.Open(t)
	l := &metricstest.Log{}
	l.Start(9, 6, nil)
	l.Train(2)
	runs := writeRun(t, l)
	_, h := serve(t, Config{Runs: runs, PollInterval: 20 * time.Millisecond})
	p := browser.Visit(t, b, h.URL+"/", browser.Desktop(false))
	waitUntilLive(p)

	browser.Eval[bool](p, "(window.kept = document.querySelector('#rows a'), kept.focus(), !!(window.before = kept.closest('tr').innerText))")
	written := len(l.Events)
	l.Train(4)
	l.Write(t, filepath.Join(runs, "run"), written)
	mustSucceed(t, os.CopyFS(filepath.Join(runs, "copy"), os.DirFS(filepath.Join(runs, "run"))))
	p.WaitFor("the list has changed", "document.querySelectorAll('#rows a').length === 2 && kept.closest('tr').innerText !== before")
	if !browser.Eval[bool](p, "document.activeElement === kept && kept.title === 'run'") {
		t.Error("the link was replaced, or has lost the focus")
	}

	const extendTwice = `(() => {
		const chart = new m.Chart(document.body, {title: 't', series: [{label: 'y', colour: 'train'}]});
		const columns = [[0, 1, 2, 3], [0, 1, 2, 3]];
		const extend = n => {
			for (const column of columns) column.push(n - 1);
			chart.set(columns);
			return [chart.plot.scales.x.min, chart.plot.scales.x.max].join('-');
		};
		extend(5);
		const unzoomed = extend(6);
		chart.plot.batch(() => chart.plot.setScale('x', {min: 1, max: 3}));
		return [unzoomed, extend(7), extend(8)];
	})()`
	if got, want := callModule(p, "chart.js", extendTwice), "0-5,1-3,1-3"; got != want {
		t.Errorf("got the ranges %s, want %s", got, want)
	}
}
