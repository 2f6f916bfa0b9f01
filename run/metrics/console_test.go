package metrics

import (
	"bytes"
	"flag"
	"fmt"
	"math"
	"os"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/dustin/go-humanize"
	"golang.org/x/term"
)

var demo = flag.Bool("demo", false, "play a run on the terminal, slowly, to look at it: go test -c ./run/metrics && ./metrics.test -test.run Demo -demo")

// emitSampleRun emits a short run. wait is called between events.
func emitSampleRun(sink Sink, steps int, wait func()) {
	const epochs = 3
	now := time.Date(2026, 1, 2, 15, 4, 5, 0, time.UTC)
	emit := func(e Event) {
		now = now.Add(3 * time.Second)
		e.Time = now
		sink.Emit(e)
		wait()
	}
	emit(Event{Kind: KindStart, Start: &Start{Directory: "runs/20260102-150405-scenenet",
		Device: "cpu, 2 threads", Update: 78, Updates: epochs * steps}})
	emit(Event{Kind: KindMessage, Message: &Message{Topic: "resume",
		Text: "resumed at epoch 1 step 79 from runs/20260101-101010-scenenet/checkpoints/last"}})
	for epoch := 1; epoch <= epochs; epoch++ {
		for step := 1; step <= steps; step++ {
			update := (epoch-1)*steps + step
			emit(Event{Kind: KindProgress,
				Progress: &TaskProgress{Title: fmt.Sprintf("epoch %d/%d", epoch, epochs), Done: int64(step), Total: int64(steps)}})
			if step%10 == 1 || steps < 10 {
				fraction := float64(update) / float64(epochs*steps)
				emit(Event{Kind: KindStep, Step: &Step{Epoch: epoch, Epochs: epochs, Step: step, Steps: steps, Update: update,
					Loss: Value(4.6 - 2*fraction), Top1: 1 + 35*fraction, Top5: 5 + 60*fraction,
					ImagesPerSecond: 187.4, LearningRate: 0.2 * fraction,
					GradientNorm: 1.234, DataWait: 0.012, MemoryBytes: 1300 << 20, ETASeconds: 7500 * (1 - fraction)}})
			}
		}
		if epoch == 2 {
			emit(Event{Kind: KindMessage,
				Message: &Message{Topic: "images", Text: "3 images could not be decoded and were left out",
					Advice: "mp data verify DIR names them", Warning: true}})
			emit(Event{Kind: KindMessage, Message: &Message{Topic: "checkpoint", Text: "wrote checkpoints/epoch-002", Detail: true}})
		}
		emit(Event{Kind: KindEpoch, Epoch: &Epoch{Epoch: epoch, Epochs: epochs, Update: epoch * steps,
			Loss: 3.21, Top1: 21.5, Top5: 50.25, ImagesPerSecond: 186.1, Seconds: 107.4}})
		for batch := int64(1); batch <= 50; batch += 7 {
			emit(Event{Kind: KindProgress, Progress: &TaskProgress{Title: "validate", Done: batch, Total: 50}})
		}
		emit(Event{Kind: KindProgress, Progress: &TaskProgress{Title: "validate", Done: 50, Total: 50}})
		emit(Event{Kind: KindValidation,
			Validation: &Validation{Epoch: epoch, Epochs: epochs, Update: epoch * steps, Images: 5000, Loss: Value(3 - 0.1*float64(epoch)),
				Top1: 30 + float64(epoch), Top5: 60.125 + float64(epoch), ImagesPerSecond: 812, Seconds: 6.2, Best: epoch != 2}})
	}
	emit(Event{Kind: KindSummary, Summary: &Summary{Title: "scenenet, recipe best", BestTop1: 33,
		BestTop5: 63.12, BestEpoch: 3, Epochs: 3, Seconds: 345, ImagesPerSecond: 186.5,
		Directory: "runs/20260102-150405-scenenet", Checkpoint: "runs/20260102-150405-scenenet/checkpoints/best",
		SHA256:  strings.Repeat("ab", 32),
		Goodput: &GoodputReport{Fraction: 0.978, StepSeconds: 0.3, Faults: 2, RecoverMedian: 0.61},
		Next: []string{"mp evaluate DATA --checkpoint runs/20260102-150405-scenenet --mirror",
			"mp predict IMAGES --checkpoint runs/20260102-150405-scenenet"}}})
}

