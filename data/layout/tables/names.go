package tables

import (
	"path"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
)

// This file judges text files by their names.

// MaxTextFiles is the number of text files in a folder above which they are assumed to be per-image
// annotations.
const MaxTextFiles = 40

// IsLabelFileName reports whether a file is named like a table of labels or splits.
func IsLabelFileName(name string) bool {
	split, _ := naming.SplitFromName(naming.Stem(name))
	return split != "" || naming.HasWord(naming.Stem(name),
		"label", "labels", "annotation", "annotations", "split", "splits", "truth", "groundtruth", "gt", "partition")
}

// SplitOfTable returns the split in a table's name, which may be one word as in testlist01.txt, or "".
func SplitOfTable(name string) data.Split {
	split, _ := naming.SplitFromName(naming.ListWord.ReplaceAllString(naming.Stem(name), "$1 $2"))
	return split
}

// IsImageListName reports whether a file is named like any table of images.
func IsImageListName(name string) bool {
	return IsLabelFileName(name) || naming.HasWord(naming.Stem(name), "list", "images", "metadata", "data", "classes")
}

// IsIgnoredTextFile reports whether the name of a file in p rules it out as a table of images.
func IsIgnoredTextFile(p filetree.Node, name string) bool {
	if HasTextVersion(p, name) || strings.HasSuffix(name, ".json") && !IsImageListName(name) {
		return true
	}
	if IsDocument(name) {
		return true
	}

	mayBeAnnotation := !IsImageListName(name) || strings.ContainsAny(name, "0123456789")
	if len(p.TextFiles) > MaxTextFiles {
		return mayBeAnnotation
	}
	const maxFolds = 10 // more numbered MATLAB files are annotations, as in Caltech-101
	return path.Ext(name) == ".mat" && len(p.TextFiles) > maxFolds && naming.DifferOnlyInNumbering(p.TextFiles)
}

// IsDocument reports whether a text file is named like something else than a dataset's table.
func IsDocument(name string) bool {
	return path.Base(name) == naming.DescriptionFile || naming.HasWord(naming.Stem(name), "submission", "submissions", "predictions", "readme", "license")
}

// IsUnrelatedToClasses reports whether the name of an unused file rules out that it has class names.
func IsUnrelatedToClasses(name string) bool {
	return IsDocument(name) || naming.HasWord(naming.Stem(name), "requirements", "history")
}

// IsOtherJSON reports whether a JSON file in p that detection ignores may still describe many images.
func IsOtherJSON(p filetree.Node, name string) bool {
	base, isJSON := strings.CutSuffix(name, ".json")
	if !isJSON || len(p.TextFiles) > MaxTextFiles {
		return false
	}
	isSidecar := naming.IsImageName(base) || p.FindStem(base, -1) >= 0
	return !HasTextVersion(p, name) && !isSidecar && MayJoin(name)
}

// HasTextVersion reports whether a JSON file in p has a .txt or .csv file of the same name.
func HasTextVersion(p filetree.Node, name string) bool {
	base, isJSON := strings.CutSuffix(name, ".json")
	has := func(extension string) bool {
		_, ok := slices.BinarySearch(p.TextFiles, base+extension)
		return ok
	}
	return isJSON && (has(".txt") || has(".csv"))
}

// VariantName returns a table's path without the split in it. It is equal for the tables that belong
// together, such as train_01.txt and test_01.txt.
func VariantName(name string) string { return naming.SplitInName.ReplaceAllString(name, "") }

// MayJoin reports whether the name of a text file allows it to be a joined table.
func MayJoin(name string) bool {
	mayLabelImages := naming.Stem(name) == "labels" || strings.EqualFold(name, "labels.csv")
	namesClasses := IsClassFile(name) && !mayLabelImages
	return !namesClasses && !naming.IsSpreadsheet(name) && !IsDocument(name)
}

// IsClassFile reports whether a file is named like a list of class names.
func IsClassFile(name string) bool {
	stems := []string{
		"classes", "classnames", "names", "labelnames", "labels", "categories",
		"classlabels", "classlist", "classmap", "classindex", "labelmap",
	}
	return !naming.IsSpreadsheet(name) && slices.Contains(stems, strings.Join(naming.SplitWords(naming.Stem(name)), ""))
}

// IsSynsetFile reports whether a file is named like the class names of Datumaro's format imagenet_txt.
func IsSynsetFile(name string) bool { return path.Base(name) == "synsets.txt" }
