package reference

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"testing"

	"mp/data"
	"mp/data/augment"
	"mp/data/datatest"
	"mp/data/loader"
	"mp/ops/pixel"
)

const (
	imageCount = 2
	size       = pixel.DefaultSize
	scale      = 144 // of the short side, before the centre crop
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func interpolations() map[string]pixel.Interpolation {
	return map[string]pixel.Interpolation{"nearest": pixel.Nearest, "bilinear": pixel.Bilinear, "bicubic": pixel.Bicubic}
}

// decodeImages returns the pixels [N H W 3].
func decodeImages(t *testing.T) []byte {
	t.Helper()
	jpegs := [][]byte{datatest.ReadFile(t, "testdata/420.jpg"), datatest.ReadFile(t, "testdata/444.jpg")}
	records := make([]byte, imageCount*pixel.RecordBytes)
	check(t, errors.Join(pixel.Decode(jpegs, records)...))
	return records
}

// resizeImages returns the pixels [N H W 3] that TestResizeAndCropMatchOpenCV proves to be OpenCV's.
func resizeImages(t *testing.T, method pixel.Interpolation) (resized []byte) {
	t.Helper()
	for record := range slices.Chunk(decodeImages(t), pixel.RecordBytes) {
		m, err := pixel.ScaleShort(pixel.Image{Pix: record, W: size, H: size}, scale, method)
		check(t, err)
		m, err = pixel.CropCenter(m, size, size)
		check(t, err)
		resized = append(resized, m.Pix...)
	}
	return resized
}

func checkDigest(t *testing.T, name string, pixels []byte) {
	t.Helper()
	var want map[string]string
	check(t, json.Unmarshal(datatest.ReadFile(t, "testdata/pixels.json"), &want))
	if got := fmt.Sprintf("%x", sha256.Sum256(pixels)); got != want[name] {
		t.Errorf("the pixels have SHA-256 %s, want %s", got, want[name])
	}
}

func TestDecodeMatchesPillow(t *testing.T) { checkDigest(t, "decoded", decodeImages(t)) }

func TestResizeAndCropMatchOpenCV(t *testing.T) {
	for name, method := range interpolations() {
		t.Run(name, func(t *testing.T) { checkDigest(t, name, resizeImages(t, method)) })
	}
}

func TestBilinearWarpsMatchOpenCV(t *testing.T) {
	recipe, err := augment.NewValRecipe(scale, "bilinear")
	check(t, err)
	composed := pixel.Identity(size)
	composed.Map = pixel.Shift(8, 8).Then(pixel.Scale(size, size, scale, scale)).Fixed()
	want := resizeImages(t, pixel.Bilinear)
	for name, warp := range map[string]pixel.Warp{"validation": recipe.SampleWarp(1, 0, 0, size), "shift and scale": composed} {
		t.Run(name, func(t *testing.T) {
			got := make([]byte, len(want))
			check(t, pixel.GatherBytes(got, decodeImages(t), []int32{0, 1}, []pixel.Warp{warp, warp}, pixel.OutSpec{Size: size}))
			for i := range want {
				if max(got[i], want[i])-min(got[i], want[i]) > 1 {
					t.Fatalf("byte %d is %d, want within 1 of %d", i, got[i], want[i])
				}
			}
		})
	}
}

// memoryImages implements loader.Images.
type memoryImages []byte

func (m memoryImages) Len() int          { return len(m) / pixel.RecordBytes }
func (m memoryImages) Records() []byte   { return m }
func (memoryImages) Classes() []string   { return []string{"a", "b"} }
func (memoryImages) Label(i int) int     { return i % 2 }
func (memoryImages) Check([]int32) error { return nil }

func TestValidationBatchesMatchOpenCV(t *testing.T) {
	for name, method := range interpolations() {
		t.Run(name, func(t *testing.T) {
			sampler, err := data.NewSequentialSampler(imageCount, imageCount)
			check(t, err)
			recipe, err := augment.NewValRecipe(scale, name)
			check(t, err)
			l, err := loader.New(loader.Config{Images: memoryImages(decodeImages(t)), Sampler: sampler, Recipe: recipe, Epochs: 1})
			check(t, err)
			defer l.Close()
			batch, err := l.Next(t.Context())
			check(t, err)
			defer batch.Release()

			want := make([]byte, len(batch.X))
			identity := pixel.Identity(size)
			check(t, pixel.Gather(want, resizeImages(t, method), []int32{0, 1}, []pixel.Warp{identity, identity}, batch.Spec))
			if !bytes.Equal(batch.X, want) {
				t.Error("the batch differs from the resized and cropped images")
			}
		})
	}
}
