package layout_test

import (
	"bytes"
	"image"
	"image/jpeg"
	"image/png"
	"strings"
	"testing"

	"mp/data/datatest"
	"mp/data/layout/layouttest"
)

// The summary reports the range of image sizes, and ignores unreadable files.
func TestSummaryReportsImageSizes(t *testing.T) {
	dir := layouttest.WriteEmptyFiles(t, "cat/broken.jpg")
	for name, size := range map[string]image.Point{"cat/1.png": {300, 200}, "cat/2.jpg": {640, 480}, "dog/3.png": {250, 220}} {
		var b bytes.Buffer
		m := image.NewRGBA(image.Rectangle{Max: size})
		err := png.Encode(&b, m)
		if strings.HasSuffix(name, ".jpg") {
			b.Reset()
			err = jpeg.Encode(&b, m, nil)
		}
		if err != nil {
			t.Fatal(err)
		}
		datatest.WriteFile(t, dir, name, b.Bytes())
	}
	summary := strings.Join(layouttest.MustOpen(t, dir, "none").Summary(), "\n")
	if want := "sizes       300 x 200 to 640 x 480 pixels, in a sample of 3 images"; !strings.Contains(summary, want) {
		t.Errorf("summary:\n%s\nwant %q", summary, want)
	}
}
