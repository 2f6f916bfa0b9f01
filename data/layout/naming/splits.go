package naming

import (
	"path"
	"regexp"
	"slices"
	"strings"

	"mp/data"
)

// SplitFromName returns the split in a name such as seg_train or test1, and the name's other
// distinctive words. It returns "" if the name contains no split or several.
func SplitFromName(name string) (split data.Split, rest string) {
	for _, w := range SplitWords(name) {
		s, _ := data.ParseSplit(w)
		switch {
		case s != "" && split != "" && s != split:
			return "", ""
		case s != "":
			split = s
		case !slices.Contains([]string{"set", "data", "dataset", "image", "images", "img", "imgs", "dir", "folder", "files", "split"}, w):
			rest += w
		}
	}
	return split, rest
}

// SplitOfPath returns the split of the innermost folder in a path that is named like a split.
func SplitOfPath(name string) data.Split {
	for _, folder := range slices.Backward(strings.Split(path.Dir(name), "/")) {
		if split, _ := data.ParseSplit(folder); split != "" {
			return split
		}
	}
	return ""
}

func SplitNames() []data.Split { return []data.Split{data.Train, data.Val, data.Test} }

// MayAssignSplits reports whether a file that is neither an image nor a table could hold splits. It
// is fast for the annotations of which there is one for each image.
func MayAssignSplits(name string) bool {
	switch path.Ext(name) {
	case ".parquet":
		return true
	case ".h5", ".hdf5", ".feather", ".arrow": // fold1.h5 may be a model
		return strings.Contains(strings.ToLower(name), "split") && IsSplitFileName(name)
	case "", ".yaml", ".yml", ".npy", ".npz", ".pkl", ".pickle", ".list", ".idx":
		lower := strings.ToLower(name)
		hasHint := slices.ContainsFunc([]string{"split", "fold", "partition", "test", "val"}, func(w string) bool { return strings.Contains(lower, w) })
		return hasHint && !strings.ContainsAny(Stem(name), "23456789") && IsSplitFileName(name)
	}
	return false
}

// IsSplitFileName reports whether a file is named like splits.yaml, test or val_indices.npy.
func IsSplitFileName(name string) bool {
	split, rest := SplitFromName(ListWord.ReplaceAllString(Stem(name), "$1 $2"))
	namesList := slices.Contains([]string{"", "list", "ids", "idx", "indices", "index", "names"}, rest)
	isConfiguration := rest == "" && strings.HasPrefix(path.Ext(name), ".y") // test.yaml
	isSplitList := split != "" && split != data.Train && namesList && !isConfiguration
	return HasMatchingWord(Stem(name), SplitWord) || isSplitList
}

// Number matches the number of a fold in a name.
var Number = regexp.MustCompile(`\d+`)

// MaskNumbers returns a text that is equal for names that differ only in their numbers.
func MaskNumbers(name string) string { return Number.ReplaceAllString(name, "0") }

// enumerator matches the start of "a. Training Set".
var enumerator = regexp.MustCompile(`^\w\. `)

// ParseSplitName returns the split of a folder or table that is named only for it, as test, train_images and
// trainLabels are, or "".
func ParseSplitName(name string) data.Split {
	split, rest := SplitFromName(ListWord.ReplaceAllString(enumerator.ReplaceAllString(name, ""), "$1 $2"))
	if !slices.Contains([]string{"", "label", "labels", "list", "metadata", "annotations"}, rest) {
		return ""
	}
	return split
}
