package pretendgpu

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"mp/test/testenv"
)

func TestPerturbUsesAllGPUs(t *testing.T) {
	t.Parallel()
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	bin := t.TempDir()
	if err := os.Symlink(program, filepath.Join(bin, "mp")); err != nil {
		t.Fatal(err)
	}

	c := exec.Command(testenv.Python(t), "../../python/test_gpus.py")
	c.Env = Environ(t, simulatorDir, roleEnv+"=mp", "PRETEND_GPUS=2", "PATH="+bin+":"+os.Getenv("PATH"))
	if out, err := c.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
