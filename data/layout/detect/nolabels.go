package detect

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/internal/plain"
	"mp/internal/quantity"
)

// UnlabeledError is the error for a folder without any labels.
type UnlabeledError struct {
	error
	Images int
}

func (e UnlabeledError) Unwrap() error { return e.error }

// noLabelsError returns the error for images in p that have no labels. That is r.TableErr if a
// likely label file was unusable, or a suggestion if the file names seem to contain labels.
// Otherwise it reports what was found and shows the two simplest layouts.
func noLabelsError(r *dataset.Reader, p filetree.Node) error {
	options := append(r.SuggestParts(p), r.SuggestLabels(p)...)
	if a, ok := dataset.SuggestGuessedSplits(p.ImageFolders()); ok {
		options = slices.Insert(options, 0, a)
	}

	if _, isQuestion := errors.AsType[*reading.AmbiguityError](r.TableErr); isQuestion || r.TableErr != nil && options == nil {
		return r.TableErr
	} else if r.TableErr != nil {
		return r.AmbiguityError(strings.TrimPrefix(r.TableErr.Error(), "read "+r.Dir+"/"), options)
	}
	if options != nil {
		reason := fmt.Sprintf("found %s, but neither class folders nor a label file", quantity.Count(p.Total, "image"))
		return UnlabeledError{r.AmbiguityError(reason+formatPointers(r), options), p.Total}
	}

	where := r.Path(p.RelPath)
	var found string
	switch subfolders := p.ImageFolders(); {
	case len(subfolders) == 1 && len(p.Images) == 0:
		found = fmt.Sprintf("found only one class, %s (%d); training needs at least two", subfolders[0].Name, subfolders[0].Total)
	case len(subfolders) == 0 && p.Total > 0 && p.RelPath != "":
		found = fmt.Sprintf("found only one class, %s (%d), and no label file; training needs at least two", p.Name, p.Total)
	case p.Total > 0:
		found = fmt.Sprintf("found %s, but neither class folders nor a label file", quantity.Count(p.Total, "image"))
	case r.Tree.Skipped[naming.HEIFFile].Files > 0:
		found = fmt.Sprintf("there are only %s; %s", quantity.Count(r.Tree.Skipped[naming.HEIFFile].Files, "HEIC or AVIF photograph"), HEIFAdvice)
	case r.Tree.Skipped[naming.MisnamedImage].Files > 0:
		found = "there are only " + DescribeMisnamed(r.Tree.Skipped[naming.MisnamedImage])
	case r.Tree.Skipped[naming.OtherFile].Files > 0:
		other := r.Tree.Skipped[naming.OtherFile]
		found = fmt.Sprintf("no images found, only %s, such as %s", quantity.Count(other.Files, "other file"), other.Example)
		if format := nameUnsupportedFormat(other.Example); format != "" {
			found += fmt.Sprintf("; %s is not supported, so convert it to image files, NumPy arrays or Parquet", format)
		}
	default:
		found = "no images found"
	}

	if l := r.Tree.Skipped[naming.BrokenLink]; l.Files > 0 {
		found += fmt.Sprintf("; skipped %s, such as %s", quantity.Count(l.Files, "broken or circular link"), l.Example)
	}
	if l := r.Tree.Skipped[naming.SystemFile]; l.Files > 0 {
		found += fmt.Sprintf("; skipped %s, such as %s", quantity.Count(l.Files, "hidden or system item"), l.Example)
	}

	advice := exampleLayouts(r.Dir)
	if r.Tree.Top.Total == 0 {
		advice += "\n" + SuggestSource(r.Dir)
	}
	return UnlabeledError{data.Errorf("open dataset %s: %s\n%s", plain.Escape(where), plain.Escape(found+formatPointers(r)), advice), p.Total}
}

// nameUnsupportedFormat returns the name of a common format for images that is not read, or "".
func nameUnsupportedFormat(file string) string {
	return map[string]string{
		".h5": "HDF5", ".hdf5": "HDF5", ".tfrecord": "TFRecord", ".tfrec": "TFRecord", ".mdb": "LMDB", ".arrow": "Arrow",
		".dcm": "DICOM", ".nii": "NIfTI",
	}[filepath.Ext(strings.TrimSuffix(strings.ToLower(file), ".gz"))]
}

// exampleLayouts returns help text that shows the two simplest layouts.
func exampleLayouts(dir string) string {
	name := plain.Escape(filepath.Base(dir))
	if name == "." || name == ".." {
		name = "photos"
	}
	rows := [][2]string{
		{"a folder for each class:", "or a label file, " + name + "/labels.csv:"},
		{"  " + name + "/cat/1.jpg", "  1.jpg,cat"},
		{"  " + name + "/dog/2.jpg", "  2.jpg,dog"},
	}
	text := "supported layouts:"
	for _, r := range rows {
		text += fmt.Sprintf("\n  %-*s   %s", max(len(rows[0][0]), len(rows[1][0])), r[0], r[1])
	}
	return text
}

func DescribeMisnamed(l filetree.SkippedFiles) string {
	return fmt.Sprintf("%s with a control character in the name, such as %s: rename such files", quantity.Count(l.Files, "image"), l.Example)
}

// HEIFAdvice explains how to convert HEIC and AVIF files.
const HEIFAdvice = "save them as JPEG, as `heif-convert IN.heic OUT.jpg` does"
