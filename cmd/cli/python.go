package cli

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"mp/internal/exitcode"
	"mp/internal/fspath"
	"mp/internal/tempdir"
	"mp/model/hub"
	"mp/python"
	"mp/run/job"
)

func (e *Env) getenv(name string) string {
	value, _ := e.Lookup(name)
	return value
}

// FindPython returns the absolute path of an interpreter. If interpreter is empty, it uses MP_PYTHON, then
// MPTRAINER_PYTHON, which mp's pip package sets to the interpreter that it is installed in, then
// python3. An error advises to install packages.
func (e *Env) FindPython(interpreter string, packages []string) (string, error) {
	name := cmp.Or(interpreter, e.getenv("MP_PYTHON"), e.getenv("MPTRAINER_PYTHON"), "python3")
	interpreter, err := exec.LookPath(name)
	if errors.Is(err, syscall.EISDIR) {
		return "", fmt.Errorf("%w: %s is a folder: name the Python interpreter itself, such as %s",
			job.ErrConfig, name, filepath.Join(name, "bin", "python"))
	}
	if err == nil {
		interpreter, err = filepath.Abs(interpreter)
	}
	if err != nil {
		return "", fmt.Errorf("%w: this needs Python (%w): run `pip install %s`, and set MP_PYTHON to that interpreter",
			job.ErrConfig, err, strings.Join(packages, " "))
	}
	return interpreter, checkPythonVersion(interpreter)
}

// oldestPythonMinor repeats requires-python of pyproject.toml.
const oldestPythonMinor = 12

// checkPythonVersion refuses an interpreter in which mp_trainer would fail with a syntax error. One that does not
// start is left to the caller, which shows its output.
func checkPythonVersion(interpreter string) error {
	output, _ := exec.Command(interpreter, "--version").Output()
	var minor int
	if _, err := fmt.Sscanf(string(output), "Python 3.%d", &minor); err != nil || minor >= oldestPythonMinor {
		return nil
	}
	return fmt.Errorf("%w: this needs Python 3.%d or later, but %s is 3.%d: set MP_PYTHON to a newer interpreter",
		job.ErrConfig, oldestPythonMinor, interpreter, minor)
}

// RunPython runs a module of the embedded mp_trainer package in an interpreter, as for FindPython, that has the given
// packages. Paths in args must be absolute. The module's output appears only in an error.
func (e *Env) RunPython(ctx context.Context, interpreter string, packages []string, module string, args ...string) error {
	interpreter, err := e.FindPython(interpreter, packages)
	if err != nil {
		return err
	}

	dir, err := tempdir.New("python")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := os.CopyFS(dir, python.Modules); err != nil {
		return err
	}

	var output bytes.Buffer
	// mp_trainer.tool checks that the packages are installed and runs the module. On bad input it
	// exits with ExitBadInput, and its last line of output is the reason.
	c := exec.CommandContext(ctx, interpreter, append([]string{"-m", "mp_trainer.tool", strings.Join(packages, ","), module}, args...)...)
	c.Dir = dir // Python imports from its working directory, which must not be a model's folder
	c.Stdout = &output
	c.Stderr = &output
	if err = c.Run(); err == nil || ctx.Err() != nil {
		return ctx.Err()
	}

	text := strings.TrimSpace(output.String())
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == exitcode.BadInput {
		return fmt.Errorf("%w: %s", job.ErrConfig, text[strings.LastIndexByte(text, '\n')+1:])
	}
	return fmt.Errorf("%s: %w:\n%s", interpreter, err, text)
}

// FetchPretrained downloads a Hugging Face Hub model, or reads one from a folder, and converts it
// to an exported network in the user's cache. It follows huggingface_hub's environment variables.
// size is as in hub.Client.Get.
func (e *Env) FetchPretrained(ctx context.Context, name string, size int) (hub.Model, error) {
	environment := hub.Environment(e.Lookup)
	return hub.Client{
		Settings:  environment.Settings(),
		Converted: filepath.Join(environment.UserCache(), "mp", "models"),
		Progress: func(title string, bytes int64) (func(int64), func()) {
			bar := e.ByteProgress(title, bytes)
			return bar.Add, bar.Finish
		},
		Note: func(text string) {
			if !e.Quiet {
				e.printNote(e.Stderr, text)
			}
		},
		Python: func(ctx context.Context, packages []string, module string, args ...string) error {
			return e.RunPython(ctx, "", packages, module, args...)
		},
	}.Get(ctx, name, size)
}

// ModelFolder appends a slash to a --model value that names a local model directory, so that
// job.IsHubModel recognizes it.
func ModelFolder(name string) string {
	isKnown := job.FindModel(name).Name != "" || job.IsHubModel(name)
	if !isKnown && name != "" && fspath.Exists(filepath.Join(name, hub.ConfigFile)) {
		return name + "/"
	}
	return name
}
