package python

import (
	"os/exec"
	"testing"

	"mp/test/testenv"
)

func TestExport(t *testing.T) {
	python := testenv.Python(t)
	if out, err := exec.Command(python, "-m", "unittest", "test_export", "test_export_gradients", "test_outputs").CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
