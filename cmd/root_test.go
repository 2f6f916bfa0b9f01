package cmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"mp/attack/remote"
	"mp/cmd/cli"
	"mp/coordinator"
	"mp/coordinator/runfiles"
	"mp/data"
	"mp/data/pack"
	"mp/internal/exitcode"
	"mp/ops"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/test/cmdtest"
	"mp/worker"
)

func TestCommandLineErrorsAreOneLineAnd64(t *testing.T) {
	for _, c := range []struct {
		args []string
		env  map[string]string
		want string
	}{
		{args: []string{"versoin"}, want: "mp: unknown command \"versoin\" (did you mean \"version\"?); see `mp --help`\n"},
		{args: []string{"xyz"}, want: "mp: unknown command \"xyz\"; see `mp --help`\n"},
		{args: []string{"version", "--frob"}, want: "mp version: unknown flag: --frob; see `mp version --help`\n"},
		{args: []string{"version", "3"}, want: "mp version: "},
		{args: []string{"version", "-q", "-v"}, want: "mp version: --quiet and --verbose cannot be used together"},
		{args: []string{"version"}, env: map[string]string{"MP_JSON": "perhaps"}, want: "mp version: environment variable MP_JSON=\"perhaps\""},
		{args: []string{"help", "versoin"}, want: "mp help: unknown command \"versoin\" (did you mean \"version\"?); see `mp --help`\n"},
		{args: []string{"help", "checkpoint", "x"}, want: "mp help: unknown command \"x\"; see `mp checkpoint --help`\n"},
		{args: []string{"completion", "csh"}, want: "mp completion: unsupported shell \"csh\""},
		{args: []string{"checkpoint", "shwo"}, want: "mp checkpoint: unknown command \"shwo\" (did you mean \"show\"?"},
		{args: []string{"checkpoint", "show"}, want: "mp checkpoint show: missing argument FILE"},
		{args: []string{"checkpoint", "show", filepath.Join(t.TempDir(), "none")}, want: "mp checkpoint show: "},
	} {
		t.Run(strings.Join(c.args, " "), func(t *testing.T) {
			for k, v := range c.env {
				t.Setenv(k, v)
			}
			code, stdout, stderr := cmdtest.Run(c.args...)
			if code != 64 || !strings.HasPrefix(stderr, c.want) || strings.Count(stderr, "\n") != 1 || stdout != "" {
				t.Errorf("got code %d, stdout %q, stderr %q; want 64 and %q", code, stdout, stderr, c.want)
			}
		})
	}
}

func TestVersionAndJSONEnvVar(t *testing.T) {
	code, stdout, _ := cmdtest.Run("version")
	if code != 0 || !strings.HasPrefix(stdout, "mp ") {
		t.Errorf("got code %d, %q", code, stdout)
	}
	t.Setenv("MP_JSON", "1")
	code, stdout, _ = cmdtest.Run("version")
	var got map[string]string
	if err := json.Unmarshal([]byte(stdout), &got); err != nil || code != 0 || got["go"] == "" {
		t.Errorf("MP_JSON=1: got code %d, %q, %v", code, stdout, err)
	}
	if _, stdout, _ = cmdtest.Run("version", "--json=false"); !strings.HasPrefix(stdout, "mp ") {
		t.Errorf("flag over environment: got %q", stdout)
	}
}

func TestHelpIsGroupedAndListsEnvVars(t *testing.T) {
	for _, args := range [][]string{{"help"}, {"--help"}} {
		code, stdout, stderr := cmdtest.Run(args...)
		if code != 0 || stderr != "" {
			t.Errorf("%v: got code %d, stderr %q", args, code, stderr)
		}
		for _, want := range []string{"Data and checkpoints:\n  data", "Measure and check:\n", "Help:\n", "[MP_JSON]", "source <(mp completion bash)"} {
			if !strings.Contains(stdout, want) {
				t.Errorf("%v: no %q in\n%s", args, want, stdout)
			}
		}
	}
	if _, stdout, _ := cmdtest.Run("help", "checkpoint", "show"); !strings.Contains(stdout, "mp checkpoint show RUN|FILE") {
		t.Errorf("help of a subcommand: got\n%s", stdout)
	}
}

