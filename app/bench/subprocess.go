package bench

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"mp/internal/fspath"
	"mp/internal/tempdir"
	"mp/run/job"
)

// Python is the Python interpreter that runs the PyTorch baselines.
type Python struct {
	Interpreter string
	Venv        bool // --venv: create build/venv if it is missing
}

// locate selects an interpreter with torch. With --venv it first creates build/venv.
func (p *Python) locate(ctx context.Context, h Host) error {
	if p.Venv && p.Interpreter == "" {
		c := exec.CommandContext(ctx, "make", "--no-print-directory", "-C", findProgramFolder(), "venv")
		c.Stdout = h.Log
		c.Stderr = h.Stderr
		if err := c.Run(); err != nil {
			return fmt.Errorf("create a Python environment with torch: %w", err)
		}
	}
	return p.selectInterpreter(h, "venv", "torch")
}

// selectInterpreter selects --python, or else an environment in the folder build next to mp, or else the interpreter that mp's other commands use.
func (p *Python) selectInterpreter(h Host, environment string, packages ...string) (err error) {
	built := filepath.Join(findProgramFolder(), "build", environment, "bin", "python")
	if p.Interpreter == "" && fspath.Exists(built) {
		p.Interpreter = built
	}
	p.Interpreter, err = h.FindPython(p.Interpreter, packages)
	return err
}

func findProgramFolder() string {
	program, _ := os.Executable() // without it no benchmark can start its processes, which they report
	return filepath.Dir(program)
}

// checkGloo returns an error unless the interpreter can run DistributedDataParallel on a CPU.
func (p *Python) checkGloo(ctx context.Context) error {
	c := p.command(ctx, "from torch.distributed import ProcessGroupGloo", "")
	if _, err := c.Output(); err != nil {
		return fmt.Errorf("%w: %s has no PyTorch with gloo; specify another with --python: %w", job.ErrConfig, p.Interpreter, wrapExitError(c, err))
	}
	return nil
}

// command returns a command that runs script with one argument.
func (p *Python) command(ctx context.Context, script, argument string) *exec.Cmd {
	return exec.CommandContext(ctx, p.Interpreter, "-c", script, argument)
}

// scriptCommand returns a function that builds the command for a script, with torchNetworks, the
// source of the PyTorch models, prepended. env is added to the environment.
func (p *Python) scriptCommand(ctx context.Context, text string, env ...string) func(spec string) *exec.Cmd {
	return p.standaloneCommand(ctx, torchNetworks+text, env...)
}

// standaloneCommand is scriptCommand for a script that needs no PyTorch models.
func (p *Python) standaloneCommand(ctx context.Context, text string, env ...string) func(spec string) *exec.Cmd {
	return func(spec string) *exec.Cmd {
		c := p.command(ctx, text, spec)
		c.Env = append(c.Environ(), env...)
		return c
	}
}

// printMeasurement prints a child process's result as JSON. Unlike --json output, this format is
// not a stable interface.
func printMeasurement(h Host, measured any) error {
	if err := json.NewEncoder(h.Stdout).Encode(measured); err != nil {
		return fmt.Errorf("print measurement as JSON: %w", err)
	}
	return nil
}

// measureRanks runs one process per rank, with a shared temporary directory, and returns their
// standard output. spec returns a rank's settings, which command receives as JSON.
func measureRanks(ranks int, command func(spec string) *exec.Cmd, spec func(rank int, dir string) any) ([][]byte, error) {
	dir, err := tempdir.New("bench")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)

	all, err := startRanks(ranks, func(rank int) any { return spec(rank, dir) }, func(_ int, spec string) *exec.Cmd { return command(spec) })
	if err != nil {
		return nil, err
	}

	printed := make([][]byte, ranks)
	return printed, all.await(func(rank int, p *residentProcess) (err error) {
		printed[rank], err = io.ReadAll(p.replies)
		return cmp.Or(p.stop(), err)
	})
}

// wrapExitError adds the program's name and the cause in its standard error to err.
func wrapExitError(c *exec.Cmd, err error) error {
	exit, ok := errors.AsType[*exec.ExitError](err)
	if !ok {
		return err
	}
	return fmt.Errorf("%s: %w: %s", filepath.Base(c.Path), err, findCause(string(exit.Stderr)))
}

// findCause returns the exception of the last Python traceback, or else the last line. The exceptions of torch.compile continue
// with commands, logs and general advice, of which only a C++ compiler's first error is kept.
func findCause(stderr string) string {
	const traceback, maxLength = "Traceback (most recent call last):", 500
	start := strings.LastIndex(stderr, traceback)
	if start < 0 {
		lines := strings.Split(strings.TrimSpace(stderr), "\n")
		return lines[len(lines)-1]
	}

	// A rank of torch.distributed prefixes each line.
	prefix := stderr[strings.LastIndex(stderr[:start], "\n")+1 : start]
	var words []string
	for _, line := range strings.Split(stderr[start:], "\n")[1:] {
		line = strings.TrimPrefix(line, prefix)
		if len(words) == 0 && strings.HasPrefix(line, " ") { // a frame
			continue
		}
		if len(words) > 0 && strings.TrimSpace(line) == "" {
			break
		}
		words = append(words, strings.Fields(line)...)
	}

	cause := strings.Join(words, " ")
	if _, rest, found := strings.Cut(stderr[start:], " error: "); found && !strings.Contains(cause, " error: ") {
		diagnostic, _, _ := strings.Cut(rest, "\n")
		cause += ": " + diagnostic
	}
	return fmt.Sprintf("%.*s", maxLength, cause)
}
