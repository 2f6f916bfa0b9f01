package datasets_test

import (
	"image/png"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"mp/internal/exitcode"
	"mp/test/cmdtest"
	"mp/test/testenv"
)

const printImages = `
import sys, timm.data, torchvision
for folder in sys.argv[1:]:
    found = torchvision.datasets.ImageFolder(folder)
    print(len(found.classes), len(found), len(timm.data.create_dataset("", folder)))
`

func TestOtherLoadersSeeOnlyTheImages(t *testing.T) {
	python := testenv.PeersPython(t)
	dir := t.TempDir()
	t.Setenv("XDG_CACHE_HOME", dir)
	photos := filepath.Join(dir, "photos")
	extra := filepath.Join(dir, "extra")
	cmdtest.NoiseFolder(t, extra, 100, 104, png.NoCompression)
	for _, images := range []uint64{20, 22} {
		cmdtest.NoiseFolder(t, photos, 0, images, png.NoCompression)
		code, _, stderr := cmdtest.Run("train", photos, "--cpu", "--model", "smallnet", "--batch-size", "8", "--epochs", "1", "--workers", "1",
			"--extra-data", extra, "--extra-fraction", "0.5", "--http", "none", "--runs", filepath.Join(dir, "runs"))
		if code != exitcode.Done {
			t.Fatalf("training exited with %d: %s", code, stderr)
		}
	}

	loaders := exec.Command(python, "-c", printImages, photos, extra)
	loaders.Stderr = os.Stderr
	got, err := loaders.Output()
	if err != nil {
		t.Fatal(err)
	}
	if want := "2 22 22\n2 4 4\n"; string(got) != want {
		t.Errorf("got the classes and images %q, want %q", got, want)
	}
}

func TestRunsAmongClassFoldersGetAWarning(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	cmdtest.NoiseFolder(t, filepath.Join(dir, "photos"), 0, 20, png.NoCompression)
	t.Chdir(filepath.Join(dir, "photos"))
	for runs, wantWarning := range map[string]bool{"runs": true, "../runs": false} {
		code, _, stderr := cmdtest.Run("train", ".", "--cpu", "--model", "smallnet", "--dry-run", "--runs", runs)
		if code != exitcode.Done {
			t.Fatalf("the dry run exited with %d: %s", code, stderr)
		}
		if got := strings.Contains(stderr, "take it for a class"); got != wantWarning {
			t.Errorf("--runs %s: got a warning: %t, want %t:\n%s", runs, got, wantWarning, stderr)
		}
	}
}
