package evaluation

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"mp/app/eval"
	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/reading"
	"mp/test/cmdtest"
)

var readImages = flag.Int("read-images", 2000, "the size of the datasets whose reads are counted")

// The selection is twice as large as the spools.
func TestShuffledScanReadsOnce(t *testing.T) {
	files := datatest.PaddedJPEGs(t, *readImages, 5000)
	network := cmdtest.UntrainedNetwork(t, t.TempDir(), "resnet8", 2)
	selected := rand.New(rand.NewPCG(1, 2)).Perm(len(files))[:len(files)/10]

	for _, extension := range []string{"parquet", "tar.gz"} {
		t.Run(extension, func(t *testing.T) {
			dir := t.TempDir()
			size := datatest.Containers{Split: "val", Extension: extension, Files: files, GroupSize: 40}.Write(t, dir)
			host := eval.SilentHost()
			host.PackFolders = func(string) []string { return nil }
			host.OpenRoot = func(ctx context.Context, dir string, o reading.Options) (*layout.Root, error) {
				o.SpoolBytes = int64(size / 20)
				return layout.Open(ctx, dir, o)
			}
			o := eval.Options{Data: []string{dir}, Size: 16, Mean: []float64{0}, Std: []float64{1}}
			s, err := eval.Open(t.Context(), host, o, o.Files([]string{network}))
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()

			all := s.Images
			s.Images = nil
			for _, i := range selected {
				s.Images = append(s.Images, all[i])
			}
			datatest.WantOneRead(t, size, func() {
				if err := s.Scan(t.Context()); err != nil {
					t.Fatal(err)
				}
				for at, i := range selected {
					if got, err := s.Images[at].Append(nil); !slices.Equal(got, files[i]) {
						t.Fatalf("image %d is not file %d: %v", at, i, err)
					}
				}
			})
		})
	}
}

// Both commands also compare the images with the training split.
func TestPlainTarsAreReadOnce(t *testing.T) {
	dir := t.TempDir()
	files := datatest.PaddedJPEGs(t, *readImages/20, 100_000)
	size := datatest.Containers{Split: "val", Extension: "tar", Files: files, GroupSize: 50}.Write(t, dir)
	size += datatest.Containers{Split: "train", Extension: "tar", Files: files[:4], GroupSize: 50}.Write(t, dir)
	common := []string{dir, "--checkpoint", cmdtest.UntrainedNetwork(t, t.TempDir(), "resnet8", 2), "--val-size=16", "--mean=0", "--std=1", "--threads=1"}

	for _, command := range [][]string{{"evaluate"}, {"attack", "--attack=fgsm", fmt.Sprint("--images=", len(files))}} {
		t.Run(command[0], func(t *testing.T) {
			datatest.WantOneRead(t, size, func() {
				code, _, stderr := cmdtest.Run(slices.Concat(command, common)...)
				if code != 0 {
					t.Fatal(stderr)
				}
				cmdtest.WantAll(t, stderr, fmt.Sprintf("4 of the %d evaluated images duplicate", len(files)))
			})
		})
	}
}
