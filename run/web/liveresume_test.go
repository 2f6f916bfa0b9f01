// The race detector cannot observe the browser, and the browser driver is slow to compile.
//go:build !race

package web

import (
	"fmt"
	"path/filepath"
	"testing"

	"mp/run/metrics/metricstest"
	"mp/test/browser"
	"mp/test/testutil"
)

func TestOpenPageFollowsRollbackAndResume(t *testing.T) {
	b := browser.Open(t)
	l := &metricstest.Log{}
	l.Start(3, 6, nil)
	saved := l.Train(1)
	runs := writeRun(t, l)
	server := startServer(t, runs, testutil.FreeAddress(t))
	defer server.stop()
	p := browser.Visit(t, b, "http://"+server.address+"/runs/run", browser.Desktop(false))
	waitUntilLive(p)
	const rows = `[...document.querySelectorAll('#epoch-rows tr')].map(r => r.cells[0].textContent + ':' + parseInt(r.cells[1].textContent)).join(' ')`
	for _, c := range []struct {
		name string
		run  func()
		want string // each row as EPOCH:START
	}{
		{"new epochs", func() { l.Train(3) }, "1:1 2:1 3:1"},
		{"a rollback", func() { l.RollBack(saved); saved = l.Train(3) }, "1:1 2:2 3:2"},
		{"a larger batch", func() { l.Start(6, 3, saved); l.Train(5) }, "1:1 2:2 3:2 4:3 5:3"},
		{"one more epoch", func() { l.Train(6) }, "1:1 2:2 3:2 4:3 5:3 6:3"},
	} {
		written := len(l.Events)
		c.run()
		l.Write(t, filepath.Join(runs, "run"), written)
		p.WaitFor("the table shows "+c.name, fmt.Sprintf("%s === %q", rows, c.want))
	}

	// These are the events of the back/forward cache, which the browser is free not to use.
	browser.Eval[bool](p, "dispatchEvent(new PageTransitionEvent('pagehide', {persisted: true}))")
	written := len(l.Events)
	l.Train(7)
	l.Write(t, filepath.Join(runs, "run"), written)
	browser.Eval[bool](p, "dispatchEvent(new PageTransitionEvent('pageshow', {persisted: true}))")
	p.WaitFor("the restored page shows the next epoch", rows+".endsWith('6:3 7:3')")
}
