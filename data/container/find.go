package container

import (
	"context"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"mp/data"
	"mp/data/archive"
	"mp/internal/outputs"
	"mp/internal/rundir"
)

// Limits of the search for containers, which keep it short in a folder of image files.
const (
	maxDepth      = 5
	maxLooseFiles = 16
)

// format is a kind of container.
type format struct {
	name           string
	pattern        *regexp.Regexp         // matches the lower-case base name
	matchesContent func(path string) bool // confirms the format by the file's content; may be nil
	read           func(ctx context.Context, d *Dataset, files []string) ([]*partition, error)
	generic        bool // the format is also used for data other than images
	restorable     bool // each file is one partition, and can be read alone
}

func formats() []format {
	return []format{
		{"CIFAR batches", cifarFile, isCIFARBatch, readCIFAR, false, false},
		{"idx arrays", idxFile, nil, readArrays, false, false},
		{"NumPy arrays", numpyFile, nil, readArrays, true, false},
		{"Parquet", parquetFile, nil, readParquet, true, true},
		{"WebDataset shards", tarFile, isShard, readShards, false, true},
	}
}

var (
	cifarFile   = regexp.MustCompile(`^(data_batch_\d+|test_batch|train|test)(\.bin)?$`)
	idxFile     = regexp.MustCompile(`[-._]idx\d[-._][a-z]+(\.gz)?$|\.idx(\.gz)?$`)
	numpyFile   = regexp.MustCompile(`\.(npz|npy|npy\.gz)$`)
	parquetFile = regexp.MustCompile(`\.parquet$`)
	tarFile     = regexp.MustCompile(`\.(tar|tar\.gz|tgz|tar\.xz|tar\.zst)$`)
	imageFile   = regexp.MustCompile(`\.(jpe?g|jpe|jfif|png|webp|bmp|tiff?|gif|p[pgna]m)$`)
)

// searchResult is the result of findContainers.
type searchResult struct {
	dir         string
	files       []string // relative to dir, sorted
	format      format
	root        string   // the folder that was searched
	all         []string // its files other than images, relative to root
	looseImages int      // number of image files outside the containers
}

// Exists reports whether a path is a container, or a folder with containers and no image files.
func Exists(path string) bool {
	f, _ := findContainers(path, false)
	return len(f.files) > 0 && f.looseImages == 0
}

// ExistsAmongImages reports whether a folder has containers and a few image files. Only Open can tell which are the dataset.
func ExistsAmongImages(path string) bool {
	f, _ := findContainers(path, false)
	return len(f.files) > 0 && f.looseImages > 0
}

// listContainers returns the containers of o.Part, or else those at path.
func (o Options) listContainers(path string) (searchResult, error) {
	if o.Part != nil {
		return o.Part.listContainers(), nil
	}
	return findContainers(path, o.Unpacked)
}

// findContainers lists the containers in a folder. If root is a file, it lists that file and its
// companions, such as the labels of an idx file. It finds none in a folder with more than
// maxLooseFiles loose images. Two formats in a folder without loose images are an error. If
// unpacked is set, it also searches the folders of unpacked archives.
func findContainers(root string, unpacked bool) (searchResult, error) {
	f := searchResult{dir: filepath.Clean(root)}
	selected := ""
	depth := maxDepth
	if info, err := os.Stat(root); err != nil {
		return searchResult{}, nil // the caller reports it
	} else if !info.IsDir() {
		f.dir = filepath.Dir(root)
		selected = filepath.Base(root)
		depth = 0
	}

	all := f.walk("", depth, unpacked, selected == "")
	if selected != "" {
		f.looseImages = 0
		all = slices.DeleteFunc(all, func(name string) bool { return !BelongsTo(name, selected) })
	} else if f.looseImages > maxLooseFiles {
		return searchResult{}, nil
	}
	slices.Sort(all)
	f.root = f.dir
	f.all = all

	for _, kind := range formats() {
		files := slices.DeleteFunc(slices.Clone(all), func(name string) bool {
			_, unzipped := slices.BinarySearch(all, strings.TrimSuffix(name, ".gz")) // torchvision keeps both
			isRedundant := unzipped && strings.HasSuffix(name, ".gz")
			return !kind.pattern.MatchString(strings.ToLower(path.Base(name))) || isRedundant
		})
		files = slices.DeleteFunc(files, func(name string) bool { return path.Base(name) == DevkitArchive })
		hasFormat := len(files) > 0
		if hasFormat && kind.matchesContent != nil {
			hasFormat = slices.ContainsFunc(files, func(name string) bool { return kind.matchesContent(filepath.Join(f.dir, name)) })
		}
		if !hasFormat {
			continue
		}

		if f.files != nil && f.looseImages == 0 {
			reason := fmt.Sprintf("it contains both %s and %s; specify one of these files instead", f.format.name, kind.name)
			paths := []string{filepath.Join(f.dir, f.files[0]), filepath.Join(f.dir, files[0])}
			return f, data.Errorf("open dataset %s: %w", root, &ChoiceError{Reason: reason, Values: paths})
		}
		f.files = files
		f.format = kind
	}

	if f.files == nil {
		f.files = selectImageNetArchives(f.dir, all)
		f.format = imageNetFormat()
	}

	// Strip the common parent folders from the names, so that an archive and its unpacked content
	// give the same packs.
	for len(f.files) > 0 {
		top, _, nested := strings.Cut(f.files[0], "/")
		if !nested || parseName(top, false).split != "" || !strings.HasPrefix(f.files[len(f.files)-1], top+"/") {
			break
		}
		f.dir = filepath.Join(f.dir, top)
		for i := range f.files {
			f.files[i] = f.files[i][len(top)+1:]
		}
	}
	return f, nil
}

