// Package cmdtest is the harness for end-to-end tests of the commands. It runs mp in the test process, or re-executes the test binary as mp.
//
// It must not import cmd, so that the in-package tests of cmd and its subpackages can use it. Each of those has an external TestMain that
// passes cmd's entry points to Main.
package cmdtest

import (
	"flag"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/internal/fspath"
	"mp/test/testutil"
)

// AsMP is the environment variable that makes the test binary act as mp, unless its first argument is a test flag.
const AsMP = "CMD_TEST_AS_MP"

// Program has the entry points of package cmd.
type Program struct {
	Main    func(args []string, stdout, stderr io.Writer) int
	NewRoot func(*cli.Env) *cobra.Command
}

// program is set once by Main, before any test runs.
var program struct {
	Program
	moduleRoot string
}

// Main is the body of TestMain. It runs the tests or, in a child process, mp, and exits. For the
// tests it removes AWS credentials from the environment, sets AsMP, and doubles the default
// parallelism.
func Main(m *testing.M, p Program) {
	isTestRun := len(os.Args) > 1 && strings.HasPrefix(os.Args[1], "-test.")
	if os.Getenv(AsMP) != "" && !isTestRun {
		if os.Getenv("GOGC") == "" {
			debug.SetGCPercent(400) // the heap of such a child is tiny, so collections would be frequent
		}
		os.Exit(p.Main(os.Args[1:], os.Stdout, os.Stderr))
	}
	program.Program, program.moduleRoot = p, findModuleRoot()
	testutil.WithoutAWS()
	if err := os.Setenv(AsMP, "1"); err != nil { // parallel tests cannot call t.Setenv
		panic(err)
	}
	if err := os.Setenv("KUBECONFIG", os.DevNull); err != nil { // `mp deploy` would read the developer's cluster
		panic(err)
	}
	flag.Parse()
	isExplicit := false
	flag.Visit(func(f *flag.Flag) { isExplicit = isExplicit || f.Name == "test.parallel" })
	if !isExplicit { // parallel tests spend half of their time waiting for child processes
		if err := flag.Set("test.parallel", strconv.Itoa(2*runtime.GOMAXPROCS(0))); err != nil {
			panic(err)
		}
	}
	os.Exit(m.Run())
}

// NewRoot returns mp's command tree.
func NewRoot(e *cli.Env) *cobra.Command { return program.NewRoot(e) }

// findModuleRoot returns the nearest directory with a go.mod, starting at the working directory.
func findModuleRoot() string {
	dir, err := os.Getwd()
	if err != nil {
		panic(err)
	}
	for !fspath.Exists(filepath.Join(dir, "go.mod")) && dir != filepath.Dir(dir) {
		dir = filepath.Dir(dir)
	}
	return dir
}
