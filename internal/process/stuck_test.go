package process

import (
	"os"
	"strings"
	"testing"
	"time"

	"mp/internal/exitcode"
	"mp/internal/fastpath"
)

// An error before the first join is final, unless the child has given up a fast path.
func TestStuckChildIsRestarted(t *testing.T) {
	if descriptor, isChild := os.LookupEnv(fastpath.Variable); isChild {
		journal := fastpath.Inherit(descriptor)
		if !journal.Enabled(fastpath.Kernels) {
			os.Exit(exitcode.Failed)
		}
		journal.OnStuck = func(fastpath.Path, string) { os.Exit(exitcode.Failed) }
		journal.Enter(fastpath.Kernels, "the check", time.Millisecond)
		time.Sleep(time.Minute)
	}
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	var reported string
	s := Supervisor{
		Config:    Config{Name: "w", Program: program, Args: []string{"-test.run=^" + t.Name() + "$"}},
		Joined:    func() bool { return false },
		OnFailure: func(text string, _ []string) { reported += text },
	}
	if _, lost, err := s.Run(t.Context()); err != nil || !lost || s.Starts() != 2 {
		t.Errorf("%d starts, lost %v, %v; want 2 starts", s.Starts(), lost, err)
	}
	if want := "the check did not return within 1ms; restarting"; !strings.Contains(reported, want) {
		t.Errorf("reported %q, want %q", reported, want)
	}
}
