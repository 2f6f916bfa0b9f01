package sequences

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"mp/cmd"
	"mp/internal/exitcode"
)

// shell runs mp commands and keeps a transcript of them.
type shell struct {
	gpuEnv     []string // the environment with simulated GPUs; nil: the sequence uses CPUs
	transcript []string
}

// commandResult is the result of a command.
type commandResult struct {
	args           []string
	code           int
	stdout, stderr string
}

// logf appends a line to the transcript.
func (s *shell) logf(format string, args ...any) {
	s.transcript = append(s.transcript, fmt.Sprintf(format, args...))
}

// runUnlogged runs a command in this process and omits it from the transcript.
// It checks invariant 4: every command ends within a bound.
func runUnlogged(args ...string) commandResult {
	ended := make(chan commandResult, 1)
	go func() {
		var stdout, stderr bytes.Buffer
		code := cmd.Main(args, &stdout, &stderr)
		ended <- commandResult{args, code, stdout.String(), stderr.String()}
	}()
	bound := *waitTimeout * 5 / 4 // longer than --wait, whose error is more informative
	select {
	case result := <-ended:
		return result
	case <-time.After(bound):
		return commandResult{args, -1, "", "the command has not ended after " + bound.String()}
	}
}

// run runs a command in this process.
func (s *shell) run(args ...string) commandResult { return s.record(runUnlogged(args...)) }

// runOnDevice runs a command that needs the sequence's device. Only a new process can load the
// simulated GPU.
func (s *shell) runOnDevice(args ...string) commandResult {
	if s.gpuEnv == nil {
		return s.run(args...)
	}
	var stdout, stderr bytes.Buffer
	c := exec.Command(testBinary(), args...)
	c.Env, c.Stdout, c.Stderr = s.gpuEnv, &stdout, &stderr
	if err := c.Run(); err != nil && !errors.As(err, new(*exec.ExitError)) {
		return commandResult{args, -1, "", err.Error()}
	}
	return s.record(commandResult{args, c.ProcessState.ExitCode(), stdout.String(), stderr.String()})
}

func (s *shell) record(o commandResult) commandResult {
	if o.code == exitcode.Done {
		s.logf("mp %s", strings.Join(o.args, " "))
	} else {
		s.logf("mp %s  # exit code %d", strings.Join(o.args, " "), o.code)
	}
	return o
}

// testBinary returns the path of the test binary, which acts as mp in a child process.
func testBinary() string {
	path, _ := filepath.Abs(os.Args[0]) // go test starts it by its path
	return path
}

// expectCode returns an error unless the command exited with code.
func (o commandResult) expectCode(code int) error {
	if o.code == code {
		return nil
	}
	return fmt.Errorf("mp %s: got exit code %d, want %d\n%s", strings.Join(o.args, " "), o.code, code, strings.TrimSpace(o.stdout+o.stderr))
}

func (o commandResult) expectSuccess() error { return o.expectCode(exitcode.Done) }

func (o commandResult) isRejected() bool { return o.code == exitcode.BadInput }

// decode reads the JSON of a successful command.
func (o commandResult) decode(result any) error {
	if err := o.expectSuccess(); err != nil {
		return err
	}
	return json.Unmarshal([]byte(o.stdout), result)
}
