package training

import (
	"archive/zip"
	"bytes"
	"cmp"
	"errors"
	"flag"
	"fmt"
	"image"
	"image/jpeg"
	"image/png"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"mp/data/datatest"
	"mp/test/cmdtest"
	"mp/test/testenv"
)

var packedImages = flag.Int("packed-images", 0, "the size of the datasets of TestPackingMemory, a multiple of 10,000; 0: each case's own")

const (
	imagesPerShard = 10_000
	baselineImages = 2 * imagesPerShard
	tinySize       = 16
)

// TestPackingMemory compares the peak resident memory of packing with that for a small dataset.
func TestPackingMemory(t *testing.T) {
	testenv.Long(t)
	for name, test := range map[string]struct {
		prepare  func(t *testing.T, dir string, images int) (args []string)
		images   int // enough that the timing of garbage collections, about 15 MB, cannot decide the result
		maxBytes int // per image
	}{
		"extra":  {prepare: prepareExtraArray, images: 1_500_000, maxBytes: 32},
		"pool":   {prepare: prepareExtraPool, images: 1_500_000, maxBytes: 32},
		"shards": {prepare: prepareShards, images: 500_000, maxBytes: 200},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("XDG_CACHE_HOME", t.TempDir())
			t.Setenv("GOGC", "100")
			t.Setenv("GOMAXPROCS", "2") // the small dataset must fill the buffers of all threads
			images := cmp.Or(*packedImages, test.images)
			small := measurePeakMemory(t, test.prepare(t, t.TempDir(), baselineImages))
			large := measurePeakMemory(t, test.prepare(t, t.TempDir(), images))

			perImage := (large - small) / (images - baselineImages)
			t.Logf("%d MB for %d images, %d MB for %d: %d bytes per image", small/1e6, baselineImages, large/1e6, images, perImage)
			if perImage >= test.maxBytes {
				t.Errorf("want less than %d bytes per image", test.maxBytes)
			}
		})
	}
}

// measurePeakMemory runs mp, and returns bytes. The result of wait4 would include the peak of this process.
func measurePeakMemory(t *testing.T, args []string) int {
	p := cmdtest.StartProcess(t, args...)
	var kibibytes int
	for !cmdtest.HasExited(p) {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.Pid)) // it may have just exited
		_, peak, _ := strings.Cut(string(status), "VmHWM:")
		fmt.Sscan(peak, &kibibytes)
		time.Sleep(10 * time.Millisecond)
	}
	if p.Code != 0 {
		t.Fatalf("%v exited with %d:\n%s", args, p.Code, datatest.ReadFile(t, p.Log))
	}
	return kibibytes << 10
}

func prepareExtraArray(t *testing.T, dir string, images int) []string {
	return append(prepareTraining(t, dir), "--extra-data", writeUniformArray(t, images, 0))
}

func prepareExtraPool(t *testing.T, dir string, images int) []string {
	const files = 4
	args := prepareTraining(t, dir)
	for i := range files {
		args = append(args, "--extra-data", writeUniformArray(t, images/files, byte(i)))
	}
	return args
}

// writeUniformArray returns the path of an .npz whose pixels all have one value.
func writeUniformArray(t *testing.T, images int, value byte) string {
	const imagesPerWrite = 100
	f, err := os.Create(filepath.Join(t.TempDir(), "generated.npz"))
	if err != nil {
		t.Fatal(err)
	}
	z := zip.NewWriter(f) // Close reports the errors
	w, _ := z.CreateHeader(&zip.FileHeader{Name: "label.npy"})
	w.Write(encodeNPY(fmt.Sprintf("%d,", images), bytes.Repeat([]byte{0, 1}, images/2)))
	w, _ = z.CreateHeader(&zip.FileHeader{Name: "image.npy"})
	w.Write(encodeNPY(fmt.Sprintf("%d, %d, %[2]d", images, tinySize), nil))
	pixels := bytes.Repeat([]byte{value}, imagesPerWrite*tinySize*tinySize)
	for range images / imagesPerWrite {
		w.Write(pixels)
	}
	if err := errors.Join(z.Close(), f.Close()); err != nil {
		t.Fatal(err)
	}
	return f.Name()
}

func prepareTraining(t *testing.T, dir string) []string {
	return []string{
		"train", cmdtest.NoiseFolder(t, filepath.Join(dir, "real"), 0, 20, png.NoCompression), "--extra-fraction=0.5",
		"--store-size=16", "--image-size=16", "--cpu", "--model=resnet8", "--batch-size=8", "--epochs=1", "--threads=1", "--workers=1",
		"--fail-after=60s", "--pictures=false", "--http=none", "--runs", filepath.Join(dir, "runs"),
	}
}

func prepareShards(t *testing.T, dir string, images int) []string {
	var members []datatest.Member
	noise := rand.NewChaCha8([32]byte{})
	for key := range imagesPerShard {
		m := image.NewGray(image.Rect(0, 0, tinySize, tinySize))
		noise.Read(m.Pix)
		var file strings.Builder
		if err := jpeg.Encode(&file, m, &jpeg.Options{Quality: 20}); err != nil {
			t.Fatal(err)
		}
		members = append(members,
			datatest.Member{Name: fmt.Sprintf("%09d.jpg", key), Content: file.String()},
			datatest.Member{Name: fmt.Sprintf("%09d.cls", key), Content: fmt.Sprint(key % 10)})
	}

	// Other quantization tables give each shard its own pixels, without encoding them.
	const tableOffset = 7
	shard := datatest.Tar(t, members...)
	start := []byte(members[0].Content[:tableOffset])
	for n := range images / imagesPerShard {
		for block := 0; block < len(shard); block += 512 {
			if bytes.HasPrefix(shard[block:], start) {
				copy(shard[block+tableOffset:], []byte{byte(1 + n%10*25), byte(1 + n/10%10*25), byte(1 + n/100%10*25)})
			}
		}
		datatest.WriteFile(t, dir, fmt.Sprintf("train-%06d.tar", n), shard)
	}
	return []string{"data", "pack", dir}
}
