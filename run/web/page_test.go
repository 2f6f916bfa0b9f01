// The race detector cannot observe the browser, and the browser driver is slow to compile.
//go:build !race

package web

import (
	"fmt"
	"image"
	"image/color"
	"image/png"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp/kb"

	"mp/internal/rundir"
	"mp/run/metrics"
	"mp/test/browser"
	"mp/test/testutil"
)

// waitUntilLive waits until a page is connected to its stream.
func waitUntilLive(p *browser.Page) {
	p.WaitFor("the page is live", "document.getElementById('link').textContent === 'live'")
}

// findLowContrastJS finds text whose contrast with its background is below WCAG AA.
const findLowContrastJS = `(() => {
  const parse = c => { const m = c.match(/[\d.]+/g).map(Number); return { rgb: m.slice(0, 3).map(v => c.startsWith('color(') ? 255 * v : v), a: m[3] ?? 1 }; };
  const light = rgb => { const [r, g, b] = rgb.map(v => { v /= 255; return v <= 0.03928 ? v / 12.92 : ((v + 0.055) / 1.055) ** 2.4; }); return 0.2126 * r + 0.7152 * g + 0.0722 * b; };
  const ground = e => { for (; e; e = e.parentElement) { const c = parse(getComputedStyle(e).backgroundColor); if (c.a > 0.99) return c.rgb; } return parse(getComputedStyle(document.body).backgroundColor).rgb; };
  const bad = [];
  for (const e of document.body.querySelectorAll('*')) {
    const own = [...e.childNodes].some(n => n.nodeType === 3 && n.textContent.trim());
    if (!own || !e.checkVisibility() || e.closest('.unseen, .skip, svg, button:disabled')) continue;
    const s = getComputedStyle(e), a = light(parse(s.color).rgb), b = light(ground(e));
    const ratio = (Math.max(a, b) + 0.05) / (Math.min(a, b) + 0.05);
    const large = parseFloat(s.fontSize) >= 24 || parseFloat(s.fontSize) >= 18.66 && +s.fontWeight >= 700;
    if (ratio < (large ? 3 : 4.5)) bad.push(ratio.toFixed(2) + ' ' + e.tagName + '.' + e.className + ' ' + e.textContent.trim().slice(0, 40));
  }
  return bad;
})()`

// findUnlabeledJS finds elements without an accessible name, and skipped heading levels.
const findUnlabeledJS = `(() => {
  const bad = [];
  for (const e of document.querySelectorAll('img')) if (!e.alt) bad.push('no alt: ' + e.outerHTML);
  for (const e of document.querySelectorAll('button, a')) if (e.checkVisibility() && !e.textContent.trim() && !e.getAttribute('aria-label') && !e.querySelector('img[alt]')) bad.push('no name: ' + e.outerHTML);
  for (const e of document.querySelectorAll('input, select')) if (!e.labels?.length && !e.getAttribute('aria-label')) bad.push('no label: ' + e.outerHTML);
  for (const e of document.querySelectorAll('section')) if (!document.getElementById(e.getAttribute('aria-labelledby'))) bad.push('a section without a heading: ' + e.id);
  let level = 1;
  for (const e of document.querySelectorAll('h1, h2, h3, h4')) { const l = +e.tagName[1]; if (l > level + 1) bad.push('heading of level ' + l + ' after ' + level + ': ' + e.textContent); level = l; }
  for (const what of ['header', 'main', 'footer', '[aria-live=polite]', '.skip', 'html[lang]']) if (!document.querySelector(what)) bad.push('no ' + what);
  return bad;
})()`

// checkAccessibility checks a page in each theme and screen size, and saves a screenshot of each.
func checkAccessibility(t *testing.T, p *browser.Page, name string) {
	t.Helper()
	for _, look := range []struct {
		name string
		look browser.Viewport
	}{{"desktop-light", browser.Desktop(false)}, {"desktop-dark", browser.Desktop(true)},
		{"phone-light", browser.Phone(false)}, {"phone-dark", browser.Phone(true)}} {
		p.SetViewport(look.look)
		p.WaitFor("it is drawn", "new Promise(f => requestAnimationFrame(() => requestAnimationFrame(() => f(true))))")
		for _, what := range browser.Eval[[]string](p, findLowContrastJS) {
			t.Errorf("%s, %s: contrast %s", name, look.name, what)
		}
		if wide := browser.Eval[int](p, "document.documentElement.scrollWidth - innerWidth"); wide > 0 {
			t.Errorf("%s, %s: %d points wider than the screen", name, look.name, wide)
		}
		p.Screenshot(name + "-" + look.name)
	}
	p.SetViewport(browser.Desktop(false))
	for _, what := range browser.Eval[[]string](p, findUnlabeledJS) {
		t.Errorf("%s: %s", name, what)
	}
	for _, what := range p.Errors() {
		t.Errorf("%s: browser error: %s", name, what)
	}
}

