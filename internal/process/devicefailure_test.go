package process

import (
	"errors"
	"os"
	"testing"
	"time"

	"mp/internal/exitcode"
	"mp/internal/fastpath"
)

const (
	scenarioVariable = "MPTEST_DEVICE_FAILURE"
	deviceError      = "GPU 0: an error"
)

// failAsChild fails in a call of mp's CUDA library, and succeeds once that is disabled.
func failAsChild(scenario string) {
	journal := fastpath.Inherit(os.Getenv(fastpath.Variable))
	switch {
	case !journal.Enabled(fastpath.Kernels):
		os.Exit(exitcode.Done)
	case scenario == "vanished" && !journal.Enabled(fastpath.Resident):
		os.Exit(exitcode.BadInput)
	}
	journal.Disable(fastpath.Resident, "marks the first process")
	journal.Enter(fastpath.Kernels, "the check", 0)
	journal.FailDevice(errors.New(deviceError), scenario != "kernel")
	os.Exit(exitcode.Failed)
}

func TestRestartsAfterDeviceFailures(t *testing.T) {
	if scenario := os.Getenv(scenarioVariable); scenario != "" {
		failAsChild(scenario)
	}
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	args := []string{"-test.run=^" + t.Name() + "$"}
	for _, c := range []struct {
		name, scenario string
		joins          bool
		starts         int
		failure        string // of the last process
	}{
		{name: "hardware, after joining", scenario: "hardware", joins: true, starts: 2, failure: deviceError},
		{name: "hardware, before joining", scenario: "hardware", starts: 2, failure: deviceError},
		{name: "the GPU is gone afterwards", scenario: "vanished", starts: 2, failure: deviceError},
		{name: "a kernel, before joining", scenario: "kernel", starts: 3},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := Supervisor{
				Config: Config{Name: "w", Program: program, Args: args, ExtraEnv: []string{scenarioVariable + "=" + c.scenario}},
				Joined: func() bool { return c.joins },
			}
			last, lost, err := s.Run(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if got := s.Starts(); got != c.starts {
				t.Errorf("got %d starts, want %d", got, c.starts)
			}
			if last.DeviceFailure != c.failure {
				t.Errorf("got the failure %q, want %q", last.DeviceFailure, c.failure)
			}
			if want := c.failure != ""; lost != want {
				t.Errorf("lost: got %v, want %v", lost, want)
			}
		})
	}
}

func TestRareHardwareFailuresAreForgiven(t *testing.T) {
	var policy RestartPolicy
	for i, uptime := range []time.Duration{time.Second, hardwareResetAfter, hardwareResetAfter} {
		if !policy.onHardwareFailure(uptime).Restart {
			t.Errorf("failure %d, after %s: got no restart", i+1, uptime)
		}
	}
}
