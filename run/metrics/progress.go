package metrics

import (
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/schollz/progressbar/v3"
	"golang.org/x/term"

	"mp/internal/plain"
)

// Progress displays the progress of a task: a bar with an ETA on a terminal, and otherwise a line
// every ten seconds. It is safe for concurrent use.
type Progress struct {
	out   io.Writer
	title string
	total int64 // 0 when unknown
	bytes bool
	bar   *progressbar.ProgressBar // nil unless out is a terminal

	mu          sync.Mutex
	done        int64
	start       time.Time
	lastPrinted time.Time
}

// NewProgress starts a task of total items, or 0 if the total is unknown.
func NewProgress(out io.Writer, title string, total int64) *Progress {
	return newProgress(out, title, total, false)
}

// NewByteProgress starts a task of total bytes, or 0 if the total is unknown.
func NewByteProgress(out io.Writer, title string, total int64) *Progress {
	return newProgress(out, title, total, true)
}

// plainInterval is the time between lines if the output is not a terminal.
const plainInterval = 10 * time.Second

func newProgress(out io.Writer, title string, total int64, bytes bool) *Progress {
	now := time.Now()
	p := &Progress{out: out, title: plain.Escape(title), total: max(total, 0), bytes: bytes, start: now, lastPrinted: now}
	if f, ok := out.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		p.bar = newBar(out, title, p.total, bytes)
	}
	return p
}

// newBar returns a full-width bar that is cleared on completion.
func newBar(out io.Writer, title string, total int64, bytes bool) *progressbar.ProgressBar {
	if total == 0 {
		total = -1
	}
	options := []progressbar.Option{
		progressbar.OptionSetWriter(out),
		progressbar.OptionSetDescription(plain.Escape(title)),
		progressbar.OptionFullWidth(),
		progressbar.OptionShowCount(),
		progressbar.OptionSetPredictTime(true),
		progressbar.OptionThrottle(100 * time.Millisecond),
		progressbar.OptionClearOnFinish(),
		progressbar.OptionSetRenderBlankState(true),
		progressbar.OptionSetTheme(progressbar.Theme{Saucer: "=", SaucerHead: ">", SaucerPadding: " ", BarStart: "[", BarEnd: "]"}),
	}
	if bytes {
		options = append(options, progressbar.OptionShowBytes(true), progressbar.OptionUseIECUnits(true))
	}
	return progressbar.NewOptions64(total, options...)
}

// Add records n more completed items.
func (p *Progress) Add(n int64) {
	if p.bar != nil {
		_ = p.bar.Add64(n) // a bar that cannot be drawn must not stop the work
	}
	p.mu.Lock()
	p.done += n
	line := ""
	if now := time.Now(); p.bar == nil && now.Sub(p.lastPrinted) >= plainInterval {
		p.lastPrinted = now
		line = p.statusLine(now)
	}
	p.mu.Unlock()
	if line != "" {
		fmt.Fprintln(p.out, line)
	}
}

// Finish removes the bar and prints the amount, duration and throughput.
func (p *Progress) Finish() {
	if p.bar != nil {
		_ = p.bar.Exit()
		_ = p.bar.Clear()
	}
	p.mu.Lock()
	d := time.Since(p.start)
	line := fmt.Sprintf("%s: %s in %s, %s/s", p.title, p.formatAmount(p.done), formatElapsed(d), p.formatSpeed(d))
	p.mu.Unlock()
	fmt.Fprintln(p.out, line)
}

// statusLine formats the current progress. p.mu must be held.
func (p *Progress) statusLine(now time.Time) string {
	d := now.Sub(p.start)
	text := fmt.Sprintf("%s: %s", p.title, p.formatAmount(p.done))
	if p.total > 0 {
		text += " of " + p.formatAmount(p.total)
	}
	text += fmt.Sprintf(", %s/s", p.formatSpeed(d))
	if p.total > p.done && p.done > 0 {
		text += fmt.Sprintf(", %s left", formatDuration(time.Duration(float64(d)/float64(p.done)*float64(p.total-p.done))))
	}
	return text
}

func (p *Progress) formatAmount(n int64) string {
	if p.bytes {
		return formatBytes(n)
	}
	return humanize.Comma(n)
}

func (p *Progress) formatSpeed(d time.Duration) string {
	perSecond := float64(p.done) / max(d.Seconds(), 1e-3)
	if p.bytes {
		return formatBytes(int64(perSecond))
	}
	return formatRate(perSecond)
}

// formatElapsed is like formatDuration, but shows tenths of a second below one minute.
func formatElapsed(d time.Duration) string {
	if d < time.Minute {
		return fmt.Sprintf("%.1fs", d.Seconds())
	}
	return formatDuration(d)
}
