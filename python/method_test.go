package python

import (
	"os/exec"
	"testing"

	"mp/test/testenv"
)

func TestTrainingMethods(t *testing.T) {
	python := testenv.Python(t)
	if out, err := exec.Command(python, "test_method.py").CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
