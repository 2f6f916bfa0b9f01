// Package eval evaluates trained networks on images: accuracy, predictions, common corruptions and
// certified radii. Its subpackages adversarial, attribution and analysis add attacks, attribution
// maps and the data for reports. All of them work on a Session, which holds the loaded networks and
// the list of images, so preprocessing is consistent and every result records what was measured.
//
// The package reads no flags and prints nothing: commands supply a Host and format the results.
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
	"regexp"
	"strings"

	"mp/data/layout"
	"mp/data/layout/reading"
	"mp/data/preview"
	"mp/internal/badinput"
	"mp/internal/bounded"
	"mp/internal/chart"
	"mp/internal/outputs"
	"mp/internal/perm"
	"mp/internal/rundir"
	"mp/ops"
	"mp/run/job"
	"mp/run/metrics"
)

// Host provides the services that an evaluation needs from its command. All fields are required.
type Host struct {
	Version    string // of mp
	OpenDevice func() (*ops.Device, error)
	// opens the dataset in dir and lists its classes and images
	OpenRoot func(ctx context.Context, dir string, o reading.Options) (*layout.Root, error)
	// returns the hash of the training pack that a job would get from root
	HashPack    func(ctx context.Context, spec job.Spec, root *layout.Root) (string, error)
	PackFolders func(dir string) []string // returns the folders that may hold a dataset's packs
	Progress    func(title string, total int64) *metrics.Progress
	Note        func(text string) // reports an automatic choice
	Warn        func(text string) // reports why a result may be wrong; results also list their warnings
}

// ErrNoCheckpoint is returned when a command has no weights to evaluate.
var ErrNoCheckpoint = badinput.New("--checkpoint is required: pass a run directory or a checkpoint file")

// Invalid returns an error for invalid options. It wraps job.ErrConfig.
func Invalid(format string, args ...any) error {
	return fmt.Errorf("%w: "+format, append([]any{job.ErrConfig}, args...)...)
}

// CheckOut checks the value of --out. It returns an error unless the path is empty, a directory, or
// does not exist yet.
func CheckOut(path string) error {
	info, err := os.Stat(path)
	if path == "" || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return Invalid("--out %s: %v", path, err)
	}
	if !info.IsDir() {
		return Invalid("--out %s is a file: expected a directory", path)
	}
	return nil
}

// PrepareOutFile creates the folder of the file that a flag names, if any, and checks that a file of this kind
// can be written there; see outputs.Check. Commands call it before their work, which a bad path would otherwise waste.
func PrepareOutFile(ctx context.Context, flag, path string, kind outputs.Kind) error {
	if path == "" {
		return nil
	}
	info, err := os.Stat(path)
	isDirectory := err == nil && info.IsDir()
	if isDirectory || strings.HasSuffix(path, "/") {
		return Invalid("--%s %s is a directory: expected a file name", flag, path)
	}
	if err := rundir.MkdirAll(filepath.Dir(path)); err != nil {
		return Invalid("--%s %s: %v", flag, path, err)
	}
	if err := outputs.Probe(path); err != nil {
		return Invalid("--%s %s: cannot write to %s: %v", flag, path, filepath.Dir(path), errors.Unwrap(err))
	}
	return outputs.Check(ctx, "--"+flag, path, kind)
}

// OutFolder returns the output folder for checkpoint i: out itself, or a numbered subfolder if
// there are several checkpoints.
func OutFolder(out string, checkpoints []string, i int) string {
	if out == "" || len(checkpoints) == 1 {
		return out
	}
	return filepath.Join(out, fmt.Sprintf("%d-%s", i+1, Stem(checkpoints[i])))
}

// FindEarlierParts returns the parts of an earlier output in out, and in its folders from OutFolder. index is the JSON
// file whose rows name the checkpoint. list returns the parts of one folder.
func FindEarlierParts(out, index string, list func(dir string) outputs.Parts) outputs.Parts {
	if out == "" {
		return nil
	}
	parts := list(out)
	entries, _ := os.ReadDir(out) // it may not exist yet
	for _, entry := range entries {
		match := numberedFolder.FindStringSubmatch(entry.Name())
		if match == nil || !entry.IsDir() {
			continue
		}
		dir := filepath.Join(out, entry.Name())
		rows := ReadRows[struct{ Checkpoint string }](filepath.Join(dir, index))
		if len(rows) > 0 && Stem(rows[0].Checkpoint) == match[1] {
			parts.Add(entry.Name(), list(dir))
		}
	}
	return parts
}

// numberedFolder matches a subfolder from OutFolder, and captures the checkpoint's stem.
var numberedFolder = regexp.MustCompile(`^[1-9]\d*-(.+)$`)

// ReadRows returns the rows of an earlier result's JSON file, or none if it has another format.
func ReadRows[T any](path string) []T { return ReadEarlierResult[struct{ Rows []T }](path).Rows }

// ReadEarlierResult decodes an earlier output. It returns the zero value if there is none.
func ReadEarlierResult[T any](path string) (file T) {
	const maxBytes = 1 << 30
	if outputs.IsStream(path) {
		return file
	}
	text, err := bounded.ReadFile(path, maxBytes)
	if err != nil || json.Unmarshal(text, &file) != nil {
		return *new(T)
	}
	return file
}

// Stem returns the name of a file without its folder and extension.
func Stem(path string) string { return strings.TrimSuffix(filepath.Base(path), filepath.Ext(path)) }

// WriteFile writes a result with outputs.Write, creating its folder.
func WriteFile(path string, content []byte) error {
	if err := rundir.MkdirAll(filepath.Dir(path)); err != nil {
		return fmt.Errorf("create the output directory: %w", err)
	}
	return outputs.Write(path, content, perm.File)
}

// WriteJSON writes v as indented JSON with WriteFile.
func WriteJSON(path string, v any) error {
	text, err := json.MarshalIndent(v, "", " ")
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return WriteFile(path, append(text, '\n'))
}

// WriteChart writes a chart as PNG with WriteFile.
func WriteChart(path string, figure chart.Figure) error {
	encoded, err := chart.PNG(figure, 1.5)
	if err != nil {
		return fmt.Errorf("draw %s: %w", path, err)
	}
	return WriteFile(path, encoded)
}

// WriteSheet writes a contact sheet as PNG with WriteFile. Small images are enlarged until their
// captions fit.
func WriteSheet(path string, sheet preview.Sheet) error {
	encoded, err := encodeSheet(sheet)
	if err != nil {
		return err
	}
	return WriteFile(path, encoded)
}

func encodeSheet(sheet preview.Sheet) ([]byte, error) {
	size := 1
	for _, t := range sheet.Tiles {
		size = max(size, t.Size)
	}
	sheet.Zoom = preview.ZoomFor(size)
	return sheet.PNG()
}

// Row returns row i of n rows of equal length that are stored contiguously.
func Row[T any](all []T, n, i int) []T {
	size := len(all) / n
	return all[i*size : (i+1)*size]
}

// RGBA converts a square RGB image, stored as bytes of shape [size size 3], for the standard
// encoders.
func RGBA(rgb []byte, size int) *image.RGBA {
	m := image.NewRGBA(image.Rect(0, 0, size, size))
	for i := range size * size {
		copy(m.Pix[4*i:], []byte{rgb[3*i], rgb[3*i+1], rgb[3*i+2], 255})
	}
	return m
}
