package main

import (
	"fmt"
	"os"
	"strings"
	"sync"

	"golang.org/x/term"

	"mp/internal/paragraph"
	"mp/internal/plain"
	"mp/internal/progressbar"
	"mp/internal/shell"
)

const columns = 80

// screen prints the demo, with a progress bar below it on a terminal. It is safe for concurrent use.
type screen struct {
	out        *os.File
	isTerminal bool

	mu sync.Mutex // guards writes to out
}

func newScreen(out *os.File) *screen {
	return &screen{out: out, isTerminal: term.IsTerminal(int(out.Fd()))}
}

func (s *screen) printHeading(text string) {
	s.printLine("")
	s.printComment(text)
}

func (s *screen) printComment(text string) {
	s.printLine("# " + paragraph.Wrap(plain.Escape(text), columns, "# "))
}

func (s *screen) printCommand(line string) {
	const prompt = "$ "
	fits := func(line string) bool { return len(prompt+line) <= columns }
	s.printLine(prompt + strings.Join(shell.Wrap(strings.TrimSpace(line), fits), "\n"))
}

// printOutput prints a line of a command's output.
func (s *screen) printOutput(line string) {
	if len(line) > columns {
		line = paragraph.Wrap(line, columns, "          ")
	}
	s.printLine(line)
}

func (s *screen) printLine(text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isTerminal {
		progressbar.Clear(s.out)
	}
	fmt.Fprintln(s.out, text)
}

func (s *screen) drawProgress(title string, done, total int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isTerminal {
		progressbar.Bar{Title: title, Done: int64(done), Total: int64(total)}.Draw(s.out)
	}
}

func (s *screen) clearProgress() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isTerminal {
		progressbar.Clear(s.out)
	}
}
