package tables

import (
	"path"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/naming"
)

// This file judges text files by their names.

const roboflowTable = "_classes.csv"

// HasStandardName reports whether a table is named labels, metadata, _classes or for a split.
func HasStandardName(name string) bool {
	stem := strings.ToLower(naming.Stem(name))
	return slices.Contains([]string{"labels", "label", "metadata", "_classes"}, stem) || naming.ParseSplitName(naming.Stem(name)) != ""
}

// SplitOfTable returns the split in a table's name, which may have other words as cars_test.csv does, or "".
func SplitOfTable(name string) data.Split {
	split, _ := naming.SplitFromName(naming.ListWord.ReplaceAllString(naming.Stem(name), "$1 $2"))
	return split
}

// VariantName returns a table's path without the split in it. It is equal for the tables that belong
// together, such as train_01.txt and test_01.txt.
func VariantName(name string) string { return naming.SplitInName.ReplaceAllString(name, "") }

// IsDocument reports whether a text file is never a table of the dataset, whatever it contains.
func IsDocument(name string) bool {
	isSampleSubmission := naming.HasWord(naming.Stem(name), "sample") && naming.HasWord(naming.Stem(name), "submission")
	return path.Base(name) == naming.DescriptionFile || isSampleSubmission || naming.HasWord(naming.Stem(name), "readme", "license")
}

// IsClassFile reports whether a file has one of the standard names of a file of class names.
func IsClassFile(name string) bool {
	return slices.Contains([]string{"classes.txt", "classes.csv", "synsets.txt", "categories.txt"}, strings.ToLower(path.Base(name)))
}
