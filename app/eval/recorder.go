package eval

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"

	"mp/data/preview"
	"mp/internal/fspath"
	"mp/internal/rundir"
	"mp/run/checkpoint"
	"mp/run/metrics/tensorboard"
	"mp/run/result"
)

// Recorder stores results in the run whose best or last weights were measured.
type Recorder struct {
	Dir string // empty for other weights, whose results are not stored

	weights    string
	checkpoint string // checkpoint.Header.ID
}

// NewRecorder must be called before the measurement, during which training may replace the checkpoint.
func NewRecorder(n Network) Recorder {
	dir := n.locateRun()
	isValidated := n.Selected.Weights == checkpoint.WeightsBest || n.Selected.Weights == checkpoint.WeightsLast
	if !isValidated || !rundir.Is(dir) {
		return Recorder{}
	}
	header, err := checkpoint.ReadHeader(os.DirFS(dir), n.Selected.Weights)
	if err != nil || header.Name != filepath.Base(n.Selected.Path) {
		return Recorder{}
	}
	return Recorder{Dir: dir, weights: n.Selected.Weights, checkpoint: header.ID}
}

// locateRun returns the directory that is the network's run, if it has one.
func (n Network) locateRun() string { return filepath.Join(n.Selected.Path, "..", "..") }

// Write adds the record of a session to the run, and shows it in the run's TensorBoard.
func (r Recorder) Write(s *Session, record result.Record) error {
	record.Weights = r.weights
	record.Checkpoint = r.checkpoint
	if err := record.Write(r.Dir); err != nil {
		return err
	}
	if err := tensorboard.ShowResults(r.Dir); err != nil {
		s.Warn(err.Error())
	}
	return nil
}

// WarnIfUnrecorded reports an error of Recorder.Write. That does not fail a command, because a run may be read-only.
func (s *Session) WarnIfUnrecorded(err error) {
	if err != nil {
		s.Warn(fmt.Sprintf("reports and tables of the run will lack this result: %v", err))
	}
}

// IdentifyImages describes the hashed images of a session that was opened with o. sampling names the command's
// rule for choosing limit images.
func (s *Session) IdentifyImages(o Options, sampling string, limit int) result.ImagesUsed {
	run := fspath.Resolve(s.Networks[0].locateRun())
	var paths, relativePaths []string
	for _, path := range o.Data {
		path = fspath.Resolve(path)
		relative, err := filepath.Rel(run, path)
		if err != nil { // the working directory is unknown
			relative = path
		}
		paths = append(paths, path)
		relativePaths = append(relativePaths, relative)
	}
	sample := "all"
	if 0 < limit && limit < s.Total {
		sample = fmt.Sprint(sampling, limit)
	}
	isFromPack := len(s.Images) > 0 && s.Images[0].Path == "" // its pixels may be resized

	identify := func(paths []string, imageList, sample string) string {
		return result.Identify(paths, s.Split, o.Choices, imageList, o.Logits, sample, isFromPack)
	}
	return result.ImagesUsed{
		Dataset:           filepath.Base(paths[0]),
		Selection:         identify(paths, o.ImageList, sample),
		SHA256:            s.SHA256,
		Split:             identify(paths, "", "all"),
		Labels:            s.splitLabels,
		RelativeSelection: identify(relativePaths, o.ImageList, sample),
		RelativeSplit:     identify(relativePaths, "", "all"),
	}
}

// hashLabels returns a digest of the images' names and labels. Unlike Session.Hash, it reads no file.
func hashLabels(images []Image) string {
	h := sha256.New()
	for _, m := range images {
		fmt.Fprintf(h, "%s\x00%d\n", filepath.Base(m.Name), m.Label)
	}
	return fmt.Sprintf("%x", h.Sum(nil))
}

// TaggedSheet is a result.Picture before it is drawn.
type TaggedSheet struct {
	Tag string
	preview.Sheet
}

// DrawPictures draws the sheets that have tiles.
func DrawPictures(name string, sheets ...TaggedSheet) (pictures []result.Picture, err error) {
	for _, sheet := range sheets {
		if len(sheet.Tiles) == 0 {
			continue
		}
		encoded, err := encodeSheet(sheet.Sheet)
		if err != nil {
			return nil, err
		}
		pictures = append(pictures, result.Picture{Name: name, Tag: sheet.Tag, PNG: encoded})
	}
	return pictures, nil
}

// SelectTiles returns a sheet with one tile of each group of stride tiles: that at index first.
func SelectTiles(sheet preview.Sheet, first, stride int) preview.Sheet {
	selected := preview.Sheet{Title: sheet.Title, Columns: 4}
	for i := first; i < len(sheet.Tiles); i += stride {
		selected.Tiles = append(selected.Tiles, sheet.Tiles[i])
	}
	return selected
}
