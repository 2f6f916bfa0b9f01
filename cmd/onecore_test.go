package cmd

import (
	"os"
	"os/exec"
	"testing"

	"mp/test/testenv"
)

// The test binary is linked like mp, so this tests that mp starts on a single core.
func TestStartsOnOneProcessor(t *testing.T) {
	t.Parallel()
	taskset, err := exec.LookPath("taskset")
	testenv.Require(t, err == nil, "taskset: install util-linux")
	out, err := exec.Command(taskset, "-c", "0", os.Args[0], "-test.run", "^$").CombinedOutput()
	if err != nil {
		t.Errorf("started on one processor: %v\n%.500s", err, out)
	}
}
