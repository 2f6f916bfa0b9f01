// Package browser drives a headless Chromium with an empty profile, so that tests can check web
// pages. It must never be imported outside tests. Start reading at Open.
package browser

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"

	"mp/test/testenv"
)

// Viewport is the viewport and color scheme with which a page is rendered.
type Viewport struct {
	Width, Height int
	Dark          bool
	Phone         bool // emulate a mobile device
}

// Desktop returns a desktop viewport.
func Desktop(dark bool) Viewport { return Viewport{Width: 1280, Height: 900, Dark: dark} }

// Phone returns a narrow viewport with a device pixel ratio of 2.
func Phone(dark bool) Viewport { return Viewport{Width: 390, Height: 844, Dark: dark, Phone: true} }

// Page is a browser tab. Its methods fail the test on any browser error.
type Page struct {
	t   testing.TB
	ctx context.Context

	mu            sync.Mutex
	consoleErrors []string
}

// screenshotsEnv is the environment variable that names the directory for screenshots. If it is
// unset, none are taken.
const screenshotsEnv = "SCREENSHOTS"

// Open starts a browser that is closed when the test finishes. It skips the test if Chromium is not
// installed.
func Open(t testing.TB) context.Context {
	t.Helper()
	program := ""
	// On Ubuntu 24.04, AppArmor permits the sandbox of Google Chrome, but not that of an unpackaged Chromium.
	for _, name := range []string{"google-chrome", "chromium", "chromium-browser"} {
		if path, err := exec.LookPath(name); err == nil {
			program = path
			break
		}
	}
	testenv.Require(t, program != "", "Chromium: run scripts/testtools.sh chromium")
	options := append(chromedp.DefaultExecAllocatorOptions[:],
		chromedp.ExecPath(program), chromedp.UserDataDir(t.TempDir()), chromedp.Flag("no-sandbox", os.Geteuid() == 0), chromedp.DisableGPU,
		chromedp.Flag("disable-quic", true), chromedp.Flag("disable-background-networking", true),
		chromedp.Flag("disable-component-update", true), chromedp.Flag("disable-sync", true), chromedp.Flag("no-first-run", true),
		chromedp.Flag("hide-scrollbars", true), chromedp.WSURLReadTimeout(2*time.Minute))
	ctx, end := chromedp.NewExecAllocator(context.Background(), options...)
	t.Cleanup(end)
	ctx, quit := chromedp.NewContext(ctx)
	t.Cleanup(quit)
	if err := chromedp.Do(ctx); err != nil {
		t.Fatalf("start %s: %v", program, err)
	}
	return ctx
}

// Visit opens a URL in a new tab and waits until it has loaded.
func Visit(t testing.TB, browser context.Context, address string, l Viewport) *Page {
	t.Helper()
	ctx, closeTab := chromedp.NewContext(browser)
	t.Cleanup(closeTab)
	p := &Page{t: t, ctx: ctx}
	if err := chromedp.Listen(ctx, p.recordError); err != nil {
		t.Fatalf("listen to a page: %v", err)
	}
	if _, err := chromedp.Call(ctx, log.Enable, cdp.Empty{}); err != nil {
		t.Fatalf("listen to a page's log: %v", err)
	}
	p.SetViewport(l)
	p.do("open "+address, chromedp.Navigate(address))
	return p
}

// recordError collects uncaught exceptions and console errors, such as Content Security Policy
// violations.
func (p *Page) recordError(event any) {
	message := ""
	switch e := event.(type) {
	case *runtime.EventExceptionThrown:
		message = e.ExceptionDetails.Text
		if e.ExceptionDetails.Exception != nil {
			message += " " + e.ExceptionDetails.Exception.Description
		}
	case *log.EventEntryAdded:
		if e.Entry.Level == log.EntryLevelError {
			message = e.Entry.Text + " " + e.Entry.URL
		}
	}
	if message != "" {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.consoleErrors = append(p.consoleErrors, message)
	}
}

// Errors returns the exceptions and console errors since the last call.
func (p *Page) Errors() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := p.consoleErrors
	p.consoleErrors = nil
	return all
}

