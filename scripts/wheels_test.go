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
	for _, read := range []string{"libtorch.sh", "wheels/gpu.txt"} { // so that Go runs this again when they change
		if _, err := os.ReadFile(read); err != nil {
			t.Fatal(err)
		}
	}
	said, err := exec.CommandContext(t.Context(), "./libtorch.sh", "check", "gpu").CombinedOutput()
	var exit *exec.ExitError
	if errors.As(err, &exit) && exit.ExitCode() == 75 {
		t.Skip("pip's index cannot be asked from here")
	}
	if err != nil || strings.Count(string(said), "found ") < 10 {
		t.Errorf("%v:\n%s", err, said)
	}
}

func TestAnOlderWheelThanPinnedIsMissing(t *testing.T) {
	dir := t.TempDir()
	script, err := os.ReadFile("libtorch.sh")
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(os.WriteFile(filepath.Join(dir, "libtorch.sh"), script, 0o700), os.Mkdir(filepath.Join(dir, "wheels"), 0o700),
		os.WriteFile(filepath.Join(dir, "wheels/few.txt"), []byte("# two\nnvidia-nvtx==13.0.85\nnvidia-nccl-cu13==0.0.1\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	said, err := exec.CommandContext(t.Context(), filepath.Join(dir, "libtorch.sh"), "check", "few").CombinedOutput()
	if strings.HasPrefix(string(said), "missing") {
		t.Skip("pip's index cannot be asked from here")
	}
	if want := "found    nvidia-nvtx==13.0.85\nmissing  nvidia-nccl-cu13==0.0.1\n"; err == nil || string(said) != want {
		t.Errorf("%v, %s, want 1 and %s", err, said, want)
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
		if !strings.Contains(string(list), name) {
			t.Errorf("torch requires %s, which wheels/gpu.txt does not have", name)
		}
	}
}
