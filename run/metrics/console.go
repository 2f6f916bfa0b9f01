package metrics

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/rivo/uniseg"

	"mp/internal/plain"
	"mp/internal/progressbar"
	"mp/internal/quantity"
	"mp/run/job"
)

// Level is the verbosity of a Console.
type Level int

// Levels.
const (
	Normal  Level = iota
	Quiet         // the summary only
	Verbose       // additional columns and detail messages
)

// ConsoleConfig configures a Console.
type ConsoleConfig struct {
	Out      io.Writer
	Terminal bool  // Out supports cursor movement; enables the progress bar
	Color    bool  // enables ANSI colours
	Width    int   // columns of Out; 80 if zero
	Level    Level // zero: Normal

	// IsRelayed marks warnings for a program that reads Out. If Out is a progressbar.Relay, one bar replaces the rows.
	IsRelayed bool
}

// Console is a Sink that prints events: an aligned row for each logged step, epoch and validation,
// a line for each message, view, fault or leader change, and a final summary. On a terminal it also
// shows a progress bar.
type Console struct {
	cfg          ConsoleConfig
	runBar       runBar
	hidesBest    bool      // every epoch is the best, and may not be stored
	bar          *Progress // nil if none is shown
	rows         int       // rows since the last heading
	epoch        int       // of the last step shown
	hasLossScale bool      // the last step had a loss scale
	hidesTop1    bool      // the job is unsupervised
	hidesTop5    bool
	lastHeading  string // empty before the first row
}

// headingEvery is the number of rows after which a new epoch gets a new heading.
const headingEvery = 20

// NewConsole returns a Console; nothing is written before the first event.
func NewConsole(c ConsoleConfig) *Console {
	if c.Width <= 0 {
		c.Width = 80
	}
	return &Console{cfg: c}
}

// Emit prints e. It ignores write errors, so that a run outlives its terminal.
func (c *Console) Emit(e Event) {
	if e.Start != nil {
		var spec job.Spec
		c.hidesBest = json.Unmarshal(e.Start.Job, &spec) == nil && spec.ExplainLastIsBest() != ""
		c.hidesTop1 = e.Start.IsUnsupervised()
		c.hidesTop5 = c.hidesTop1 || e.Start.HasFewClasses()
		c.runBar.hidesTop1 = c.hidesTop1
	}
	if c.cfg.Level == Quiet && e.Kind != KindSummary {
		return
	}

	if progressbar.IsRelay(c.cfg.Out) && c.runBar.update(e) {
		c.runBar.Draw(c.cfg.Out)
		return
	}

	switch {
	case e.Start != nil:
		c.printLine(plain.Escape(startText(*e.Start)))
	case e.Step != nil:
		c.hasLossScale = e.Step.LossScale != 0
		c.printRow(e.Step.Epoch != c.epoch || c.rows >= 2*headingEvery, c.stepRow(e.Time, *e.Step))
		c.epoch = e.Step.Epoch
	case e.Epoch != nil:
		c.printRow(false, c.epochRow(*e.Epoch))
	case e.Validation != nil:
		c.printRow(false, c.validationRow(*e.Validation))
	case e.Message != nil:
		if !e.Message.Detail || c.cfg.Level == Verbose {
			c.printLine(c.messageText(e.Time, *e.Message))
		}
	case e.Summary != nil:
		c.endBar()
		c.printLine(strings.TrimRight(c.summaryBox(*e.Summary), "\n"))
	case e.Progress != nil:
		c.updateBar(*e.Progress)
	default:
		if text, shown := clusterMessage(e, c.cfg.Level == Verbose); shown {
			c.printLine(c.messageText(e.Time, text))
		}
	}
}

// Close removes the progress bar.
func (c *Console) Close() error {
	c.endBar()
	return nil
}

// printLine prints text above the progress bar.
func (c *Console) printLine(text string) {
	if c.bar != nil {
		progressbar.Clear(c.cfg.Out)
	}
	fmt.Fprintln(c.cfg.Out, text)
	if c.bar != nil {
		c.bar.drawBar(time.Now())
	}
}

// printRow prints a row of metrics, below a heading if that is new or has scrolled away. headingFits marks a good
// place for the heading, such as the start of an epoch; elsewhere it is repeated less often.
func (c *Console) printRow(headingFits bool, text string) {
	maxRows := 3 * headingEvery
	if headingFits {
		maxRows = headingEvery
	}
	if heading := c.heading(); heading != c.lastHeading || c.rows >= maxRows {
		text = c.colorize(dim, heading) + "\n" + text
		c.lastHeading = heading
		c.rows = 0
	}
	c.rows++
	c.printLine(text)
}

