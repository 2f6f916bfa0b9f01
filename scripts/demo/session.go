package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"mp/internal/process"
)

// stopGrace is the time between SIGTERM and SIGKILL.
const stopGrace = 3 * time.Second

// session runs command lines as a user's shell would. It is not safe for concurrent use.
type session struct {
	screen   *screen
	dir      string
	env      []string
	children []*child // oldest first
}

type command struct {
	line  string                 // for bash
	shown func(line string) bool // selects the output to print besides warnings; may be nil
}

// child is a started command.
type child struct {
	*process.Process
	output *output
}

// export sets variables, given as NAME=VALUE.
func (s *session) export(variables ...string) {
	s.screen.printCommand("export " + strings.Join(variables, " "))
	s.env = append(s.env, variables...)
}

func (s *session) unset(name string) {
	s.env = slices.DeleteFunc(s.env, func(v string) bool { return strings.HasPrefix(v, name+"=") })
}

// runAll runs one command after the other, until one fails.
func (s *session) runAll(ctx context.Context, commands ...command) error {
	for _, c := range commands {
		started, err := s.start(c)
		if err != nil {
			return err
		}
		if err := started.wait(ctx); err != nil {
			return err
		}
	}
	return nil
}

// start prints a command and starts it.
func (s *session) start(c command) (*child, error) {
	s.screen.printCommand(c.line)
	return s.spawn(c.line, &output{screen: s.screen, shown: c.shown})
}

// startServer prints a command and starts it in the background. Its output appears only if it fails.
func (s *session) startServer(line string) (*child, error) {
	s.screen.printCommand(line + " &")
	return s.spawn(line, &output{})
}

func (s *session) spawn(line string, out *output) (*child, error) {
	script := line
	if strings.Fields(line)[0] == "mp" {
		// mp must be the child itself, so that it gets our signals and dies with this process.
		script = "exec " + line
	}
	p, err := process.Start(process.Config{
		Name:    line,
		Program: "bash",
		Args:    []string{"-o", "pipefail", "-c", `CDPATH= cd -- "$1" && ` + script, "demo", s.dir},
		Env:     s.env,
		Stdout:  out,
		Stderr:  out,
	})
	if err != nil {
		return nil, err
	}

	started := &child{Process: p, output: out}
	s.children = append(s.children, started)
	return started, nil
}

// stopAll ends all commands that still run, newest first, and waits for them.
func (s *session) stopAll() {
	for _, c := range slices.Backward(s.children) {
		c.Signal(syscall.SIGTERM)
		select {
		case <-c.Done:
		case <-time.After(stopGrace):
			c.Signal(syscall.SIGKILL)
			<-c.Done
		}
	}
}

// wait waits for the command's exit, which must be a success.
func (c *child) wait(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-c.Done:
	}
	if c.Code != 0 {
		return c.describeExit()
	}
	return nil
}

func (c *child) hasExited() bool {
	select {
	case <-c.Done:
		return true
	default:
		return false
	}
}

// describeExit returns an error with the last output of a command that has exited.
func (c *child) describeExit() error {
	const maxLines = 10
	lines := c.output.lines
	last := lines[max(0, len(lines)-maxLines):]
	return fmt.Errorf("`%s` ended with %s:\n%s", c.Name, c.Cause, strings.Join(last, "\n"))
}
