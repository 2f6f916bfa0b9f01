package grid

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"sync"
)

// lineWriter passes complete lines, without their newline, to a function. It is safe for concurrent use.
type lineWriter struct {
	onLine func(string)

	mu      sync.Mutex
	partial []byte
}

func (w *lineWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.partial = append(w.partial, p...)
	for {
		line, rest, isComplete := bytes.Cut(w.partial, []byte("\n"))
		if !isComplete {
			return len(p), nil
		}
		w.onLine(string(line))
		w.partial = rest
	}
}

// newDistinctWriter returns a writer that drops repeated lines, such as a warning that applies to every run.
func newDistinctWriter(out io.Writer) io.Writer {
	seen := map[string]bool{}
	return &lineWriter{onLine: func(line string) {
		if !seen[line] {
			seen[line] = true
			fmt.Fprintln(out, line)
		}
	}}
}

// newSerialWriter returns a writer through which concurrent runs can share out.
func newSerialWriter(out io.Writer) io.Writer {
	return &lineWriter{onLine: func(line string) { fmt.Fprintln(out, line) }}
}

// newCellWriter returns a writer that starts each line with the number of c.
func (g *Grid) newCellWriter(out io.Writer, c *cell) io.Writer {
	number := slices.Index(g.cells, c) + 1
	return &lineWriter{onLine: func(line string) {
		if line != "" {
			fmt.Fprintf(out, "[%d/%d] %s\n", number, len(g.cells), line)
		}
	}}
}
