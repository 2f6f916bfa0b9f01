package bench

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/job"
)

// benchPeer is the Python whose torch is measured beside us.
type benchPeer struct {
	python  string
	venv    bool
	program string // mp's path, set by find
}

func (p *benchPeer) add(c *cobra.Command) {
	c.Flags().StringVar(&p.python, "python", "", "Python interpreter with torch; empty: the one in build/venv next to mp")
	c.Flags().BoolVar(&p.venv, "venv", false, "create build/venv first if it is missing; downloads 30 MB")
}

// find settles which Python it is: the given one or build/venv's beside this program, which it makes first if asked.
func (p *benchPeer) find(ctx context.Context, e *cli.Env) (err error) {
	if p.program, err = os.Executable(); err != nil {
		return fmt.Errorf("find the mp executable: %w", err)
	}
	if p.python == "" {
		root := filepath.Dir(p.program)
		p.python = filepath.Join(root, "build", "venv", "bin", "python")
		if p.venv {
			c := exec.CommandContext(ctx, "make", "--no-print-directory", "-C", root, "venv")
			c.Stdout, c.Stderr = e.Human(), e.Stderr
			if err := c.Run(); err != nil {
				return fmt.Errorf("create a Python environment with torch: %w", err)
			}
		}
	}
	if !cli.Exists(p.python) {
		return fmt.Errorf("%w: no Python at %s to compare with: add --venv to create one (30 MB, needs the network), or specify one that has torch with --python", job.ErrConfig, p.python)
	}
	return nil
}

// runs is a process of it that runs a script with one argument.
func (p *benchPeer) runs(ctx context.Context, script, argument string) *exec.Cmd {
	return exec.CommandContext(ctx, p.python, "-c", script, argument)
}

// script returns the command that measures with a script, which may use networks.py. env is added to the environment.
func (p *benchPeer) script(ctx context.Context, text string, env ...string) func(spec string) *exec.Cmd {
	return func(spec string) *exec.Cmd {
		c := p.runs(ctx, torchNetworks+text, spec)
		c.Env = append(os.Environ(), env...)
		return c
	}
}

// addMeasure adds the hidden flag by which a benchmark measures in processes of its own.
func addMeasure(c *cobra.Command, spec *string) {
	c.Flags().StringVar(spec, "measure", "", "internal: the measurement of a child process, as JSON")
	if err := c.Flags().MarkHidden("measure"); err != nil {
		panic(err) // the flag was just declared
	}
}

// tellParent prints a measurement as JSON for the process that asked for it: unlike the result of a verb it may change with the program.
func tellParent(e *cli.Env, measured any) error {
	if err := json.NewEncoder(e.Stdout).Encode(measured); err != nil {
		return fmt.Errorf("print measurement as JSON: %w", err)
	}
	return nil
}

// measureRanks runs a measurement in one process for each rank, with a folder that they share, and returns what they print.
func measureRanks(ranks int, command func(spec string) *exec.Cmd, spec func(rank int, dir string) any) ([][]byte, error) {
	dir, err := os.MkdirTemp("", "mp-bench-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	running := make([]*exec.Cmd, ranks)
	for rank := range running {
		text, err := json.Marshal(spec(rank, dir))
		if err != nil {
			return nil, err
		}
		running[rank] = command(string(text))
	}
	return runRanks(running)
}

// runRanks runs processes that need one another, to the end of all, and returns what they print. When one fails the others
// are ended, because they would wait for it, and the error is of the first.
func runRanks(ranks []*exec.Cmd) ([][]byte, error) {
	type ended struct {
		rank int
		err  error
	}
	ends := make(chan ended, len(ranks))
	printed, complaints := make([]bytes.Buffer, len(ranks)), make([]bytes.Buffer, len(ranks))
	running := 0
	var first error
	stop := func(rank int, err error) {
		if first != nil {
			return
		}
		first = fmt.Errorf("rank %d: %w", rank, err)
		for _, c := range ranks {
			if c.Process != nil {
				_ = c.Process.Kill() // one that has ended needs none
			}
		}
	}
	for rank, c := range ranks {
		c.Stdout, c.Stderr = &printed[rank], &complaints[rank]
		if err := c.Start(); err != nil {
			stop(rank, err)
			break
		}
		running++
		go func() { ends <- ended{rank, c.Wait()} }() // ends is read as often below
	}
	for range running {
		if e := <-ends; e.err != nil {
			var exit *exec.ExitError
			if errors.As(e.err, &exit) {
				exit.Stderr = complaints[e.rank].Bytes()
			}
			stop(e.rank, complaint(ranks[e.rank], e.err))
		}
	}
	out := make([][]byte, len(ranks))
	for rank := range printed {
		out[rank] = printed[rank].Bytes()
	}
	return out, first
}