func TestDemo(t *testing.T) {
	if !*demo {
		t.Skip("requires -demo")
	}
	width, _, err := term.GetSize(1)
	if err != nil {
		width = 80
	}
	terminal := term.IsTerminal(1)
	p := NewProgress(os.Stdout, "pack train", 20000)
	for range 100 {
		p.Add(200)
		time.Sleep(20 * time.Millisecond)
	}
	p.Finish()
	b := NewByteProgress(os.Stdout, "fetch data.tar.gz", 450<<20)
	for range 45 {
		b.Add(10 << 20)
		time.Sleep(20 * time.Millisecond)
	}
	b.Finish()
	emitSampleRun(NewConsole(ConsoleConfig{Out: os.Stdout, Terminal: terminal, Color: terminal, Width: width}),
		78, func() { time.Sleep(25 * time.Millisecond) })
}

func TestConsoleWithoutTerminalIsPlainAlignedLines(t *testing.T) {
	var out bytes.Buffer
	emitSampleRun(NewConsole(ConsoleConfig{Out: &out}), 30, func() {})
	text := out.String()
	t.Log("\n" + text)
	if strings.ContainsAny(text, "\x1b\r") {
		t.Errorf("escape codes or carriage returns where there is no terminal:\n%q", text)
	}
	for _, want := range []string{"epoch", "images/s", "3/3", "21/30", "187", "top-5 61.12% in 6.2s  best", "1.27 GiB",
		"best top-1   33.00% in epoch 3", "goodput      97.8%, 2 faults survived, next step after 0.61s\n", "Next: mp evaluate",
		"resumed at epoch 1", "3 images could not be decoded", "mp data verify", "from update 78 of 90"} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q", want)
		}
	}
	if strings.Contains(text, "wrote checkpoints/epoch-002") {
		t.Errorf("a detail is shown without verbose")
	}
	width := 0
	for line := range strings.SplitSeq(text, "\n") {
		if n := utf8.RuneCountInString(line); n > 80 && !strings.Contains(line, "runs/") {
			t.Errorf("line of %d columns: %q", n, line)
		}
		if f := strings.Fields(line); len(f) == 9 && strings.Contains(f[1], "/30") {
			if width != 0 && len(line) != width {
				t.Errorf("rows of %d and %d columns: %q", width, len(line), line)
			}
			width = len(line)
		}
	}
	if width == 0 {
		t.Errorf("found no row of a step")
	}
}

func TestConsoleOnTerminal(t *testing.T) {
	var out bytes.Buffer
	emitSampleRun(NewConsole(ConsoleConfig{Out: &out, Terminal: true, Width: 100}), 30, func() {})
	text := out.String()
	if strings.Contains(text, "\x1b[1m") {
		t.Errorf("got colour although it is disabled: %q", text)
	}
	for _, want := range []string{"epoch 2/3", "validate", "┌ scenenet, recipe best, 3 epochs ─", "│ best top-1   33.00% in epoch 3", "└"} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q", want)
		}
	}
	out.Reset()
	emitSampleRun(NewConsole(ConsoleConfig{Out: &out, Terminal: true, Width: 40, Color: true}), 3, func() {})
	if text := out.String(); !strings.Contains(text, "\x1b[32m") || strings.Contains(text, "│") {
		t.Errorf("40 columns: want colour and no box that does not fit:\n%s", text)
	}
}

func TestConsoleLevels(t *testing.T) {
	var out bytes.Buffer
	emitSampleRun(NewConsole(ConsoleConfig{Out: &out, Level: Quiet}), 3, func() {})
	if got := out.String(); !strings.HasPrefix(got, "\nscenenet, recipe best, 3 epochs\n") {
		t.Errorf("quiet prints more than the summary:\n%s", got)
	}
	out.Reset()
	emitSampleRun(NewConsole(ConsoleConfig{Out: &out, Level: Verbose}), 3, func() {})
	for _, want := range []string{"grad norm", "1.23", "1.2%", "wrote checkpoints/epoch-002", "sha256"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("verbose: no %q in\n%s", want, out.String())
		}
	}
}

func TestConsoleShowsTop5UnlessThereAreFewClasses(t *testing.T) {
	for classes, want := range map[int]int{0: 3, 6: 0, 10: 3} {
		var out bytes.Buffer
		c := NewConsole(ConsoleConfig{Out: &out})
		for _, e := range []Event{{Start: &Start{Classes: classes}}, {Epoch: &Epoch{}}, {Validation: &Validation{}}, {Summary: &Summary{}}} {
			c.Emit(e)
		}
		if got := strings.Count(out.String(), "top-5"); got != want {
			t.Errorf("with %d classes, top-5 appears %d times, want %d:\n%s", classes, got, want, &out)
		}
	}
}

func TestFormatting(t *testing.T) {
	for _, c := range []struct{ got, want string }{
		{formatRate(1.234), "1.23"}, {formatRate(12.34), "12.3"}, {formatRate(123456), "123,456"}, {humanize.Comma(-1234567), "-1,234,567"},
		{formatLoss(Value(math.NaN())), "NaN"},
	} {
		if c.got != c.want {
			t.Errorf("got %q, want %q", c.got, c.want)
		}
	}
}

