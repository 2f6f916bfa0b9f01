package report

import (
	"bytes"
	"errors"
	"fmt"
	"image"
	_ "image/jpeg" // report images are JPEG or PNG
	_ "image/png"
	"os"
	"path"
	"path/filepath"

	"mp/internal/bounded"
	"mp/internal/rundir"
	"mp/run/result"
)

func readImage(path, alt string) (Image, error) {
	content, err := bounded.ReadFile(path, 64<<20)
	if err != nil {
		return Image{}, err
	}
	return decodeImage(content, alt)
}

// decodeImage decodes an image fully, so that a corrupt one cannot break the PDF.
func decodeImage(content []byte, alt string) (Image, error) {
	size, kind, err := image.DecodeConfig(bytes.NewReader(content))
	switch {
	case err != nil:
		return Image{}, err
	case kind != "png" && kind != "jpeg": // other packages register more formats
		return Image{}, image.ErrFormat
	case size.Width > (100<<20)/max(size.Height, 1):
		return Image{}, fmt.Errorf("%w: more than 100 megapixels", bounded.ErrLimit)
	}

	_, _, err = image.Decode(bytes.NewReader(content))
	return Image{Bytes: content, Type: kind, Width: size.Width, Height: size.Height, Alt: alt}, err
}

// loadImage reads the image with a slash-separated name in the run. A failure becomes a warning.
func (r *Run) loadImage(name, alt string) (Image, bool) {
	m, err := readImage(filepath.Join(r.Directory, filepath.FromSlash(name)), alt)
	return m, r.checkImage(name, err)
}

func (r *Run) checkImage(name string, err error) bool {
	if err != nil {
		r.warnf("Skipped image `%s`: %s.", name, imageErrorText(err))
	}
	return err == nil
}

// loadSheet is loadImage for the picture of a record.
func (r *Run) loadSheet(sheet result.Picture, alt string) (Image, bool) {
	var m Image
	content, err := r.source.Results.ReadPicture(sheet)
	if err == nil {
		m, err = decodeImage(content, alt)
	}
	return m, r.checkImage(sheet.File, err)
}

// loadResultImage is loadImage for a slash-separated name in rundir.ReportFolder.
func (r *Run) loadResultImage(name, alt string) (Image, bool) {
	if !filepath.IsLocal(filepath.FromSlash(name)) {
		r.warnf("Skipped image `%s`: it is outside the run directory.", name)
		return Image{}, false
	}
	return r.loadImage(path.Join(rundir.ReportFolder, name), alt)
}

// imageErrorText describes why an image cannot be read.
func imageErrorText(err error) string {
	switch {
	case os.IsNotExist(err):
		return "file not found"
	case errors.Is(err, image.ErrFormat):
		return "it is neither PNG nor JPEG"
	}
	return fmt.Sprintf("it cannot be read (%v)", err)
}
