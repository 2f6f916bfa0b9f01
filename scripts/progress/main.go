// Progress runs make and draws one line that says how far it is. What compilers and make say besides comes as it is.
//
//	progress MAKE [ARGUMENT...]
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

	"github.com/schollz/progressbar/v3"
	"golang.org/x/term"
)

func main() {
	if len(os.Args) < 2 {
		fmt.Fprintln(os.Stderr, "usage: progress MAKE [ARGUMENT...]")
		os.Exit(64)
	}
	signal.Ignore(os.Interrupt) // make gets it too, and says how it ended
	code, err := run(os.Args[1:])
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	os.Exit(code)
}

func run(command []string) (int, error) {
	plan, err := output(command[0], append([]string{"-n"}, command[1:]...)...)
	if err != nil {
		plan = "" // make says by itself what is wrong
	}
	planned := steps(plan)
	w := newWork(planned)
	if strings.Contains(plan, "go build") {
		go func() { // on a fresh machine it fetches them first
			if sources, err := output("go", "list", "-deps", "-f", staleSources, "."); err == nil {
				w.expect(packages(sources))
			}
		}()
	}
	build := exec.Command(command[0], command[1:]...)
	build.Env = environment(os.Environ())
	out, err := build.StdoutPipe()
	if err != nil {
		return 1, err
	}
	build.Stderr = build.Stdout
	began := time.Now()
	if err := build.Start(); err != nil {
		return 1, err
	}
	s := newScreen(w, len(planned) > 0)
	for lines := bufio.NewReader(out); ; {
		line, err := lines.ReadString('\n')
		if step, ok := w.hear(line); !ok && !strings.HasSuffix(line, "is up to date.\n") {
			s.say(line)
		} else if step != "" && s.bar == nil {
			s.say(step + "\n")
		}
		if err != nil {
			break
		}
	}
	s.end()
	var failed *exec.ExitError
	if err := build.Wait(); errors.As(err, &failed) {
		return max(1, failed.ExitCode()), nil
	} else if err != nil {
		return 1, err
	}
	if len(planned) > 0 {
		fmt.Fprintf(os.Stderr, "compiled in %s\n", time.Since(began).Round(time.Second))
	}
	return 0, nil
}

// environment leaves out what ties make to another one above it, which this process does not pass on.
func environment(all []string) []string {
	var kept []string
	for _, v := range all {
		if flags, ok := strings.CutPrefix(v, "MAKEFLAGS="); ok {
			var rest []string
			for _, f := range strings.Fields(flags) {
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

func output(name string, arguments ...string) (string, error) {
	c := exec.Command(name, arguments...)
	c.Env = environment(os.Environ())
	out, err := c.Output()
	return string(out), err
}

// screen is standard error: on a terminal with a bar below all that is said.
type screen struct {
	mu   sync.Mutex
	bar  *progressbar.ProgressBar // nil where there is no terminal
	out  io.Writer
	over chan struct{}
	done sync.WaitGroup
}

func newScreen(w *work, busy bool) *screen {
	s := &screen{out: os.Stderr, over: make(chan struct{})}
	if !busy || !term.IsTerminal(int(os.Stderr.Fd())) {
		return s
	}
	s.bar = progressbar.NewOptions(1000, progressbar.OptionSetWriter(os.Stderr), progressbar.OptionFullWidth(), progressbar.OptionSetPredictTime(false), progressbar.OptionClearOnFinish(),
		progressbar.OptionSetTheme(progressbar.Theme{Saucer: "=", SaucerHead: ">", SaucerPadding: " ", BarStart: "[", BarEnd: "]"}))
	s.done.Go(func() {
		for tick := time.NewTicker(200 * time.Millisecond); ; {
			select {
			case <-s.over:
				return
			case <-tick.C:
			}
			share, left, names := w.state()
			s.mu.Lock()
			s.bar.Describe(fmt.Sprintf("%7s left: %-40.40s", left, names))
			_ = s.bar.Set(min(999, int(1000*share))) // a bar that cannot be drawn must not stop the work
			s.mu.Unlock()
		}
	})
	return s
}

func (s *screen) say(text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.bar != nil {
		_ = s.bar.Clear()
	}
	fmt.Fprint(s.out, text)
}

func (s *screen) end() {
	close(s.over)
	s.done.Wait()
	s.say("")
}
