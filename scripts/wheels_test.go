package scripts

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"mp/test/testenv"
)

// GPU machines download additional wheels. Their availability is checked on every machine.
func TestGPUWheelsCanBeFetched(t *testing.T) {
	// Reading the inputs makes the go test cache depend on them.
	for _, input := range []string{"libtorch.sh", "../python/fetch.py", "../python/mp_trainer/wheels.py", "wheels/gpu.txt"} {
		if _, err := os.ReadFile(input); err != nil {
			t.Fatal(err)
		}
	}
	out, err := exec.CommandContext(t.Context(), "./libtorch.sh", "check", "gpu").CombinedOutput()
	var exit *exec.ExitError
	unreachable := errors.As(err, &exit) && exit.ExitCode() == 75
	testenv.Require(t, !unreachable, "access to pip's index")
	if err != nil || strings.Count(string(out), "found ") < 10 {
		t.Errorf("%v:\n%s", err, out)
	}
}

// The pinned CUDA wheels must match the requirements in torch's metadata.
func TestGPUWheelsMatchTorchRequirements(t *testing.T) {
	found, err := filepath.Glob("../build/site/torch-*.dist-info/METADATA")
	testenv.Require(t, err == nil && len(found) == 1, "the libtorch that make downloads")
	metadata, err := os.ReadFile(found[0])
	if err != nil {
		t.Fatal(err)
	}
	list, err := os.ReadFile("wheels/gpu.txt")
	if err != nil {
		t.Fatal(err)
	}
	wanted := regexp.MustCompile(`(?m)^Requires-Dist: ((?:nvidia-[a-z0-9-]+|cuda-toolkit)(?:\[.*\])?==[0-9.]+)`).FindAllSubmatch(metadata, -1)
	if len(wanted) < 5 {
		t.Fatalf("torch requires %q", wanted)
	}
	for _, w := range wanted {
		name := regexp.MustCompile(`\[.*\]==`).ReplaceAllString(string(w[1]), " ") // a metapackage, which gpu.txt names in a comment
		if !strings.Contains(string(list), strings.Replace(name, "==", "===", 1)) {
			t.Errorf("torch requires %s, which wheels/gpu.txt does not have", name)
		}
	}
}