// SetViewport changes the viewport and color scheme.
func (p *Page) SetViewport(l Viewport) {
	p.t.Helper()
	scheme, scale := "light", 1.0
	if l.Dark {
		scheme = "dark"
	}
	if l.Phone {
		scale = 2
	}
	_, err := chromedp.Call(p.ctx, emulation.SetDeviceMetricsOverride, emulation.SetDeviceMetricsOverrideParams{
		Width: int64(l.Width), Height: int64(l.Height), DeviceScaleFactor: scale, Mobile: l.Phone})
	if err == nil {
		_, err = chromedp.Call(p.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{
			{Name: "prefers-color-scheme", Value: scheme}, {Name: "prefers-reduced-motion", Value: "reduce"}}})
	}
	if err != nil {
		p.t.Fatalf("set the viewport: %v", err)
	}
}

func (p *Page) do(what string, steps ...chromedp.Action[chromedp.Void]) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, time.Minute)
	defer cancel()
	if err := chromedp.Do(ctx, steps...); err != nil {
		p.t.Fatalf("%s: %v", what, err)
	}
}

// Eval evaluates a JavaScript expression. If the result is a promise, it awaits it.
func Eval[T any](p *Page, expression string) T {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, time.Minute)
	defer cancel()
	v, err := chromedp.Run(ctx, chromedp.Evaluate[T](expression, chromedp.EvalAwaitPromise))
	if err != nil {
		p.t.Fatalf("evaluate %s: %v", expression, err)
	}
	return v
}

// WaitFor polls a JavaScript expression or promise until it is truthy. The page may navigate in the
// meantime.
func (p *Page) WaitFor(what, expression string) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, time.Minute)
	defer cancel()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	truthy := fmt.Sprintf("Promise.resolve(%s).then(v => !!v)", expression)
	for {
		ok, err := chromedp.Run(ctx, chromedp.Evaluate[bool](truthy, chromedp.EvalAwaitPromise))
		if ok && err == nil {
			return
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			p.t.Fatalf("wait until %s: %v; page text:\n%s\n%s", what, err, p.Text("body"), strings.Join(p.Errors(), "\n"))
		}
	}
}

// Text returns an element's innerText.
func (p *Page) Text(selector string) string {
	p.t.Helper()
	return Eval[string](p, fmt.Sprintf("document.querySelector(%q)?.innerText ?? 'nothing at %s'", selector, selector))
}

// Press sends keys, as named in chromedp's package kb, to the focused element.
func (p *Page) Press(keys string) { p.t.Helper(); p.do("press keys", chromedp.KeyEvent(keys)) }

// clickJS clicks on an element if a user could, and reports whether it did.
const clickJS = `(e => {
  if (!e?.checkVisibility() || e.disabled) return false;
  e.scrollIntoView({ block: 'center', inline: 'center', behavior: 'instant' });
  const box = e.getClientRects()[0];
  if (!e.contains(document.elementFromPoint(box.x + box.width / 2, box.y + box.height / 2))) return false;
  e.focus();
  e.click();
  return true;
})(document.querySelector(%q))`

// Click waits until an element is visible, enabled and not covered, and clicks on it. It does both in
// one task: a mouse event at coordinates that were read earlier misses if the layout shifts.
func (p *Page) Click(selector string) {
	p.t.Helper()
	p.WaitFor(selector+" can be clicked", fmt.Sprintf(clickJS, selector))
}

// Screenshot saves a full-page screenshot as NAME.png, if SCREENSHOTS is set.
func (p *Page) Screenshot(name string) {
	p.t.Helper()
	dir := os.Getenv(screenshotsEnv)
	if dir == "" {
		return
	}
	ctx, cancel := context.WithTimeout(p.ctx, time.Minute)
	defer cancel()
	png, err := chromedp.Run(ctx, chromedp.FullScreenshot(100))
	if err == nil {
		err = os.MkdirAll(dir, 0o755)
	}
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, name+".png"), png, 0o644)
	}
	if err != nil {
		p.t.Fatalf("take a screenshot: %v", err)
	}
}
