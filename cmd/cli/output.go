package cli

import (
	"fmt"
	"sync"
)

// outputState tracks failed writes to standard output. Most commands print without checking, so
// the writer records the first error, and Main turns it into the command's failure.
type outputState struct {
	mu     sync.Mutex
	isLog  bool
	err    error
	cancel func() // may be nil
}

// fail records a write error and returns it.
func (s *outputState) fail(err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err == nil && !s.isLog {
		s.err = fmt.Errorf("print the result: %w", err)
		if s.cancel != nil {
			s.cancel()
		}
	}
	return err
}

// OnOutputError sets the function that stops the command when its result cannot be written.
func (e *Env) OnOutputError(cancel func()) {
	e.output.mu.Lock()
	defer e.output.mu.Unlock()
	e.output.cancel = cancel
}

// OutputError returns the first error in writing the command's result, or nil.
func (e *Env) OutputError() error {
	e.output.mu.Lock()
	defer e.output.mu.Unlock()
	return e.output.err
}

// TreatOutputAsLog lets the command continue if standard output is closed or full. It is for
// training and servers, whose results are files. PrintJSON still returns its error.
func (e *Env) TreatOutputAsLog() {
	e.output.mu.Lock()
	defer e.output.mu.Unlock()
	e.output.isLog = true
}

// ignoreError is the error handler of standard error. Losing diagnostics stops neither the command
// nor a child process whose output is copied there.
func ignoreError(error) error { return nil }

// IsStdoutTerminal reports whether results are displayed, as opposed to being read by a program.
func (e *Env) IsStdoutTerminal() bool { return e.isTerminal(e.Stdout) }
