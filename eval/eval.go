// Package eval measures trained networks on images: accuracy, predictions, common corruptions and certified radii. Its sub-packages
// adversarial, attribution and analysis add attacks, explanations and what a report needs. All of them get their networks and images
// from a Session, so an image is preprocessed in one way and every result states what was measured.
//
// The package reads no flags and prints nothing: commands supply a Host, and format the results.
//
// Start reading at Open (session.go), then Session.Batches (batches.go) and Evaluate.
package eval

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"image"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"mp/data/layout"
	"mp/data/preview"
	"mp/internal/atomicfile"
	"mp/job"
	"mp/metrics"
	"mp/ops"
	"mp/report/chart"
)

// Host is what an evaluation needs from the command that runs it. All fields are required.
type Host struct {
	Version     string // of the program
	OpenDevice  func() (*ops.Device, error)
	OpenRoot    func(ctx context.Context, dir string, o layout.Options) (*layout.Root, error)
	PackFolders func(dir string) []string // where the packs of a data set may be stored
	Progress    func(title string, total int64) *metrics.Progress
	Note        func(text string) // shows a choice that was made for the user
	Warn        func(text string) // shows why a result may be wrong; results list their warnings too
}

// Invalid returns an error about the user's options.
func Invalid(format string, args ...any) error {
	return fmt.Errorf("%w: "+format, append([]any{job.ErrConfig}, args...)...)
}

// CheckOut rejects an --out that cannot become a folder. The empty path is valid.
func CheckOut(path string) error {
	switch info, err := os.Stat(path); {
	case path == "", errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return Invalid("--out %s: %v", path, err)
	case !info.IsDir():
		return Invalid("--out %s is a file: expected a directory", path)
	}
	return nil
}

// OutFolder returns where the results of checkpoint i go: out itself, or a numbered folder in it if there are several.
func OutFolder(out string, checkpoints []string, i int) string {
	if out == "" || len(checkpoints) == 1 {
		return out
	}
	return filepath.Join(out, fmt.Sprintf("%d-%s", i+1, Stem(checkpoints[i])))
}

// Stem returns the name of a file without its folder and extension.
func Stem(path string) string { return strings.TrimSuffix(filepath.Base(path), filepath.Ext(path)) }

// WriteFile writes a result atomically, creating its folder.
func WriteFile(path string, content []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return fmt.Errorf("create the output directory: %w", err)
	}
	return atomicfile.Write(path, content, 0o644)
}

// WriteJSON is WriteFile for a value.
func WriteJSON(path string, v any) error {
	text, err := json.MarshalIndent(v, "", " ")
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return WriteFile(path, append(text, '\n'))
}

// WriteChart is WriteFile for a chart, as PNG.
func WriteChart(path string, figure chart.Figure) error {
	picture, err := chart.PNG(figure, 1.5)
	if err != nil {
		return fmt.Errorf("draw %s: %w", path, err)
	}
	return WriteFile(path, picture)
}

// WriteSheet is WriteFile for a contact sheet. Small images are enlarged until their captions fit.
func WriteSheet(path string, sheet preview.Sheet) error {
	size := 1
	for _, t := range sheet.Tiles {
		size = max(size, t.Side)
	}
	sheet.Zoom = preview.ZoomFor(size)
	picture, err := sheet.PNG()
	if err != nil {
		return err
	}
	return WriteFile(path, picture)
}

// Row returns row i of n rows of equal length that are stored contiguously.
func Row[T any](all []T, n, i int) []T {
	size := len(all) / n
	return all[i*size : (i+1)*size]
}

// RGBA returns RGB bytes [S S 3] as an image for the standard encoders.
func RGBA(rgb []byte, size int) *image.RGBA {
	m := image.NewRGBA(image.Rect(0, 0, size, size))
	for i := range size * size {
		copy(m.Pix[4*i:], []byte{rgb[3*i], rgb[3*i+1], rgb[3*i+2], 255})
	}
	return m
}
