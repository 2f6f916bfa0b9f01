package python

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func TestONNXOperations(t *testing.T) {
	python := filepath.Join("..", "build", "pretrained", "bin", "python")
	if _, err := os.Stat(python); err != nil {
		t.Skip("needs onnxruntime: make peers")
	}
	if out, err := exec.Command(python, "test_onnx.py").CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
