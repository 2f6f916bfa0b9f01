package detect

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/lists"
	"mp/internal/plain"
	"mp/internal/quantity"
	"mp/internal/shell"
)

// UnlabeledError is the error for a folder without any labels.
type UnlabeledError struct {
	error
	Images int
}

func (e UnlabeledError) Unwrap() error { return e.error }

// noLabelsError returns the error for images in p that have no labels. It reports what was found, and shows the two simplest layouts.
func (g *detector) noLabelsError(p filetree.Node) error {
	r := g.Reader
	if _, err := g.findUnusableTable(); err != nil && p.Total > 0 {
		return err
	}
	if len(g.found) > 0 {
		names := lists.Map(g.found, func(t *tables.Table) string { return t.Name })
		return g.AskForLayout("found no class folders, and no standard layout takes labels from " + plain.JoinTruncated(names, naming.MaxListedNames))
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

	found += g.suggestParent()
	advice := exampleLayouts(r.Dir)
	if r.Tree.Top.Total == 0 {
		return UnlabeledError{error: data.Errorf("open dataset %s: %s\n%s\n%s", plain.Escape(where), plain.Escape(found), advice, SuggestSource(r.Dir))}
	}
	if len(g.otherFiles) > 0 {
		found += "; no images are named in " + plain.JoinTruncated(g.otherFiles, naming.MaxListedNames)
	}
	return UnlabeledError{&reading.AmbiguityError{Dir: r.Dir, Reason: found, IsOpen: true, Advice: advice}, p.Total}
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

// SuggestSource returns how to get images into dir, which has none. It offers a download only if dir is named for it.
func SuggestSource(dir string) string {
	name := strings.NewReplacer("-", "", "_", "").Replace(strings.ToLower(filepath.Base(dir)))
	synth := fmt.Sprintf("`%s` generates synthetic images", shell.Command("mp data synth {}", dir))
	switch {
	case strings.Contains(name, "miniplaces"):
		return fmt.Sprintf("`%s` downloads MiniPlaces, %s", shell.Command("mp data fetch {}", dir), synth)
	case name == "cifar10", name == "cifar100", name == "mnist":
		return fmt.Sprintf("`%s` downloads it, %s", shell.Command("mp data fetch {} --dataset {}", dir, name), synth)
	}
	return synth
}

// suggestParent returns a clause that names the parent folder, if the dataset seems to be only a part of that, or else "".
func (g *detector) suggestParent() string {
	parent := filepath.Join(g.Dir, "..")
	hasTable := slices.ContainsFunc(filetree.SampleNames(parent), func(name string) bool {
		return naming.KindOf(name) == naming.TextFile && (tables.HasStandardName(name) || filepath.Ext(name) == ".csv")
	})
	isPart := hasTable || findOtherSplit(g.Dir) != "" || findOtherSplit(parent) != "" || filetree.IsAmongClasses(reading.AbsoluteIfExists(g.Dir))
	if !isPart || g.Options.Unpacked {
		return ""
	}
	if findOtherSplit(parent) != "" {
		parent = filepath.Join(parent, "..")
	}
	return "; the dataset may be " + shell.QuotePath(parent)
}

// findOtherSplit returns the folder of another split next to dir, or "" unless dir is that of a split.
func findOtherSplit(dir string) string {
	own := naming.ParseSplitName(filepath.Base(reading.AbsoluteIfExists(dir)))
	parent := filepath.Join(dir, "..")
	for _, name := range slices.Sorted(slices.Values(filetree.SampleNames(parent))) {
		other := filepath.Join(parent, name)
		if split := naming.ParseSplitName(name); own != "" && split != "" && split != own && len(filetree.SampleNames(other)) > 0 {
			return other
		}
	}
	return ""
}

// NoteOtherSplit adds a note if the dataset is the folder of one split, next to that of another.
func NoteOtherSplit(r *dataset.Reader) {
	if r.Options.IsForEvaluation() || r.Options.ValData != "" || r.Options.Unpacked || r.Containers != nil {
		return
	}
	if other := findOtherSplit(r.Dir); other != "" {
		r.Summary.AddNote("%s is not used; to use all splits, specify the parent folder %s", other, shell.QuotePath(filepath.Dir(other)))
	}
}
