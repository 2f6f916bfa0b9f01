//go:build !race

package web

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"mp/run/metrics"
	"mp/run/result"
	"mp/test/browser"
)

// callModule returns the text of a JavaScript expression, in which m is one of the page's modules.
func callModule(p *browser.Page, module, expression string) string {
	browser.Eval[any](p, fmt.Sprintf(`(window.called = null, import(new URL(%q, document.querySelector('script[type=module]').src))
		.then(m => { window.called = String(%s) }), null)`, module, expression))
	p.WaitFor("the module is called", "window.called !== null")
	return browser.Eval[string](p, "window.called")
}

func visitRun(t *testing.T) *browser.Page {
	b := browser.Open(t)
	runs := t.TempDir()
	writeTestRun(t, runs, "run")
	_, h := serve(t, Config{Runs: runs})
	p := browser.Visit(t, b, h.URL+"/runs/run", browser.Desktop(false))
	waitUntilLive(p)
	return p
}

func TestPageRoundsLikeTheReport(t *testing.T) {
	p := visitRun(t)
	for _, v := range []float64{65.625, 65.875, 2.675, 0.005, 6.25, 99.75, 12.5, 99.5, 0.5, -0.125, 100} {
		for digits := range 3 {
			got := callModule(p, "format.js", fmt.Sprintf("m.percent(%v, %d)", v, digits))
			if want := result.FormatFloat(v, digits) + " %"; got != want {
				t.Errorf("%v: got %s, want %s", v, got, want)
			}
		}
	}
}

func TestTimelineShowsTheLossOfTheLastWorker(t *testing.T) {
	const draw = `(() => {
		const view = (seconds, view) => ({time: new Date(1000 * seconds).toISOString(), view});
		const members = [{name: 'a', shards: [0]}];
		const story = [view(0, {members}), view(5, {members: null}), view(10, {members: [], warning: true}), view(90, {members})];
		m.Timeline.prototype.lanes.call({run: {story, validations: [], newest: 100000}});
		return ['.span', '.fault'].map(kind => document.querySelectorAll('#lanes ' + kind).length);
	})()`
	if got := callModule(visitRun(t), "timeline.js", draw); got != "2,1" {
		t.Errorf("got %s bars and faults, want 2,1", got)
	}
}

func TestPageShowsNoAccuracyOfAnUnsupervisedRun(t *testing.T) {
	var r Run
	r.applySpec([]byte(`{"outputs": "{}"}`))
	r.Best = &metrics.Validation{Epoch: 1, Images: 8, Loss: 0.25}
	summary, _ := json.Marshal(r)

	card := fmt.Sprintf("m.learningAnswers({...%s, steps: {loss: []}})[0].textContent", summary)
	if got := callModule(visitRun(t), "answers.js", card); !strings.HasPrefix(got, "Validation loss0.25") {
		t.Errorf("got the card %q, want the validation loss", got)
	}
}
