package cmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"mp/internal/badinput"
	"mp/localcluster"
	"mp/ops"
)

// usageError is an error about the command line itself: an unknown verb or flag, wrong arguments, a bad value.
type usageError struct {
	verb string // whose help explains
	err  error
}

func (u usageError) Error() string { return fmt.Sprintf("%v; see `%s --help`", u.err, u.verb) }
func (u usageError) Unwrap() error { return u.err }

// childExit is the exit code of a child process that has already printed its error.
type childExit int

func (c childExit) Error() string { return fmt.Sprint("exit status ", int(c)) }

// isBadInput says whether what was asked for or handed in is wrong: the package that an error is from marks it so.
func isBadInput(err error) bool {
	return errors.As(err, &usageError{}) || errors.As(err, new(*badinput.Error))
}

// exitCode maps an error to the process's exit code; the only place that does.
func exitCode(err error) int {
	if err == nil {
		return localcluster.ExitDone
	}
	if code, ok := errors.AsType[childExit](err); ok {
		return int(code)
	}
	if errors.Is(err, localcluster.ErrDrained) {
		return localcluster.ExitDrained
	}
	if isBadInput(err) {
		return localcluster.ExitBadInput
	}
	return localcluster.ExitFailed
}

// message is the text of an error for people.
func message(ctx context.Context, err error) string {
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		return "interrupted"
	}
	text := err.Error()
	if errors.Is(err, ops.ErrOutOfMemory) && !strings.Contains(text, "--batch-size") {
		text += "; lower --batch-size"
	}
	return text
}
