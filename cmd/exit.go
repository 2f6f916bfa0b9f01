package cmd

import (
	"context"
	"errors"
	"strings"

	"mp/cmd/cli"
	"mp/internal/badinput"
	"mp/internal/diskfull"
	"mp/internal/exitcode"
	"mp/ops"
	"mp/worker/service"
)

// isBadInput reports whether err is a usage error or was marked as bad input by the package that
// created it.
func isBadInput(err error) bool {
	return errors.As(err, &cli.UsageError{}) || errors.As(err, new(*badinput.Error))
}

// exitCode maps an error to the process's exit code. No other function does this.
func exitCode(err error) int {
	if err == nil {
		return exitcode.Done
	}
	if code, ok := errors.AsType[service.ChildExit](err); ok {
		return int(code)
	}
	if errors.Is(err, exitcode.ErrDrained) {
		return exitcode.Drained
	}
	if isBadInput(err) {
		return exitcode.BadInput
	}
	return exitcode.Failed
}

// errorMessage formats err for the user.
func errorMessage(ctx context.Context, err error) string {
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		return "interrupted"
	}
	text := err.Error()
	if diskfull.Is(err) && !strings.Contains(text, "--resume") { // the command that resumes a run must stay
		return diskfull.Describe(err)
	}
	if errors.Is(err, ops.ErrOutOfMemory) && !strings.Contains(text, "--batch-size") {
		text += "; lower --batch-size"
	}
	return text
}
