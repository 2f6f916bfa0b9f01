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

	"mp/cmd"
	"mp/localcluster"
)

// shell runs mp commands and keeps a transcript of them.
type shell struct {
	gpuEnv     []string // the environment with simulated GPUs; nil: the sequence uses CPUs
	transcript []string
}

// outcome is the result of a command.
type outcome struct {
	args           []string
	code           int
	stdout, stderr string
}

// note adds a line to the transcript.
func (s *shell) note(format string, args ...any) {
	s.transcript = append(s.transcript, fmt.Sprintf(format, args...))
}

// query runs a command in this process, without a line in the transcript.
func query(args ...string) outcome {
	var stdout, stderr bytes.Buffer
	code := cmd.Main(args, &stdout, &stderr)
	return outcome{args, code, stdout.String(), stderr.String()}
}

// run runs a command in this process.
func (s *shell) run(args ...string) outcome { return s.record(query(args...)) }

// compute runs a command that needs the sequence's device. Only a new process can load the simulated GPU.
func (s *shell) compute(args ...string) outcome {
	if s.gpuEnv == nil {
		return s.run(args...)
	}
	var stdout, stderr bytes.Buffer
	c := exec.Command(program(), args...)
	c.Env, c.Stdout, c.Stderr = s.gpuEnv, &stdout, &stderr
	if err := c.Run(); err != nil && !errors.As(err, new(*exec.ExitError)) {
		return outcome{args, -1, "", err.Error()}
	}
	return s.record(outcome{args, c.ProcessState.ExitCode(), stdout.String(), stderr.String()})
}

func (s *shell) record(o outcome) outcome {
	if o.code == localcluster.ExitDone {
		s.note("mp %s", strings.Join(o.args, " "))
	} else {
		s.note("mp %s  # exit code %d", strings.Join(o.args, " "), o.code)
	}
	return o
}

// program is the test binary, which acts as mp in a child process.
func program() string {
	path, _ := filepath.Abs(os.Args[0]) // go test starts it by its path
	return path
}

// expect returns an error unless the command exited with code.
func (o outcome) expect(code int) error {
	if o.code == code {
		return nil
	}
	return fmt.Errorf("mp %s: got exit code %d, want %d\n%s", strings.Join(o.args, " "), o.code, code, strings.TrimSpace(o.stdout+o.stderr))
}

func (o outcome) succeeded() error { return o.expect(localcluster.ExitDone) }

func (o outcome) refused() bool { return o.code == localcluster.ExitBadInput }

// decode reads the JSON of a successful command.
func (o outcome) decode(result any) error {
	if err := o.succeeded(); err != nil {
		return err
	}
	return json.Unmarshal([]byte(o.stdout), result)
}
