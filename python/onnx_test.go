package python

import (
	"os/exec"
	"testing"

	"mp/test/testenv"
)

func TestONNXOperations(t *testing.T) {
	python := testenv.PeersPython(t)
	if out, err := exec.Command(python, "test_onnx.py").CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
