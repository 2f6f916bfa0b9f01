// Compiling the browser's driver with the race detector is slow.
//go:build !race

package pretendgpu

import (
	"fmt"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp/kb"

	"mp/test/browser"
	"mp/test/testutil"
)

// A user behind a proxy logs in to the page of mp train, reads the use of its GPUs, and cancels it.
func TestPageOfARunOnGPUs(t *testing.T) {
	const token = "a-token-that-only-this-test-knows"
	b := browser.Open(t)
	address := testutil.FreeAddress(t)
	runs := t.TempDir()
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	mp := exec.CommandContext(t.Context(), program, "train", generateDataset(t), "--runs", runs, "--http", address, "--token", token)
	mp.Args = append(mp.Args, strings.Fields("--model resnet8 --epochs 10000 --image-size 16 --batch-size 8 --shards 2 --precision fp32 "+
		"--gpus all --allreduce ring --skip-gpu-check --print-freq 1 --pictures=false --fail-after 60s --quiet")...)
	mp.Env = Environ(t, simulatorDir, "PRETEND_GPUS=2", roleEnv+"=mp")
	mp.Stderr = t.Output()
	if err := mp.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = mp.Wait() }) // it is cancelled
	testutil.WaitUntil(t, "the run has metrics", func() bool {
		logs, _ := filepath.Glob(filepath.Join(runs, "*", "metrics.jsonl"))
		return len(logs) > 0
	})
	proxy := httptest.NewServer(httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: address}))
	t.Cleanup(proxy.Close)

	p := browser.Visit(t, b, proxy.URL, browser.Desktop(false))
	waitForText := func(selector, pattern string) {
		p.WaitFor(selector+" matches "+pattern, fmt.Sprintf("new RegExp(%q).test(document.querySelector(%q)?.innerText)", pattern, selector))
	}
	p.WaitFor("it asks for a token", "document.activeElement.name === 'token'")
	p.Press("wrong" + kb.Enter)
	waitForText("dialog [role=alert]", "invalid token")
	p.Press(token + kb.Enter)
	p.Click("#rows a")
	p.Click("#cluster-tab")
	waitForText("#worker-rows", `^(.|\n)*(\s[\d.]+ [MG]iB\s+50 %, \S+ of [\d.]+ GiB(.|\n)*){2}$`)
	waitForText("#gpu-head", "GPU utilization")

	p.Click("#controls .danger")
	waitForText("#confirm-text", "mp train --resume")
	p.Click("#confirm-yes")
	waitForText("#notes", "mp ui .*"+filepath.Base(runs))
	waitForText("#controls", "^$")
}