// updateBar starts, advances or removes the progress bar. It does nothing without a terminal.
func (c *Console) updateBar(p TaskProgress) {
	if !c.cfg.Terminal {
		return
	}
	isOtherTask := c.bar != nil && (c.bar.title != p.Title || c.bar.total != p.Total || c.bar.done > p.Done)
	if isOtherTask {
		c.endBar()
	}
	if p.Done >= p.Total {
		c.endBar()
		return
	}
	if c.bar == nil {
		c.bar = &Progress{out: c.cfg.Out, title: p.Title, total: p.Total, isTerminal: true, initial: p.Done, start: time.Now()}
	}
	c.bar.Add(p.Done - c.bar.done)
}

func (c *Console) endBar() {
	if c.bar != nil {
		progressbar.Clear(c.cfg.Out)
		c.bar = nil
	}
}

// formatColumns joins the visible columns of StepMetrics, the table of per-step metrics. text returns the content
// of each column.
func (c *Console) formatColumns(text func(StepMetric) string) string {
	var b strings.Builder
	for _, n := range StepMetrics() {
		isHiddenDetail := n.Detail && c.cfg.Level != Verbose
		lacksLossScale := n.Scaled && !c.hasLossScale
		lacksLabels := n.Name == "top1" && c.hidesTop1
		if n.Column == "" || isHiddenDetail || lacksLossScale || lacksLabels {
			continue
		}
		if b.Len() > 0 {
			b.WriteByte(' ')
		}
		fmt.Fprintf(&b, "%*s", n.Width, text(n))
	}
	return b.String()
}

func (c *Console) heading() string {
	text := c.formatColumns(func(n StepMetric) string { return n.Column })
	if c.cfg.Level == Verbose {
		text += fmt.Sprintf(" %8s", "clock")
	}
	return text
}

func (c *Console) stepRow(at time.Time, s Step) string {
	text := c.formatColumns(func(n StepMetric) string { return n.Text(s) })
	if c.cfg.Level == Verbose {
		text += fmt.Sprintf(" %8s", at.Format("15:04:05"))
	}
	return text
}

func (c *Console) epochRow(e Epoch) string {
	text := fmt.Sprintf("%8s %11s %8s %s%9s   %sin %s",
		formatRatio(e.Epoch, e.Epochs), "train", formatLoss(e.Loss), c.formatTop1(e.Top1),
		formatRate(e.ImagesPerSecond), c.formatTop5(e.Top5), quantity.FormatSeconds(e.Seconds))
	for name, value := range e.Scalars.All() {
		text += fmt.Sprintf(", %s %.4g", name, value)
	}
	return text
}

func (c *Console) validationRow(v Validation) string {
	text := fmt.Sprintf("%8s %11s %8s %s%9s   %sin %s",
		formatRatio(v.Epoch, v.Epochs), "validate", formatLoss(v.Loss), c.formatTop1(v.Top1),
		formatRate(v.ImagesPerSecond), c.formatTop5(v.Top5), quantity.FormatSeconds(v.Seconds))
	for _, m := range v.ClassMetric.List() {
		text += fmt.Sprintf(", %s %s", m.Title, formatPercent(m.Value))
	}
	if v.Robust != nil { // accuracy under attack
		text += fmt.Sprintf(", on %d held-out images:", v.Robust.Images)
		if clean := v.Robust.CleanTop1; clean != nil {
			text += fmt.Sprintf(" %s,", formatPercent(*clean))
		}
		text += " robust " + formatPercent(v.Robust.Top1)
	}
	if v.Best && !c.hidesBest {
		return c.colorize(bold, text) + c.colorize(green, "  best")
	}
	return c.colorize(bold, text)
}

// formatTop1 returns the top-1 column of a row, with a trailing space, or "".
func (c *Console) formatTop1(percent float64) string {
	if c.hidesTop1 {
		return ""
	}
	return fmt.Sprintf("%8s ", formatPercent(percent))
}

// formatTop5 returns the top-5 part of a row, with a trailing space, or "".
func (c *Console) formatTop5(percent float64) string {
	if c.hidesTop5 {
		return ""
	}
	return "top-5 " + formatPercent(percent) + " "
}

func startText(s Start) string {
	text := fmt.Sprintf("%s on %s", s.Directory, s.Device)
	if s.Update > 0 {
		text += fmt.Sprintf(", from update %s of %s", humanize.Comma(int64(s.Update)), humanize.Comma(int64(s.Updates)))
	}
	return text
}

func (c *Console) messageText(at time.Time, s Message) string {
	if c.cfg.IsRelayed && s.Warning {
		return relayedWarning(s)
	}
	if s.Topic == TopicGPUCheck { // its text has no prefix, because summaries list it too
		s.Text = "warning: " + s.Text
	}
	text := fmt.Sprintf("%s  %s", at.Format("15:04:05"), plain.EscapeLines(s.Text))
	if s.Warning {
		text = c.colorize(yellow, text)
	}
	if s.Advice != "" {
		text += "\n          " + plain.EscapeLines(s.Advice)
	}
	return text
}

