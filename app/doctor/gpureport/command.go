package gpureport

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"mp/internal/glob"
	"mp/internal/process"
)

// maxLogLines limits what the report quotes from a process's log file.
const maxLogLines = 60

// exitLimit is the time that a killed process gets to exit.
const exitLimit = 10 * time.Second

// runMP runs a command of mp, and logs its output. If result is not nil, it receives the output of --json.
func (s *session) runMP(ctx context.Context, result any, args ...string) error {
	if result != nil {
		args = append(args, "--json")
	}
	stdout, err := s.runProgram(ctx, s.Program, args...)
	if err != nil || result == nil {
		return err
	}
	if err := json.Unmarshal(stdout, result); err != nil {
		return fmt.Errorf("decode the output of mp %s: %w", args[0], err)
	}
	return nil
}

// runProgram logs a program's output, and returns its standard output. An error has the last line of standard error.
func (s *session) runProgram(ctx context.Context, program string, args ...string) ([]byte, error) {
	name := filepath.Base(program)
	fmt.Fprintf(&s.log, "$ %s\n", strings.Join(append([]string{name}, args...), " "))
	var stdout, stderr bytes.Buffer
	p, err := process.Start(process.Config{
		Name: name, Program: program, Args: args, Env: process.ChildEnv(s.Environ), ExtraEnv: s.environ,
		Stdout: &stdout, Stderr: &stderr,
	})
	if err != nil {
		return nil, err
	}

	// The whole group is killed, because a surviving child would keep the pipes open.
	stop := context.AfterFunc(ctx, func() { _ = syscall.Kill(-p.Pid, syscall.SIGKILL) })
	defer stop()
	if !awaitExit(ctx, p) {
		fmt.Fprintln(&s.log, "it did not exit when it was killed, as happens inside a driver that hangs")
		return nil, ctx.Err()
	}

	s.log.Write(stderr.Bytes())
	s.log.Write(stdout.Bytes())
	if p.Code == 0 {
		return stdout.Bytes(), nil
	}
	text := strings.TrimSpace(stderr.String())
	lastLine := text[strings.LastIndexByte(text, '\n')+1:]
	return nil, fmt.Errorf("%s (%s)", lastLine, p.Cause)
}

// awaitExit reports whether p has exited, at the latest exitLimit after ctx is done.
func awaitExit(ctx context.Context, p *process.Process) bool {
	select {
	case <-p.Done:
		return true
	case <-ctx.Done():
	}
	select {
	case <-p.Done:
		return true
	case <-time.After(exitLimit):
		return false
	}
}

// quoteLogs logs the end of each file under dir that matches pattern.
func (s *session) quoteLogs(dir, pattern string) {
	paths, _ := glob.In(dir, pattern) // the report does without what cannot be read
	for _, path := range paths {
		fmt.Fprintf(&s.log, "-- %s\n%s\n", filepath.Base(path), strings.Join(process.LastLines(path, maxLogLines), "\n"))
	}
}
