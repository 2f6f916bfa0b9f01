package training

import (
	"os"
	"path/filepath"
	"testing"

	"mp/test/cmdtest"
)

// The run's packs are gone, and its path has other images.
func TestOnlyOwnPackingOptionsLetARunChangeItsImages(t *testing.T) {
	t.Parallel()
	const refusal = "does not have the training images"
	images := tinyDataset(t, 1)
	run := cmdtest.Train(t, append([]string{"train"}, tinyOptions(images, "--epochs", "1", "--workers", "1", "--runs", t.TempDir(), "--json")...)...).Directory
	resume := func(flags ...string) []string {
		return append([]string{"train", "--resume", run, "--epochs", "2", "--dry-run"}, flags...)
	}
	replaceImages := func(t *testing.T, by string) {
		if err := os.RemoveAll(images); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(by, images); err != nil {
			t.Fatal(err)
		}
	}

	t.Run("packs with another conversion", func(t *testing.T) {
		packs := filepath.Join(t.TempDir(), "packs")
		mustRun(t, "data", "pack", tinyDataset(t, 2), "--fit", "pad", "--out", packs)
		replaceImages(t, packs)
		mustReject(t, run, refusal, resume()...)
	})

	replaceImages(t, tinyDataset(t, 2))
	t.Run("options that need no other training pack", func(t *testing.T) {
		mustReject(t, run, refusal, resume("--val-size", "40")...)
		mustReject(t, run, refusal, resume("--image-size", "40")...)
	})
	t.Run("an option that does", func(t *testing.T) { mustRun(t, resume("--fit", "pad")...) })
}
