package scripts

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// The machines that mp is for fetch more than others: whether they can is seen on all.
func TestAGPUsLibrariesCanBeFetched(t *testing.T) {
	for _, read := range []string{"libtorch.sh", "../python/fetch.py", "../python/mp_trainer/wheels.py", "wheels/gpu.txt"} { // so that Go runs this again when they change
		if _, err := os.ReadFile(read); err != nil {
			t.Fatal(err)
		}
	}
	said, err := exec.CommandContext(t.Context(), "./libtorch.sh", "check", "gpu").CombinedOutput()
	var exit *exec.ExitError
	if errors.As(err, &exit) && exit.ExitCode() == 75 {
		t.Skip("pip's index is unreachable")
	}
	if err != nil || strings.Count(string(said), "found ") < 10 {
		t.Errorf("%v:\n%s", err, said)
	}
}

// torch says which libraries it was built with.
func TestAGPUsLibrariesAreThoseOfTorch(t *testing.T) {
	found, err := filepath.Glob("../build/site/torch-*.dist-info/METADATA")
	if err != nil || len(found) != 1 {
		t.Skip("libtorch was not fetched by make")
	}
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
		name := regexp.MustCompile(`\[.*\]==`).ReplaceAllString(string(w[1]), " ") // a package of packages, which a comment names
		if !strings.Contains(string(list), strings.Replace(name, "==", "===", 1)) {
			t.Errorf("torch requires %s, which wheels/gpu.txt does not have", name)
		}
	}
}
