// Compiling the browser's driver with the race detector is slow.
//go:build !race

package training

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/chromedp/chromedp/kb"

	"mp/internal/exitcode"
	"mp/internal/process"
	"mp/internal/quantity"
	"mp/internal/rundir"
	"mp/run/metrics"
	"mp/test/browser"
	"mp/test/cmdtest"
	"mp/test/testenv"
	"mp/test/testutil"
)

// A browser follows a run with three workers, one of which is killed, and pauses and resumes it.
// The page must match the run's files, also after mp train has exited and a coordinator serves the
// page.
func TestPageOfARealRun(t *testing.T) {
	testenv.Long(t)
	b := browser.Open(t)
	args, _ := cmdtest.TrainArgs(t, 80)
	dir := t.TempDir()
	runs := filepath.Join(dir, "runs")
	baseline := cmdtest.Train(t, append(args, "--runs", runs, "--epochs", "2", "--name", "calm", "--workers", "1", "--http", "none")...)
	// The run lasts until the test stops it: a short one could finish before a slow browser saw it.
	// Label smoothing keeps the loss within the range of formatLikePage.
	args = append(args, "--runs", runs, "--workers", "3", "--epochs", "2000", "--print-freq", "5", "--label-smoothing", "0.1",
		"--http", "127.0.0.1:0", "--adversarial", "fgsm-rs", "--adv-watch-images", "16", "--name", "hurt")
	p, err := process.Start(process.Config{Name: "mp train", Program: os.Args[0], Log: filepath.Join(dir, "train.log"), Args: args})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Signal(syscall.SIGKILL); <-p.Done })
	address := waitForPageURL(t, p)
	overview := browser.Visit(t, b, address, browser.Desktop(false))
	overview.WaitFor("the run is listed", "document.querySelector('#now-list a')")
	name := overview.Text("#now-list a")
	run := filepath.Join(runs, name)
	page := browser.Visit(t, b, address+"runs/"+name, browser.Desktop(false))
	live := "document.getElementById('link').textContent === 'live'"
	page.WaitFor("it is live", live)
	page.WaitFor("there are steps", "document.querySelector('#progress-text').innerText.startsWith('Epoch')")
	// The job can start without a very slow worker, and losing one that has not joined is no fault.
	working := "[...document.querySelectorAll('#worker-rows td:nth-child(4)')].filter(shards => /^[0-9]/.test(shards.textContent)).length === 3"
	page.WaitFor("three workers have shards", working)
	var workers []int
	testutil.WaitUntil(t, "the workers are listed", func() bool { workers = childPIDs(p.Pid); return len(workers) == 3 })
	if err := syscall.Kill(workers[0], syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	page.WaitFor("the failure is shown", "document.querySelector('#story li.bad')?.innerText.includes('vanished')")
	page.WaitFor("three workers have shards again", working)
	page.WaitFor("their step times are shown", "!document.getElementById('step-time').hidden && document.querySelectorAll('#step-rows .meter').length === 3 * 4")
	clickControl := func(button int) {
		browser.Eval[any](page, fmt.Sprintf("document.querySelectorAll('#controls button')[%d].focus() ?? null", button))
		page.Press(kb.Enter)
		page.WaitFor("the confirmation dialog is open", "document.getElementById('confirm')?.open")
		page.Click("#confirm-yes")
	}
	clickControl(0)
	page.WaitFor("the job is paused", "document.getElementById('state').innerText === 'paused'")
	screenshot := func(p *browser.Page, what string) {
		for word, look := range map[string]browser.Viewport{"desktop-light": browser.Desktop(false), "desktop-dark": browser.Desktop(true), "phone-light": browser.Phone(false), "phone-dark": browser.Phone(true)} {
			p.SetViewport(look)
			p.WaitFor("it is drawn", "new Promise(f => requestAnimationFrame(() => requestAnimationFrame(() => f(true))))")
			p.Screenshot(what + "-" + word)
		}
		p.SetViewport(browser.Desktop(false))
	}
	screenshot(page, "paused")
	page.WaitFor("the Resume button is shown", "document.querySelector('#controls button').innerText === 'Resume'")
	clickControl(0)
	page.WaitFor("training has resumed", "document.getElementById('state').innerText === 'training'")
	page.WaitFor("an epoch is validated", "document.querySelector('#epoch-rows td:nth-child(7)')?.textContent.match(/[0-9]/)")
	screenshot(page, "training")
	screenshot(overview, "overview")
	if err := syscall.Kill(p.Pid, syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	<-p.Done
	if p.Code != exitcode.Drained {
		t.Fatalf("training exited with %d:\n%s", p.Code, strings.Join(process.LastLines(p.Log, 20), "\n"))
	}
	page.WaitFor("the page shows that mp has exited", "document.getElementById('link').textContent.includes('mp has exited')")
	checkPageMatchesRun(t, page, run)
	ledger := page.Text("#ledger-note")
	if m := regexp.MustCompile(`^([1-9]\d*) of (\d+) complete epochs? verified`).FindStringSubmatch(ledger); m == nil || m[1] != m[2] {
		t.Errorf("ledger: %q", ledger)
	}
	screenshot(page, "stopped")

	// A coordinator serves the same directory at the same address. The open page reconnects, and a
	// new page shows the same data.
	t.Setenv("MP_TOKEN", "")
	c, err := process.Start(process.Config{Name: "mp coordinator", Program: os.Args[0], Log: filepath.Join(dir, "coordinator.log"), Args: []string{"coordinator",
		"--listen", "127.0.0.1:0", "--data-dir", filepath.Join(dir, "coordinator"), "--runs", runs, "--http", strings.Trim(strings.TrimPrefix(address, "http://"), "/")}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Signal(syscall.SIGTERM); <-c.Done })
	page.WaitFor("it is live again", live)
	checkPageMatchesRun(t, page, run)
	fresh := browser.Visit(t, b, address+"runs/"+name, browser.Desktop(false))
	fresh.WaitFor("it is live", live)
	checkPageMatchesRun(t, fresh, run)
	finished := browser.Visit(t, b, address+"runs/"+filepath.Base(baseline.Directory), browser.Desktop(false))
	finished.WaitFor("the baseline is done", "document.getElementById('state').innerText === 'done'")
	both := browser.Visit(t, b, address+"compare?run="+name+"&run="+filepath.Base(baseline.Directory), browser.Desktop(false))
	both.WaitFor("it is drawn", "document.querySelectorAll('#charts canvas').length >= 4") // held-out images add one
	if got := both.Text("#differences"); !strings.Contains(got, "adversarial") || !strings.Contains(got, "fgsm-rs") || strings.Contains(got, "batch-size") {
		t.Errorf("differences: %q", got)
	}
	screenshot(both, "compare")
	for _, p := range []*browser.Page{overview, page, fresh, finished, both} {
		for _, what := range p.Errors() {
			if !strings.Contains(what, "net::ERR") { // expected while no server was running
				t.Errorf("browser error: %s", what)
			}
		}
	}
}

// waitForPageURL returns the URL of the web page that `mp train` prints.
func waitForPageURL(t *testing.T, p *process.Process) string {
	t.Helper()
	address := ""
	testutil.WaitUntil(t, "training prints the page's address", func() bool {
		select {
		case <-p.Done:
			t.Fatalf("training exited: %s\n%s", p.Cause, strings.Join(process.LastLines(p.Log, 20), "\n"))
		default:
		}
		text, _ := os.ReadFile(p.Log)
		if m := regexp.MustCompile(`(?m)^web page: (http://\S+)$`).FindSubmatch(text); m != nil {
			address = string(m[1])
		}
		return address != ""
	})
	return address
}

// checkPageMatchesRun checks that the page shows every epoch, event and point of the loss curve in
// the run's files.
func checkPageMatchesRun(t *testing.T, p *browser.Page, run string) {
	t.Helper()
	var steps []*metrics.Step
	want := map[int][]string{}
	row := func(epoch int) []string {
		if want[epoch] == nil {
			want[epoch] = slices.Repeat([]string{"–"}, 6) // the run may stop before a validation
		}
		return want[epoch]
	}
	for _, e := range testutil.Events(t, filepath.Join(run, rundir.MetricsFile)) {
		switch {
		case e.Step != nil:
			steps = append(steps, e.Step)
		case e.Epoch != nil:
			copy(row(e.Epoch.Epoch), []string{formatLikePage(float64(e.Epoch.Loss)), fmt.Sprintf("%.2f %%", e.Epoch.Top1), fmt.Sprintf("%.2f %%", e.Epoch.Top5)})
		case e.Validation != nil:
			copy(row(e.Validation.Epoch)[3:], []string{formatLikePage(float64(e.Validation.Loss)), fmt.Sprintf("%.2f %%", e.Validation.Top1), fmt.Sprintf("%.2f %%", e.Validation.Top5)})
		}
	}
	rows := browser.Eval[[][]string](p, "[...document.querySelectorAll('#epoch-rows tr')].map(r => [...r.children].map(c => c.textContent))")
	if len(rows) != len(want) {
		t.Errorf("the page has %d epochs, the files %d", len(rows), len(want))
	}
	for _, got := range rows {
		epoch, _ := strconv.Atoi(got[0])
		if w := want[epoch]; w == nil || fmt.Sprint(w) != fmt.Sprint([]string{got[1], got[2], got[3], got[6], got[7], got[8]}) {
			t.Errorf("epoch %d: the page has %v, the files %v", epoch, got, w)
		}
	}
	browser.Eval[any](p, "document.querySelector('.chart .plot').focus() ?? null")
	walk := browser.Eval[[]string](p, `(async () => {
	  const plot = document.querySelector('.chart .plot'), all = [];
	  const press = key => plot.dispatchEvent(new KeyboardEvent('keydown', { key, bubbles: true }));
	  const read = () => [...plot.querySelectorAll('.u-legend .u-value')].slice(0, 2).map(e => e.textContent).join(' = ');
	  press('Home');
	  for (let last = ''; ; press('ArrowRight')) {
	    await new Promise(requestAnimationFrame);
	    if (read() === last) break;
	    all.push(last = read());
	  }
	  press('Escape');
	  return all;
	})()`)
	var curve []string
	for _, s := range steps {
		curve = append(curve, fmt.Sprintf("update %d, epoch %.1f = %s", s.Update, math.Floor(10*float64(s.Update)/float64(s.Steps)+0.5)/10, formatLikePage(float64(s.Loss))))
	}
	if fmt.Sprint(walk) != fmt.Sprint(curve) {
		t.Errorf("loss curve:\n got %q\nwant %q", walk, curve)
	}
	events := 0
	for _, e := range testutil.Events(t, filepath.Join(run, rundir.EventsFile)) {
		if e.Kind != metrics.KindSampleImage {
			events++
		}
	}
	browser.Eval[any](p, "document.getElementById('story-more').click() ?? null")
	if got := browser.Eval[int](p, "document.querySelectorAll('#story li').length"); got != events {
		t.Errorf("the event log has %d entries, the files have %d events", got, events)
	}
}

// formatLikePage formats a number from 0.01 to 10,000 as the web page does.
func formatLikePage(v float64) string {
	switch a := math.Abs(v); {
	case a >= 1000:
		return quantity.Thousands(uint64(math.Round(v)))
	case a >= 100:
		return fmt.Sprintf("%.0f", v)
	case a >= 10:
		return fmt.Sprintf("%.1f", v)
	case a >= 1:
		return fmt.Sprintf("%.3f", v)
	}
	return fmt.Sprintf("%.4f", v)
}