// addSampleImages adds sample images to a run.
func addSampleImages(t *testing.T, dir string) {
	t.Helper()
	j, err := metrics.NewJSONL(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer j.Close()
	for update := 10; update <= 20; update += 10 {
		for i, tag := range []string{"Image/Org_Image", "Image/Image_Atten", "Image/Adv_Image"} {
			name := metrics.SampleImagePath(update, tag)
			img := image.NewRGBA(image.Rect(0, 0, 160, 80))
			for k := range 160 * 80 {
				img.Set(k%160, k/160, color.RGBA{uint8(k % 160), uint8(90 * i), uint8(12 * update), 255})
			}
			f, err := os.Create(filepath.Join(dir, filepath.FromSlash(name)))
			if err != nil {
				t.Fatal(err)
			}
			if err := png.Encode(f, img); err != nil {
				t.Fatal(err)
			}
			f.Close()
			j.Emit(metrics.Event{Time: testStart().Add(time.Minute), Kind: metrics.KindSampleImage,
				SampleImage: &metrics.SampleImage{Tag: tag, Caption: fmt.Sprintf("of update %d", update),
					Epoch: update / 10, Update: update, File: name}})
		}
	}
}

func TestPagesAreAccessible(t *testing.T) {
	b := browser.Open(t)
	runs := t.TempDir()
	addSampleImages(t, writeTestRun(t, runs, "run"))
	writeTestRun(t, runs, "other")
	write(t, filepath.Join(runs, "other", rundir.JobFile), "model: scenenet\n")
	if err := os.Mkdir(filepath.Join(runs, "fresh"), 0o755); err != nil {
		t.Fatal(err)
	}
	write(t, filepath.Join(runs, "fresh", rundir.JobFile), "model: scenenet\n")
	jobs := &fakeJobs{jobs: []Job{{ID: "job-2", State: "running", Directory: "fresh"}},
		detail: Detail{Workers: []Member{{Worker: 9, Name: "far", State: "standby", Standby: "<b>far</b> is on standby"}}}}
	_, h := serve(t, Config{Runs: runs, Jobs: jobs, Version: "1.2.3"})

	p := browser.Visit(t, b, h.URL+"/", browser.Desktop(false))
	waitUntilLive(p)
	checkAccessibility(t, p, "fixture-overview")
	p.Click("input[data-run=run]")
	p.Click("input[data-run=other]")
	p.Click("#compare-button")
	p.WaitFor("the comparison is drawn", "document.querySelectorAll('#charts canvas').length === 4")
	waitUntilLive(p)
	checkAccessibility(t, p, "fixture-compare")

	p = browser.Visit(t, b, h.URL+"/runs/run", browser.Desktop(false))
	waitUntilLive(p)
	p.WaitFor("the pictures are there",
		"document.querySelectorAll('#pictures img').length === 3 && [...document.querySelectorAll('#pictures img')].every(i => i.naturalWidth > 0)")
	checkAccessibility(t, p, "fixture-run")
	p.Click(`.tabs a[href="#cluster"]`)
	p.WaitFor("step times are shown", `/500 ms\s+10(\.0)? ms\s+100 ms\s+300 ms\s+90(\.0)? ms/.test(document.getElementById('step-time').innerText)`)
	checkAccessibility(t, p, "fixture-cluster")
	p = browser.Visit(t, b, h.URL+"/runs/fresh#cluster", browser.Desktop(false))
	waitUntilLive(p)
	p.WaitFor("standby is explained", "document.getElementById('standby').innerText === '<b>far</b> is on standby.' && document.getElementById('step-time').hidden")
	checkAccessibility(t, p, "fixture-fresh")
	p = browser.Visit(t, b, h.URL+"/runs/none", browser.Desktop(false))
	p.WaitFor("it says that there is no such run", "document.getElementById('notes').innerText.includes('run not found')")
	p = browser.Visit(t, b, h.URL+"/nothing", browser.Desktop(false))
	p.WaitFor("it says so", "document.querySelector('h1').innerText.includes('Page not found')")
}

// The arrow keys move through a chart, which announces the logged values.
func TestPageKeyboardNavigation(t *testing.T) {
	b := browser.Open(t)
	runs := t.TempDir()
	writeTestRun(t, runs, "run")
	jobs := &fakeJobs{jobs: []Job{{ID: "job-1", State: "running", Directory: "run"}}}
	s, h := serve(t, Config{Runs: runs, Jobs: jobs})
	p := browser.Visit(t, b, h.URL+"/runs/run", browser.Desktop(false))
	waitUntilLive(p)
	p.Press(kb.Tab)
	if got := p.Text(":focus"); got != "Skip to content" {
		t.Errorf("the first tab stop is %q, want the way past the header", got)
	}
	if got := browser.Eval[string](p, "getComputedStyle(document.querySelector(':focus')).outlineStyle"); got == "none" {
		t.Error("the focused element has no outline")
	}
	browser.Eval[any](p, "document.querySelector('.chart .plot').focus() ?? null")
	p.Press(kb.Home)
	p.WaitFor("the first value is said", "document.getElementById('say').textContent.startsWith('update 1, epoch 0.1: training, raw 2.950')")
	p.Press(kb.ArrowRight)
	p.Press(kb.ArrowRight)
	p.WaitFor("the third value is said", "document.getElementById('say').textContent.startsWith('update 3, epoch 0.3: training, raw 2.850')")
	if got := p.Text(".chart .u-legend"); !strings.Contains(got, "2.850") {
		t.Errorf("got legend %q, want 2.850", got)
	}

	// The logs record the end of the job, so there are no controls. Without that record, the job
	// can be paused after a confirmation.
	if got := browser.Eval[int](p, "document.querySelectorAll('#controls button').length"); got != 0 {
		t.Errorf("a job that is done has %d controls", got)
	}
	if err := os.Truncate(filepath.Join(runs, "run", rundir.EventsFile), 0); err != nil {
		t.Fatal(err)
	}
	s.notifier.wake("run")
	p.WaitFor("there are controls", "document.querySelectorAll('#controls button').length === 3")
	for _, answer := range []string{"#confirm-no", "#confirm-yes"} {
		browser.Eval[any](p, "document.querySelector('#controls button').focus() ?? null")
		p.Press(kb.Enter)
		p.WaitFor("it asks", "document.getElementById('confirm')?.open")
		if got := p.Text("#confirm"); !strings.Contains(got, "Pause this job?") || !strings.Contains(got, "job-1") {
			t.Errorf("the question is %q", got)
		}
		if got := browser.Eval[string](p, "document.activeElement.id"); got != "confirm-no" {
			t.Errorf("the focus is on %s, want the cancel button", got)
		}
		p.Click(answer)
		p.WaitFor("the question is gone", "!document.getElementById('confirm')")
	}
	p.WaitFor("it says what came of it", "document.getElementById('say').textContent === 'job-1 is paused'")
	jobs.mu.Lock()
	defer jobs.mu.Unlock()
	if got := fmt.Sprint(jobs.actions); got != "[job-1 pause]" {
		t.Errorf("got actions %s, want one pause", got)
	}
}

func TestPagePromptsForToken(t *testing.T) {
	b := browser.Open(t)
	runs := t.TempDir()
	writeTestRun(t, runs, "run")
	_, h := serveRemote(t, Config{Runs: runs})
	p := browser.Visit(t, b, h.URL+"/", browser.Phone(true))
	p.WaitFor("it asks", "document.querySelector('dialog input[type=password]')?.checkVisibility()")
	p.Screenshot("fixture-login-phone-dark")
	p.Press("open" + kb.Enter)
	p.WaitFor("it refuses", "document.querySelector('dialog [role=alert]').textContent.includes('invalid token')")
	p.Press("open sesame" + kb.Enter)
	waitUntilLive(p)
	p.WaitFor("the run is listed", "document.querySelector('#rows a')?.textContent === 'run'")
	if got := browser.Eval[string](p, "document.cookie"); got != "" {
		t.Errorf("scripts can read the cookie: %q", got)
	}
	p.WaitFor("it says who looks", "document.getElementById('foot').textContent.includes('Logged in as ali')")
	p.Click("#logout")
	p.WaitFor("it asks again", "document.querySelector('dialog input[type=password]')?.checkVisibility()")
}

func TestPageListsTheWorkersOfEachJob(t *testing.T) {
	b := browser.Open(t)
	jobs := &fakeJobs{jobs: []Job{
		{ID: "job-1", State: "done", Directory: "old"},
		{ID: "job-2", State: "running", Directory: "urgent", Priority: 5, Workers: []string{"<b>a</b>", "b"}},
		{ID: "job-3", State: "queued", Directory: "later", Waiting: "no worker has its dataset"},
		{ID: "job-4", State: "running", Kind: "attack", Workers: []string{"c"}},
	}}
	_, h := serve(t, Config{Runs: t.TempDir(), Jobs: jobs})
	p := browser.Visit(t, b, h.URL+"/", browser.Desktop(false))
	waitUntilLive(p)
	checkAccessibility(t, p, "fixture-jobs")
	p.WaitFor("each unfinished job has a row", `[...document.querySelectorAll('#job-rows tr')].map(r => [0, 1, 3, 4].map(i => r.cells[i].textContent)).join('|') ===
		'job-2,urgent,5,<b>a</b>; b|job-3,later,0,no worker has its dataset|job-4,attack,0,c'`)
}

func TestPageBlamesNoWorkerForTheWaitOfAHotSpare(t *testing.T) {
	b := browser.Open(t)
	_, h := serve(t, Config{Runs: t.TempDir()})
	p := browser.Visit(t, b, h.URL+"/", browser.Desktop(false))
	waitUntilLive(p)
	p.WaitFor("only a late worker is slow", `(import(new URL('answers.js', document.querySelector('script[type=module]').src)).then(m => {
		window.verdicts = [[0, 0.9, 0.95], [0, 0.5, 0.95]].map(skews => m.slow({
			goodput: {step_seconds: 1},
			crew: skews.map((arrival_skew, i) => ({name: 'abc'[i], reported: true, shards: i ? [i] : [], arrival_skew})),
		}).answer).join()
	}), window.verdicts === 'None,c')`)
}

// The page works behind a proxy that adds a path prefix, as JupyterHub's does.
func TestPageBehindAProxy(t *testing.T) {
	b := browser.Open(t)
	runs := t.TempDir()
	writeTestRun(t, runs, "run")
	_, h := serveRemote(t, Config{Runs: runs})
	p := browser.Visit(t, b, startProxy(t, h.URL)+"/?token=open+sesame", browser.Desktop(false))
	waitUntilLive(p)
	p.Click("#rows a")
	p.WaitFor("the run is shown", "document.getElementById('progress-text')?.textContent.includes('update 20 of 20')")
	waitUntilLive(p)
	p.Click(".crumb a")
	p.WaitFor("the runs are listed again", "document.querySelector('#rows a')?.textContent === 'run'")
}

// testServer is a server whose address can be reused after it stops.
type testServer struct {
	address string
	stop    func()
}

func startServer(t *testing.T, runs, address string) testServer {
	t.Helper()
	s, err := New(Config{Runs: runs, PollInterval: 20 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: s, ConnContext: ConnContext}
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = server.Serve(l) // returns on Shutdown
	}()
	return testServer{l.Addr().String(), sync.OnceFunc(func() {
		s.Close()
		if err := server.Shutdown(t.Context()); err != nil {
			t.Error(err)
		}
		<-done
	})}
}

// When the server stops, the page keeps its content and shows a notice. It resumes when the server
// is back.
func TestPageOutlivesItsServer(t *testing.T) {
	b := browser.Open(t)
	runs := t.TempDir()
	dir := writeTestRun(t, runs, "run")
	first := startServer(t, runs, testutil.FreeAddress(t))
	p := browser.Visit(t, b, "http://"+first.address+"/runs/run", browser.Desktop(false))
	waitUntilLive(p)
	before := browser.Eval[int](p, "document.querySelectorAll('#story li').length")
	first.stop()
	p.WaitFor("it says that the server has gone", "document.getElementById('link').textContent.includes('has exited')")
	j, err := metrics.NewJSONL(dir)
	if err != nil {
		t.Fatal(err)
	}
	j.Emit(metrics.Event{Time: testStart().Add(time.Hour), Kind: metrics.KindMessage,
		Message: &metrics.Message{Topic: "job", Text: "said meanwhile"}})
	j.Close()
	if got := p.Text("#progress-text"); !strings.Contains(got, "update 20 of 20") {
		t.Errorf("while disconnected: got %q", got)
	}
	second := startServer(t, runs, first.address)
	defer second.stop()
	waitUntilLive(p)
	p.WaitFor("it has what was said meanwhile", "document.getElementById('story').innerText.includes('said meanwhile')")
	if got := browser.Eval[int](p, "document.querySelectorAll('#story li').length"); got != before+1 {
		t.Errorf("the event log has %d entries, want %d and one more", got, before)
	}
	if got := browser.Eval[string](p,
		"document.querySelector('.chart .plot').getAttribute('aria-label')"); !strings.Contains(got, "update 20") {
		t.Errorf("the curve after that: %q", got)
	}
}
