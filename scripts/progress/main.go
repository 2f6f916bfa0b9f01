// Progress runs make and shows a progress bar. All other output of make and the compilers is passed
// through.
//
//	progress MAKE [ARGUMENT...]
//
// The bar is drawn on standard error, or on the terminal that PROGRESS_TERMINAL names: pip hides the
// output of a build.
package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"sync"
	"time"

	"golang.org/x/term"

	"mp/internal/progressbar"
)

func main() {
	if len(os.Args) < 2 {
		fmt.Fprintln(os.Stderr, "usage: progress MAKE [ARGUMENT...]")
		os.Exit(64)
	}
	signal.Ignore(os.Interrupt) // make receives the signal too and sets the exit code
	code, err := run(os.Args[1:])
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	os.Exit(code)
}

// run runs make with a progress bar and returns its exit code.
func run(command []string) (int, error) {
	plan, err := commandOutput(command[0], append([]string{"-n"}, command[1:]...)...)
	if err != nil {
		plan = "" // the real run reports the error
	}
	// A step is a build command that the Makefile announces with its estimated duration.
	planned := parseSteps(plan)
	tracker := newTracker(planned)
	if strings.Contains(plan, "go build") {
		go func() { // go list may have to download modules first
			// staleSources is a template that lists the packages to compile, with their files.
			if sources, err := commandOutput("go", "list", "-deps", "-f", staleSources, "."); err == nil {
				tracker.addPackages(estimatePackages(sources))
			}
		}()
	}
	build := exec.Command(command[0], command[1:]...)
	build.Env = withoutJobserver(os.Environ())
	out, err := build.StdoutPipe()
	if err != nil {
		return 1, err
	}
	build.Stderr = build.Stdout
	startTime := time.Now()
	if err := build.Start(); err != nil {
		return 1, err
	}
	d := newDisplay(tracker, len(planned) > 0)
	for lines := bufio.NewReader(out); ; {
		line, err := lines.ReadString('\n')
		// handleLine consumes progress markers (ok), and returns the name of a step that starts.
		if step, ok := tracker.handleLine(line); !ok && !strings.HasSuffix(line, "is up to date.\n") {
			d.print(line)
		} else if step != "" && d.terminal == nil {
			d.print(step + "\n")
		}
		if err != nil {
			break
		}
	}
	d.close()
	var failed *exec.ExitError
	if err := build.Wait(); errors.As(err, &failed) {
		return max(1, failed.ExitCode()), nil
	} else if err != nil {
		return 1, err
	}
	if len(planned) > 0 {
		fmt.Fprintf(os.Stderr, "compiled in %s\n", time.Since(startTime).Round(time.Second))
	}
	return 0, nil
}

// withoutJobserver returns the environment all without the parallelism flags in MAKEFLAGS, because
// this process does not pass a parent make's jobserver on.
func withoutJobserver(all []string) []string {
	var kept []string
	for _, v := range all {
		if flags, ok := strings.CutPrefix(v, "MAKEFLAGS="); ok {
			var rest []string
			for f := range strings.FieldsSeq(flags) {
				if !strings.HasPrefix(f, "-j") && !strings.HasPrefix(f, "--jobserver") {
					rest = append(rest, f)
				}
			}
			v = "MAKEFLAGS=" + strings.Join(rest, " ")
		}
		kept = append(kept, v)
	}
	return kept
}

func commandOutput(name string, arguments ...string) (string, error) {
	c := exec.Command(name, arguments...)
	c.Env = withoutJobserver(os.Environ())
	out, err := c.Output()
	return string(out), err
}

// display writes to standard error. On a terminal it keeps a progress bar below the output.
type display struct {
	mu       sync.Mutex
	terminal *os.File // of the progress bar; nil if there is none
	out      io.Writer
	stop     chan struct{}
	wg       sync.WaitGroup
}

// openTerminal returns the terminal for the progress bar, or nil if there is none.
func openTerminal() *os.File {
	f, err := os.OpenFile(os.Getenv("PROGRESS_TERMINAL"), os.O_WRONLY, 0)
	if err != nil {
		f = os.Stderr
	}
	if !term.IsTerminal(int(f.Fd())) || os.Getenv("TERM") == "dumb" {
		return nil
	}
	return f
}

// newDisplay returns a display, which redraws a progress bar until close if the build has steps and
// there is a terminal.
func newDisplay(tracker *tracker, hasSteps bool) *display {
	d := &display{out: os.Stderr, stop: make(chan struct{})}
	terminal := openTerminal()
	if !hasSteps || terminal == nil {
		return d
	}
	d.terminal = terminal
	d.wg.Go(func() {
		for tick := time.NewTicker(200 * time.Millisecond); ; {
			select {
			case <-d.stop:
				return
			case <-tick.C:
			}
			fraction, left, names := tracker.progress()
			bar := progressbar.Bar{Title: fmt.Sprintf("%7s left", left), Done: min(999, int64(1000*fraction)), Total: 1000, Details: names}
			d.mu.Lock()
			bar.Draw(terminal)
			d.mu.Unlock()
		}
	})
	return d
}

func (d *display) print(text string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.terminal != nil {
		progressbar.Clear(d.terminal)
	}
	fmt.Fprint(d.out, text)
}

func (d *display) close() {
	close(d.stop)
	d.wg.Wait()
	d.print("")
}
