package detect

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/plain"
	"mp/internal/shell"
)

// This file looks for the labels or the dataset that a user may have meant. It only writes advice.

// Limits of the search outside a dataset, where folders and files may be huge.
const (
	maxNeighborEntries = 200 // of a folder
	maxNeighborBytes   = 1 << 20
)

// listing is the start of a folder's content.
type listing struct{ folders, images, texts []string }

func listFolder(dir string) (l listing) {
	f, err := os.Open(dir)
	if err != nil {
		return l
	}
	defer f.Close()

	entries, _ := f.ReadDir(maxNeighborEntries) // an unreadable folder gives no advice
	for _, e := range entries {
		switch name := e.Name(); {
		case naming.IsSystemFolder(name):
		case naming.KindOf(name) == naming.ImageFile:
			l.images = append(l.images, name)
		case naming.KindOf(name) == naming.TextFile:
			l.texts = append(l.texts, name)
		case filetree.IsDir(filepath.Join(dir, name)):
			l.folders = append(l.folders, name)
		}
	}

	slices.Sort(l.folders)
	slices.Sort(l.texts)
	return l
}

// parseSplitName returns the split of a folder or file that is named only for it, or "".
func parseSplitName(name string) data.Split {
	if split, rest := naming.SplitFromName(name); rest == "" {
		return split
	}
	return ""
}

// findOtherSplit returns the folder of another split next to dir, or "" unless dir is that of a split.
func findOtherSplit(dir string) string {
	absolute, _ := filepath.Abs(dir) // without a working directory, there is no advice
	own := parseSplitName(filepath.Base(absolute))
	if own == "" {
		return ""
	}

	parent := filepath.Join(dir, "..")
	siblings := listFolder(parent).folders
	for _, split := range []data.Split{data.Val, data.Train, data.Test} {
		for _, name := range siblings {
			if split == own || parseSplitName(name) != split {
				continue
			}
			other := filepath.Join(parent, name)
			if l := listFolder(other); len(l.folders)+len(l.images) > 0 {
				return other
			}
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

// hasClassFolders reports whether most folders in dir, and at least two, contain images.
func hasClassFolders(dir string) bool {
	folders := listFolder(dir).folders
	classes := 0
	for _, name := range folders {
		if len(listFolder(filepath.Join(dir, name)).images) > 0 {
			classes++
		}
	}
	return classes >= 2 && 4*classes >= 3*len(folders)
}

func hasSplitFolders(dir string) bool {
	return slices.ContainsFunc(listFolder(dir).folders, func(name string) bool {
		inner := filepath.Join(dir, name)
		return parseSplitName(name) == data.Train && (findOtherSplit(inner) != "" || hasClassFolders(inner))
	})
}

// findListOf returns a table in dir that mentions one of the images, or is named like labels, or "".
func findListOf(dir string, images []data.Entry) string {
	names := listFolder(dir).texts
	for _, name := range names[:min(len(names), tables.MaxTextFiles)] {
		file := filepath.Join(dir, name)
		if tables.IsDocument(name) || !filetree.IsFile(file) {
			continue
		}

		text := readStart(file)
		isMentioned := func(i int) bool {
			return strings.Contains(text, path.Base(images[i].Name)) || strings.Contains(text, naming.FormatUploadName(images[i].Name))
		}
		if tables.IsLabelFileName(name) || slices.ContainsFunc(dataset.SampleIndices(len(images), 20), isMentioned) {
			return file
		}
	}
	return ""
}

func readStart(file string) string {
	f, err := os.Open(file)
	if err != nil {
		return ""
	}
	defer f.Close()

	text, _ := io.ReadAll(io.LimitReader(f, maxNeighborBytes)) // an unreadable file gives no advice
	return string(text)
}

// suggestNeighbor returns a sentence that names the dataset above or next to r.Dir, or "".
func suggestNeighbor(r *dataset.Reader) string {
	if r.Options.Unpacked {
		return ""
	}

	suggest := func(dir, reason string) string {
		above := filepath.Join(dir, "..")
		isLabeledAbove := naming.StructuralName.MatchString(filepath.Base(dir)) && findListOf(dir, r.Finder.Images) == "" &&
			findListOf(above, r.Finder.Images) != ""
		if findOtherSplit(dir) != "" || isLabeledAbove {
			dir = above
		}
		return fmt.Sprintf("%s, so the dataset may be %s", reason, shell.QuotePath(dir))
	}

	parent := filepath.Join(r.Dir, "..")
	if file := findListOf(parent, r.Finder.Images); file != "" && r.Tree.Top.Total > 0 {
		return suggest(parent, file+" looks like labels")
	}
	if hasSplitFolders(parent) {
		return suggest(parent, "the parent folder has a training split")
	}
	if hasClassFolders(parent) {
		return suggest(parent, "the parent folder has several folders of images")
	}
	if r.Tree.Top.Total > 0 { // these images are meant
		return ""
	}

	siblings := listFolder(parent).folders
	for _, name := range siblings[:min(len(siblings), dataset.MaxFewValues)] {
		dir := filepath.Join(parent, name)
		if dir != r.Dir && (hasSplitFolders(dir) || hasClassFolders(dir)) {
			return suggest(dir, "a neighbouring folder has class or split folders")
		}
	}
	return ""
}

// describeUnusedLabels returns a sentence that names the files in the dataset that look like labels, or "".
func describeUnusedLabels(r *dataset.Reader) string {
	var names []string
	var collect func(p filetree.Node)
	collect = func(p filetree.Node) {
		for _, name := range p.TextFiles {
			if !tables.IsDocument(name) && len(names) <= tables.MaxTextFiles {
				names = append(names, path.Join(p.RelPath, name))
			}
		}
		for _, f := range p.Folders {
			collect(p.Child(f))
		}
	}

	collect(r.RootNode())
	if other := r.Tree.Skipped[naming.OtherFile].Example; tables.IsLabelFileName(other) || path.Ext(other) == ".xml" {
		names = append(names, other)
	}
	if len(names) == 0 || r.Tree.Top.Total == 0 {
		return ""
	}

	text := plain.JoinTruncated(names, naming.MaxListedNames) + " may have labels"
	if naming.KindOfExtension(names[0]) != naming.TextFile {
		return text + "; save them as CSV"
	}
	_, err := r.OpenImageList(names[0], &reading.Source{})
	if errors.Is(err, data.ErrData) {
		return text + ", but " + strings.TrimPrefix(err.Error(), "read "+r.Dir+"/")
	}
	return text + "; choose a table with --labels FILE"
}

// formatPointers returns the advice for a folder without labels, as further clauses of its error.
func formatPointers(r *dataset.Reader) (text string) {
	for _, clause := range []string{describeUnusedLabels(r), suggestNeighbor(r)} {
		if clause != "" {
			text += "; " + clause
		}
	}
	return text
}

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