// summaryBox formats the summary of a finished run. Suggested commands go below the box, so that
// they can be copied.
func (c *Console) summaryBox(s Summary) string {
	title := fmt.Sprintf(" %s, %s ", s.Title, quantity.Count(s.Epochs, "epoch"))
	lines := []string{fmt.Sprintf("best top-1   %s in epoch %d", formatPercent(s.BestTop1), s.BestEpoch)}
	if c.hidesTop1 {
		lines[0] = fmt.Sprintf("best epoch   %d", s.BestEpoch)
	}
	if !c.hidesTop5 {
		lines = append(lines, fmt.Sprintf("best top-5   %s", formatPercent(s.BestTop5)))
	}

	elapsed := quantity.FormatSeconds(s.Seconds)
	if s.Resumed {
		elapsed += " since resuming"
	}
	if s.ImagesPerSecond > 0 {
		elapsed += fmt.Sprintf(", %s images/s in training", formatRate(s.ImagesPerSecond))
	}
	lines = append(lines, "time         "+elapsed)

	if s.Adversarial != "" {
		title = fmt.Sprintf(" %s, adversarial training with %s, %s ", s.Title, s.Adversarial, quantity.Count(s.Epochs, "epoch"))
		lines[0] += ", on clean validation images"
	}
	for _, m := range s.ClassMetric.List() {
		lines = append([]string{fmt.Sprintf("best by      %s, %s", m.Title, formatPercent(m.Value))}, lines...)
	}
	if s.SelectionLoss > 0 {
		lines = append([]string{"best by      validation loss, " + formatLoss(s.SelectionLoss)}, lines...)
	}
	if hasValue := s.SelectionLoss > 0 || len(s.ClassMetric.List()) > 0; !hasValue && s.Selection != "" {
		lines = append([]string{"best by      " + s.Selection}, lines...)
	}
	title = plain.Escape(title)
	lines = append(s.robustLines(), lines...)
	if s.Headline != "" {
		lines = append([]string{"warning      " + s.Headline}, lines...)
	}

	if s.Ended != "" { // the reason for early stopping
		lines = append(lines, s.Ended)
	}
	if s.Goodput != nil {
		line := goodputSummary(*s.Goodput)
		if s.Resumed {
			line += " (since resuming)"
		}
		lines = append(lines, line)
	}
	if s.Skipped > 0 {
		lines = append(lines, fmt.Sprintf("skipped      %s that cannot be read", quantity.Count(s.Skipped, "image")))
	}
	lines = append(lines, fmt.Sprintf("best model   %s", s.Checkpoint), fmt.Sprintf("run dir      %s", s.Directory))
	if s.SHA256 != "" && c.cfg.Level == Verbose {
		lines = append(lines, fmt.Sprintf("sha256       %s", s.SHA256))
	}

	var b strings.Builder
	b.WriteByte('\n')
	inner := uniseg.StringWidth(title)
	for i, line := range lines {
		lines[i] = plain.Escape(line)
		inner = max(inner, uniseg.StringWidth(lines[i])+2)
	}

	if c.cfg.Terminal && inner+2 <= c.cfg.Width {
		fmt.Fprintf(&b, "┌%s%s┐\n", c.colorize(bold, title), strings.Repeat("─", inner-uniseg.StringWidth(title)))
		for i, line := range lines {
			text := line + strings.Repeat(" ", inner-2-uniseg.StringWidth(line))
			if i < 2 {
				text = c.colorize(bold, text)
			}
			fmt.Fprintf(&b, "│ %s │\n", text)
		}
		fmt.Fprintf(&b, "└%s┘\n", strings.Repeat("─", inner))
	} else {
		fmt.Fprintf(&b, "%s\n", strings.TrimSpace(title))
		for _, line := range lines {
			fmt.Fprintf(&b, "  %s\n", line)
		}
	}

	for i, command := range s.Next {
		label := "Next:"
		if i > 0 {
			label = "     "
		}
		fmt.Fprintf(&b, "%s %s\n", label, command)
	}
	return b.String()
}

// formatRatio returns "n/total".
func formatRatio(n, total int) string { return fmt.Sprintf("%d/%d", n, total) }

func formatLoss(v Value) string { return fmt.Sprintf("%.4f", float64(v)) }

// Colours, as ANSI attributes.
const (
	bold   = "1"
	dim    = "2"
	green  = "32"
	yellow = "33"
)

func (c *Console) colorize(attribute, text string) string {
	if !c.cfg.Color {
		return text
	}
	return "\x1b[" + attribute + "m" + text + "\x1b[0m"
}
