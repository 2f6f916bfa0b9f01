package python

import (
	"os/exec"
	"testing"

	"mp/test/testenv"
)

func TestTrainingMethods(t *testing.T) {
	python := testenv.Python(t)
	if out, err := exec.Command(python, "-m", "unittest", "test_method.py", "test_method_code.py").CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