// walk lists the files that are not images, down to depth levels below subdir, and counts the
// images in f.looseImages. If stopEarly is set, it stops after maxLooseFiles images.
func (f *searchResult) walk(subdir string, depth int, unpacked, stopEarly bool) (files []string) {
	dir, err := os.Open(filepath.Join(f.dir, subdir))
	if err != nil {
		return nil // the scan for image files reports it
	}
	defer dir.Close()
	if rundir.HasTrained(dir.Name()) {
		return nil
	}

	results := outputs.In(dir.Name())
	for err != io.EOF && !(stopEarly && f.looseImages > maxLooseFiles) {
		var entries []os.DirEntry
		if entries, err = dir.ReadDir(64); len(entries) == 0 {
			break
		}
		for _, e := range entries {
			if results[e.Name()] && stopEarly { // without stopEarly, the caller has selected a file, which may be one
				continue
			}
			name := path.Join(subdir, e.Name())
			if imageFile.MatchString(strings.ToLower(name)) {
				f.looseImages++
				continue
			}

			info, err := os.Stat(filepath.Join(f.dir, name)) // the Hugging Face cache consists of links
			isHidden := e.Name()[0] == '.' || e.Name() == "__MACOSX"
			if err != nil || isHidden || data.CheckName(name) != nil {
				continue
			}
			mayDescend := depth > 0 && (unpacked || !strings.Contains(e.Name(), archive.UnpackedSuffix))
			switch {
			case info.Mode().IsRegular():
				files = append(files, name)
			case info.IsDir() && mayDescend:
				files = append(files, f.walk(name, depth-1, unpacked, stopEarly)...)
			}
		}
	}
	return files
}

// BelongsTo reports whether the file name is needed to read the selected file.
func BelongsTo(name, selected string) bool {
	a := parseName(name, false)
	b := parseName(selected, false)
	both := func(kind *regexp.Regexp) bool { return kind.MatchString(name) && kind.MatchString(selected) }
	if name == selected || both(cifarFile) {
		return true
	}
	areArrays := both(idxFile) || both(numpyFile)
	haveRoles := a.role != "" && b.role != ""
	return areArrays && haveRoles && a.family == b.family && a.part == b.part
}

// nameInfo holds the information in the name of a file or array.
type nameInfo struct {
	split  data.Split // empty: none
	role   string     // what it contains: "images", "labels", "classes" (class names) or empty
	family string     // the remaining words without shard numbers; equal for all files of a dataset
	part   string     // the number in a name without a split, as in part1 or shard_2
	stem   string     // the remaining words; equal for images and their labels
}

var (
	joinedWords   = regexp.MustCompile(`\b([xy])(train|test|val|valid)\b|\b(train|test|val|valid)([xy]|\d+)\b`)
	splitWord     = regexp.MustCompile(`(?i)[-_]?(train(ing)?|val(id(ation)?)?|test(ing)?|t10k)`)
	rareSplitWord = regexp.MustCompile(`(?i)(?:^|[-_])(?:dev|eval|holdout)([-_.]|$)`)
	classNames    = regexp.MustCompile(`\b(class|label|target) ?names\b`)
	formatWord    = regexp.MustCompile(`^(idx\d?|ubyte|np[yz]|gz|tar|tgz|xz|zst|parquet|unpacked|of|partial|set|arr)$`)
)

// parseName classifies the words of a path; later words take precedence. Numbers are treated as
// shard numbers if sharded is set or the name contains a split.
func parseName(name string, sharded bool) (t nameInfo) {
	var words []string
	name = joinedWords.ReplaceAllString(strings.ReplaceAll(strings.ToLower(name), "_", " "), "$1$3 $2$4")
	name = classNames.ReplaceAllString(name, "classes")

	for _, word := range strings.FieldsFunc(name, func(c rune) bool { return !unicode.IsLetter(c) && !unicode.IsDigit(c) }) {
		if split, _ := data.ParseSplit(word); split != "" {
			t.split = split
			continue
		}
		switch word {
		case "t10k":
			t.split = data.Test
		case "x", "image", "images", "img", "imgs", "data", "inputs":
			t.role = "images"
		case "y", "label", "labels", "target", "targets", "class", "cls", "category":
			t.role = "labels"
		case "classes":
			t.role = "classes"
		default:
			if !formatWord.MatchString(word) {
				words = append(words, word)
			}
		}
	}

	t.stem = strings.Join(slices.Compact(words), " ")
	mayBeSharded := sharded || t.split != ""
	t.family = strings.Join(slices.DeleteFunc(words, func(word string) bool {
		isNumber := mayBeSharded && shardNumber.MatchString(word)
		return word == "" || isNumber
	}), " ")
	if !mayBeSharded {
		t.part = partNumber.FindString(t.family)
		t.family = strings.TrimSpace(partNumber.ReplaceAllString(t.family, ""))
	}
	return t
}

// shardNumber also matches the fingerprint in the file names of Hugging Face.
var shardNumber = regexp.MustCompile(`^((shard|part|batch)?\d+|[0-9a-f]{16})$`)

// partNumber matches a number that is marked as that of a part of a dataset.
var partNumber = regexp.MustCompile(`\b(part|shard|chunk|batch) ?\d+\b`)
