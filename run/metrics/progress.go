package metrics

import (
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/dustin/go-humanize"
	"golang.org/x/term"

	"mp/internal/plain"
	"mp/internal/progressbar"
	"mp/internal/quantity"
)

// Progress displays the progress of a task: a bar with an ETA on a terminal, and otherwise a line
// every ten seconds. It is safe for concurrent use.
type Progress struct {
	out        io.Writer
	title      string
	total      int64 // 0 when unknown
	bytes      bool
	isTerminal bool

	mu          sync.Mutex
	done        int64
	initial     int64 // the part of done from before start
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

// The time between two updates.
const (
	barInterval   = 100 * time.Millisecond
	plainInterval = 10 * time.Second // if the output is not a terminal
)

func newProgress(out io.Writer, title string, total int64, bytes bool) *Progress {
	now := time.Now()
	p := &Progress{out: out, title: plain.Escape(title), total: max(total, 0), bytes: bytes, start: now, lastPrinted: now}
	f, isFile := out.(*os.File)
	isTerminal := isFile && term.IsTerminal(int(f.Fd()))
	if isTerminal || progressbar.IsRelay(out) {
		p.isTerminal = true
		p.drawBar(now)
	}
	return p
}

// Add records n more completed items.
func (p *Progress) Add(n int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.done += n
	now := time.Now()
	isComplete := p.total > 0 && p.done >= p.total

	switch waited := now.Sub(p.lastPrinted); {
	case p.isTerminal && isComplete: // other output may precede Finish
		progressbar.Clear(p.out)
	case p.isTerminal && waited >= barInterval:
		p.drawBar(now)
	case !p.isTerminal && waited >= plainInterval:
		p.lastPrinted = now
		fmt.Fprintln(p.out, p.statusLine(now))
	}
}

// Finish removes the bar and prints the amount, duration and throughput, except to a progressbar.Relay.
func (p *Progress) Finish() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isTerminal {
		progressbar.Clear(p.out)
	}
	if progressbar.IsRelay(p.out) {
		return
	}
	d := time.Since(p.start)
	fmt.Fprintf(p.out, "%s: %s in %s, %s/s\n", p.title, p.formatAmount(p.done), quantity.FormatDuration(d), p.formatSpeed(d))
}

// drawBar draws the current progress. It must not run concurrently with Add.
func (p *Progress) drawBar(now time.Time) {
	p.lastPrinted = now
	elapsed := now.Sub(p.start)
	amount := p.formatAmount(p.done)
	if p.total > 0 {
		total := p.formatAmount(p.total)
		if _, unit, hasUnit := strings.Cut(total, " "); hasUnit {
			amount = strings.TrimSuffix(amount, " "+unit)
		}
		amount += "/" + total
	}

	details := []string{amount}
	if left, ok := p.formatTimeLeft(elapsed); ok {
		details = append(details, left)
	}
	if p.bytes && p.done > 0 {
		details = append(details, p.formatSpeed(elapsed)+"/s")
	}
	progressbar.Bar{Title: p.title, Done: p.done, Total: p.total, Details: details}.Draw(p.out)
}

// statusLine formats the current progress. p.mu must be held.
func (p *Progress) statusLine(now time.Time) string {
	d := now.Sub(p.start)
	text := fmt.Sprintf("%s: %s", p.title, p.formatAmount(p.done))
	if p.total > 0 {
		text += " of " + p.formatAmount(p.total)
	}
	text += fmt.Sprintf(", %s/s", p.formatSpeed(d))
	if left, ok := p.formatTimeLeft(d); ok {
		text += ", " + left
	}
	return text
}

// formatTimeLeft extrapolates from the progress in elapsed. ok is false if that is not possible.
func (p *Progress) formatTimeLeft(elapsed time.Duration) (text string, ok bool) {
	if p.done <= p.initial || p.done >= p.total {
		return "", false
	}
	left := float64(elapsed) / float64(p.done-p.initial) * float64(p.total-p.done)
	return quantity.FormatDuration(time.Duration(left)) + " left", true
}

func (p *Progress) formatAmount(n int64) string {
	if p.bytes {
		return humanize.Bytes(uint64(n))
	}
	return humanize.Comma(n)
}

func (p *Progress) formatSpeed(d time.Duration) string {
	perSecond := float64(p.done) / max(d.Seconds(), 1e-3)
	if p.bytes {
		return humanize.Bytes(uint64(perSecond))
	}
	return formatRate(perSecond)
}
