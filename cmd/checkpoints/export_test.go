package checkpoints

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"mp/internal/exitcode"
	"mp/test/cmdtest"
	"mp/test/testenv"
)

// test_api.py tests the Python API with PyTorch, using this test binary as mp.
func TestPythonInterface(t *testing.T) {
	python := testenv.Python(t)
	runWithMP(t, python, "../../python/test_api.py")
}

func TestOwnAttacksMatchPyTorch(t *testing.T) {
	runWithMP(t, testenv.PeersPython(t), "../../python/test_attack.py")
}

func TestPythonTakesModulesAndTensors(t *testing.T) {
	runWithMP(t, testenv.PeersPython(t), "../../python/test_memory.py")
}

func TestZeroShotClassifiersMatchTheirLibraries(t *testing.T) {
	runWithMP(t, testenv.PeersPython(t), "../../python/test_zeroshot.py")
}

func TestNotebookRunsInAKernel(t *testing.T) {
	python := testenv.PeersPython(t)
	testenv.Require(t, exec.Command(python, "-c", "import ipykernel, nbclient").Run() == nil, "ipykernel and nbclient: run make peers")
	runWithMP(t, python, "../../python/test_notebook.py")
}

func TestPythonFollowsOrientation(t *testing.T) {
	runWithMP(t, testenv.PeersPython(t), "../../python/test_orientation.py")
}

// runWithMP runs a Python script with this test binary on its PATH as mp.
func runWithMP(t *testing.T, python string, args ...string) {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	bin := t.TempDir()
	if err := os.Symlink(self, filepath.Join(bin, "mp")); err != nil {
		t.Fatal(err)
	}
	runPython(t, bin, exec.Command(python, args...))
}

// runPython runs the interpreter c with the folder bin, which contains mp, on its PATH.
func runPython(t *testing.T, bin string, c *exec.Cmd) {
	t.Helper()
	c.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"), "MP_PYTHON="+c.Path)
	if out, err := c.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}

func TestExportRejectsBadInput(t *testing.T) {
	dir := t.TempDir()
	weights := cmdtest.UntrainedNetwork(t, dir, "simplenet", 3)
	withoutPackages := dir + "/bare-python"
	if err := os.WriteFile(withoutPackages, []byte("#!/bin/sh\nexec python3 -S \"$@\"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{weights, dir + "/m.onnx", "--val-size", "32", "--python", withoutPackages}, "pip install torch safetensors onnx"},
		{[]string{weights, dir + "/m.tflite"}, "use .onnx, .pt2"},
		{[]string{weights, weights}, "already exists"},
		{[]string{weights, dir + "/no/m.onnx"}, "parent directory"},
		{[]string{weights, dir + "/m.onnx"}, "specify --val-size"},
		{[]string{weights, dir + "/folder", "--val-size", "32"}, "only a model from Hugging Face"},
		{[]string{weights, dir + "/m.onnx", "--val-size", "32", "--python", dir + "/python"}, "pip install torch safetensors onnx onnxscript"},
		{[]string{weights, dir + "/m.safetensors", "--val-size", "32", "--model", "resnet18"}, "the network needs"},
		{[]string{weights, dir + "/m.onnx", "--opset", "7"}, "at least 11"},
		{[]string{weights, dir + "/m.pt2", "--opset", "17"}, ".onnx only"},
		{[]string{weights, dir + "/folder", "--end-to-end"}, ".onnx and .pt2 only"},
		{[]string{dir + "/runs/missing", dir + "/m.onnx"}, "no such"},
	} {
		code, _, stderr := cmdtest.Run(append([]string{"export"}, c.args...)...)
		cmdtest.WantAll(t, stderr, c.want)
		if code != exitcode.BadInput {
			t.Errorf("%v: exit code %d", c.args, code)
		}
	}
}
