package container

import (
	"cmp"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"mp/data"
	"mp/data/archive"
	"mp/data/imagenet"
	"mp/internal/fspath"
)

// Form is a way in which a split of ImageNet is stored. Of several copies, that with the lowest is used.
type Form int

const (
	ClassFolders Form = iota + 1
	ParquetShards
	WebDatasetShards
	OfficialArchive
	ClassArchives // the unpacked training archive
	FlatFolder    // the unpacked validation archive
)

// Part is a copy of a split of ImageNet. Shards may also be of another dataset, since only their names are known.
type Part struct {
	Split data.Split // empty: unknown
	Form  Form       // 0: unknown
	Dir   string
	Files []string // its files or class folders in Dir, sorted
}

// NeedsLabels reports whether the labels of p are in a separate download.
func (p Part) NeedsLabels() bool {
	return p.Split == data.Val && (p.Form == OfficialArchive || p.Form == FlatFolder)
}

// IsSharded reports whether p consists of Parquet or WebDataset shards.
func (p Part) IsSharded() bool { return p.Form == ParquetShards || p.Form == WebDatasetShards }

// maxUnknownNames is the number of names that are read of a folder unless they include a part.
const maxUnknownNames = 256

// partFolder matches the names of the folders that are searched for parts.
var partFolder = regexp.MustCompile(`(?i)train|val|imagenet|ilsvrc|^(data|images|cls-loc)$`)

// FindImageNetParts returns the training and validation parts in a folder, or the part that a file is.
func FindImageNetParts(root string) []Part {
	info, err := os.Stat(root)
	if err != nil {
		return nil // opening the dataset reports it
	}
	if info.IsDir() {
		return findParts(filepath.Clean(root), "", maxDepth)
	}

	parts, _ := groupParts(filepath.Dir(root), []string{filepath.Base(root)}, "")
	return parts
}

// findParts searches dir, whose path names split, down to depth levels.
func findParts(dir string, split data.Split, depth int) []Part {
	parts, others := groupParts(dir, listPartNames(dir), split)
	if depth == 0 {
		others = nil
	}
	folders := slices.DeleteFunc(others, func(name string) bool { return !isSearchedFolder(filepath.Join(dir, name)) })
	hasOnlyWrapper := len(folders) == 1 && parts == nil
	for _, name := range folders {
		if !hasOnlyWrapper && !partFolder.MatchString(name) {
			continue
		}

		folder := filepath.Join(dir, name)
		own := parseName(name, false).split
		found := findParts(folder, cmp.Or(own, split), depth-1)
		if found == nil && own != "" && listPartNames(folder) != nil {
			found = []Part{{Split: own, Dir: folder}}
		}
		parts = append(parts, found...)
	}
	return slices.DeleteFunc(parts, func(p Part) bool { return p.Split == data.Test })
}

// isSearchedFolder reports whether path is a folder, other than mp's copy of an archive that still exists.
func isSearchedFolder(path string) bool {
	file, _, isCopy := strings.Cut(filepath.Base(path), archive.UnpackedSuffix)
	hasArchive := isCopy && fspath.Exists(filepath.Join(filepath.Dir(path), file))
	if hasArchive || imageFile.MatchString(strings.ToLower(filepath.Ext(path))) {
		return false
	}
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// listPartNames returns the sorted names in dir that are not hidden.
func listPartNames(dir string) []string {
	f, err := os.Open(dir)
	if err != nil {
		return nil // opening the dataset reports it
	}
	defer f.Close()

	names, _ := f.Readdirnames(maxUnknownNames)
	if slices.ContainsFunc(names, func(name string) bool { form, _ := classifyPartName(name); return form != 0 }) {
		rest, _ := f.Readdirnames(0)
		names = append(names, rest...)
	}
	return slices.Sorted(slices.Values(slices.DeleteFunc(names, func(name string) bool { return name[0] == '.' })))
}

// classifyPartName returns the form and the split that the name of a file or folder suggests, if any.
func classifyPartName(name string) (Form, data.Split) {
	switch {
	case name == imageNetTrain:
		return OfficialArchive, data.Train
	case name == imageNetVal:
		return OfficialArchive, data.Val
	case valImage.MatchString(name):
		return FlatFolder, data.Val
	case classTar.MatchString(name) && imagenet.Find(strings.TrimSuffix(name, path.Ext(name))) >= 0:
		return ClassArchives, data.Train
	case imagenet.IsID(name):
		return ClassFolders, ""
	case parquetFile.MatchString(name):
		return ParquetShards, parseName(name, true).split
	case tarFile.MatchString(name) && !officialDownload.MatchString(name):
		return WebDatasetShards, parseName(name, true).split
	}
	return 0, ""
}

// groupParts returns the parts among the names in dir, whose path names split, and the other names.
func groupParts(dir string, names []string, split data.Split) (parts []Part, others []string) {
	for _, name := range names {
		form, own := classifyPartName(name)
		if form == 0 {
			others = append(others, name)
			continue
		}

		own = cmp.Or(own, split)
		at := slices.IndexFunc(parts, func(p Part) bool { return p.Form == form && p.Split == own })
		if at < 0 {
			at = len(parts)
			parts = append(parts, Part{Split: own, Form: form, Dir: dir})
		}
		parts[at].Files = append(parts[at].Files, name)
	}

	for i, p := range parts {
		if !p.hasExpectedContent() {
			parts[i].Form = 0
		}
	}
	return parts, others
}

// hasExpectedContent checks the start of the first of a part's tar files.
func (p Part) hasExpectedContent() bool {
	file := filepath.Join(p.Dir, p.Files[0])
	info, err := os.Stat(file)
	switch {
	case p.Form == ClassFolders:
		return true
	case err != nil || !info.Mode().IsRegular():
		return false
	case p.Form == WebDatasetShards:
		return isShard(file)
	case p.Form == ClassArchives:
		return startsWithMember(file, trainImage)
	case p.Form == OfficialArchive && p.Split == data.Train:
		return startsWithMember(file, classTar)
	case p.Form == OfficialArchive:
		return startsWithMember(file, valImage)
	}
	return true
}

// listContainers is findContainers for a part that consists of containers.
func (p Part) listContainers() searchResult {
	found := searchResult{dir: p.Dir, root: p.Dir, files: p.Files, format: imageNetFormat()}
	for _, kind := range formats() {
		if p.IsSharded() && kind.pattern.MatchString(p.Files[0]) {
			found.format = kind
		}
	}
	return found
}
