package outputs

import (
	"bytes"
	"image"
	"image/draw"
	"image/png"
	"os"
	"path/filepath"
	"testing"
)

func TestEditedPicturesAreNotStale(t *testing.T) {
	dir := t.TempDir()
	m := image.NewRGBA(image.Rect(0, 0, 64, 64))
	draw.Draw(m, m.Bounds(), image.NewUniform(PageColor()), image.Point{}, draw.Src)
	for name, level := range map[string]png.CompressionLevel{"own.png": png.DefaultCompression, "edited.png": png.BestSpeed} {
		var file bytes.Buffer
		if err := (&png.Encoder{CompressionLevel: level}).Encode(&file, m); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), file.Bytes(), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	if err := (Parts{}).RemoveStale(t.Context(), dir, Parts{"own.png": Picture(), "edited.png": Picture()}); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(dir, "own.png")); err == nil {
		t.Error("the stale picture is still there")
	}
	if _, err := os.Stat(filepath.Join(dir, "edited.png")); err != nil {
		t.Errorf("the edited picture is gone: %v", err)
	}
}