func TestCompletion(t *testing.T) {
	for _, shell := range []string{"bash", "zsh", "fish", "powershell"} {
		if code, stdout, stderr := cmdtest.Run("completion", shell); code != 0 || stderr != "" || !strings.Contains(stdout, "__mp") {
			t.Errorf("%s: got code %d, stderr %q, %d bytes of script", shell, code, stderr, len(stdout))
		}
	}
	for _, c := range []struct{ args, want string }{{"ch", "checkpoint\t"}, {"help ch", "checkpoint\t"}, {"completion ", "zsh"}} {
		if _, stdout, _ := cmdtest.Run(append([]string{"__complete"}, strings.Split(c.args, " ")...)...); !strings.Contains(stdout, c.want) {
			t.Errorf("complete %q: got %q, want %q", c.args, stdout, c.want)
		}
	}
}

// Every top-level command belongs to a group, and every command and flag has help text.
func TestEveryCommandHasHelp(t *testing.T) {
	root := NewRoot(cli.NewEnv(io.Discard, io.Discard, os.LookupEnv))
	var visit func(c *cobra.Command)
	visit = func(c *cobra.Command) {
		if c.Short == "" {
			t.Errorf("%s has no short help", c.CommandPath())
		}
		if !c.Runnable() && !c.HasSubCommands() {
			t.Errorf("%s does nothing", c.CommandPath())
		}
		c.LocalNonPersistentFlags().VisitAll(func(f *pflag.Flag) {
			if f.Usage == "" {
				t.Errorf("%s --%s has no help", c.CommandPath(), f.Name)
			}
		})
		for _, child := range c.Commands() {
			visit(child)
		}
	}
	visit(root)
	for _, c := range root.Commands() {
		if c.GroupID == "" {
			t.Errorf("%s belongs to no group", c.Name())
		}
	}
}

func TestExitCodes(t *testing.T) {
	_, badPack := pack.Open(filepath.Join(t.TempDir(), "none.pack"))
	for _, c := range []struct {
		err  error
		want int
	}{
		{nil, 0},
		{errors.New("x"), 1},
		{context.Canceled, 1},
		{fmt.Errorf("write pack: %w", syscall.ENOSPC), 1},
		{fmt.Errorf("a: %w", job.ErrConfig), 64},
		{fmt.Errorf("a: %w", data.ErrData), 64},
		{fmt.Errorf("a: %w", checkpoint.ErrFormat), 64},
		{fmt.Errorf("a: %w", coordinator.ErrConfig), 64},
		{fmt.Errorf("a: %w", runfiles.ErrBackup), 64},
		{fmt.Errorf("a: %w", worker.ErrRefused), 64},
		{fmt.Errorf("a: %w", remote.ErrRefused), 64},
		{fmt.Errorf("a: %w", badPack), 64}, // its message does not contain "bad data"
		{fmt.Errorf("a: %w", cli.UsageError{Command: "mp", Err: errors.New("x")}), 64},
		{fmt.Errorf("a: %w", exitcode.ErrDrained), 85},
		// 64 would stop all workers of a Kubernetes job
		{fmt.Errorf("a: %w", &ops.DeviceError{Text: "CUDA error: unknown error", Kind: ops.ErrDevice}), 1},
		{fmt.Errorf("a: %w", &ops.DeviceError{Text: "the driver is too old", Kind: ops.ErrNoDevice}), 64},
	} {
		if got := exitCode(c.err); got != c.want {
			t.Errorf("%v: got %d, want %d", c.err, got, c.want)
		}
	}
	done, cancel := context.WithCancel(context.Background())
	cancel()
	if got := errorMessage(context.Background(), fmt.Errorf("conv2d: %w", ops.ErrOutOfMemory)); !strings.HasSuffix(got, "; lower --batch-size") {
		t.Errorf("out of memory: got %q, want advice", got)
	}
	if got := errorMessage(done, fmt.Errorf("train: %w", context.Canceled)); got != "interrupted" {
		t.Errorf("message after a signal: got %q", got)
	}
}