func TestProgressWithoutTerminal(t *testing.T) {
	var out bytes.Buffer
	p := NewProgress(&out, "pack train", 200)
	p.Add(50)
	if out.Len() != 0 {
		t.Errorf("a line before ten seconds: %q", out.String())
	}
	p.lastPrinted, p.start = p.lastPrinted.Add(-time.Minute), p.start.Add(-time.Minute)
	p.Add(50)
	if got, want := out.String(), "pack train: 100 of 200, 1.67/s, 1m00s left\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	out.Reset()
	p.Add(100)
	p.Finish()
	if got, want := out.String(), "pack train: 200 in 1m00s, 3.33/s\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	out.Reset()
	b := NewByteProgress(&out, "fetch", 0)
	b.Add(3 << 20)
	b.start = b.start.Add(-3 * time.Second)
	b.Finish()
	if got, want := out.String(), "fetch: 3.1 MB in 3.0s, 1.0 MB/s\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestFirstRowHasAHeading(t *testing.T) {
	var out strings.Builder
	c := NewConsole(ConsoleConfig{Out: &out})
	c.Emit(Event{Kind: KindStep, Step: &Step{Epoch: 1, Epochs: 2, Step: 10, Steps: 312}})
	if first, _, _ := strings.Cut(out.String(), "\n"); !strings.Contains(first, "images/s") {
		t.Errorf("the first line is %q, want the names of the columns", first)
	}
}

func TestConsolePrintsHeldOutMetrics(t *testing.T) {
	clean := 30.0
	for want, r := range map[string]*Robust{
		"on 500 held-out images: 30.00%, robust 12.00%": {Images: 500, Top1: 12, CleanTop1: &clean},
		"on 500 held-out images: robust 12.00%":         {Images: 500, Top1: 12},
	} {
		var out bytes.Buffer
		c := NewConsole(ConsoleConfig{Out: &out, Width: 100})
		c.Emit(Event{Kind: KindValidation, Validation: &Validation{Epoch: 1, Epochs: 2, Images: 100, Robust: r}})
		if err := c.Close(); err != nil || !strings.Contains(out.String(), want) {
			t.Errorf("no %q in %q, %v", want, out.String(), err)
		}
	}
}

func TestSummaryStartsWithHeadline(t *testing.T) {
	message := Message{Topic: TopicOverfitting, Warning: true, Text: "epoch 3 overfitted catastrophically: PGD-10 leaves 1.0 % of 500 images"}
	for _, terminal := range []bool{false, true} {
		var out bytes.Buffer
		NewConsole(ConsoleConfig{Out: &out, Terminal: terminal, Width: 100}).Emit(Event{Kind: KindSummary,
			Summary: &Summary{Title: "scenenet", Headline: message.Headline(), BestTop1: 33, BestEpoch: 2, Epochs: 3}})
		text := out.String()
		if at := strings.Index(text, "epoch 3 overfitted catastrophically"); at < 0 ||
			at > strings.Index(text, "best top-1") || strings.Contains(text, "PGD-10") {
			t.Errorf("terminal %v:\n%s", terminal, text)
		}
	}
	if h := (Message{Topic: "checkpoint", Warning: true, Text: "the disk is full: nothing is saved"}).Headline(); h != "" {
		t.Errorf("%q is a headline", h)
	}
}

func TestSummaryMarksFaultsOfResumedRun(t *testing.T) {
	for resumed, want := range map[bool]string{false: "faults       none\n", true: "faults       none (since resuming)\n"} {
		var c Console
		if got := c.summaryBox(Summary{Goodput: &GoodputReport{}, Resumed: resumed}); !strings.Contains(got, want) {
			t.Errorf("resumed %v: got %q, want a line %q", resumed, got, want)
		}
	}
}

func TestHeadingPrecedesTheFirstRow(t *testing.T) {
	for name, first := range map[string]Event{
		"linear probe":              {Kind: KindEpoch, Epoch: &Epoch{Epoch: 1}},
		"resumed before validation": {Kind: KindValidation, Validation: &Validation{Epoch: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			var out bytes.Buffer
			c := NewConsole(ConsoleConfig{Out: &out})
			c.Emit(first)
			c.Emit(Event{Kind: KindStep, Step: &Step{Epoch: 2}})
			if strings.LastIndex(out.String(), c.heading()) != 0 {
				t.Errorf("want one heading, in the first line:\n%s", &out)
			}

			c.Emit(Event{Kind: KindStep, Step: &Step{Epoch: 2, LossScale: 1024}})
			if strings.Count(out.String(), "top-1") != 2 {
				t.Errorf("want another heading for the column of the loss scale:\n%s", &out)
			}
		})
	}
}
