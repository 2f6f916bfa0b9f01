package container

import (
	"context"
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
)

// Limits of the search for containers, which keep it short in a folder of image files.
const (
	maxDepth      = 5
	maxLooseFiles = 16
)

// format is a kind of container.
type format struct {
	name    string
	files   *regexp.Regexp         // matches the lower-case base name
	is      func(path string) bool // confirms the name by the content; may be nil
	read    func(ctx context.Context, d *Dataset, files []string) ([]*part, error)
	generic bool // such files also have other uses
}

func formats() []format {
	return []format{
		{"CIFAR batches", cifarFile, isBatch, readCIFAR, false},
		{"idx arrays", idxFile, nil, readArrays, false},
		{"NumPy arrays", numpyFile, nil, readArrays, true},
		{"Parquet", parquetFile, nil, readParquet, true},
		{"WebDataset shards", tarFile, isShard, readShards, false},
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

// found is the result of a search.
type found struct {
	dir    string
	files  []string // below dir, sorted
	format format
	images int // image files next to them
}

// Exists reports whether a path is a container, or a folder with containers and no image files.
func Exists(path string) bool {
	f, _ := find(path, false)
	return len(f.files) > 0 && f.images == 0
}

// find lists the containers in a folder. For a file it lists the files that belong to it, such as the labels of an idx file.
func find(root string, unpacked bool) (found, error) {
	f, given, depth := found{dir: filepath.Clean(root)}, "", maxDepth
	if info, err := os.Stat(root); err != nil {
		return found{}, nil // the caller reports it
	} else if !info.IsDir() {
		f.dir, given, depth = filepath.Dir(root), filepath.Base(root), 0
	}
	all := f.walk("", depth, unpacked, given == "")
	if given != "" {
		f.images, all = 0, slices.DeleteFunc(all, func(name string) bool { return !BelongsTo(name, given) })
	} else if f.images > maxLooseFiles {
		return found{}, nil
	}
	slices.Sort(all)
	for _, kind := range formats() {
		files := slices.DeleteFunc(slices.Clone(all), func(name string) bool {
			_, unzipped := slices.BinarySearch(all, strings.TrimSuffix(name, ".gz")) // torchvision keeps both
			return !kind.files.MatchString(strings.ToLower(path.Base(name))) || unzipped && strings.HasSuffix(name, ".gz")
		})
		switch {
		case len(files) == 0 || kind.is != nil && !slices.ContainsFunc(files, func(name string) bool { return kind.is(filepath.Join(f.dir, name)) }):
		case f.files != nil && f.images == 0:
			return f, data.Errorf("open dataset %s: it contains both %s (%q) and %s (%q); specify one of these files instead", root, f.format.name, f.files[0], kind.name, files[0])
		default:
			f.files, f.format = files, kind
		}
	}
	// Names do not depend on enclosing folders, so an archive and its content give the same packs.
	for len(f.files) > 0 {
		top, _, nested := strings.Cut(f.files[0], "/")
		if !nested || parseTitle(top, false).split != "" || !strings.HasPrefix(f.files[len(f.files)-1], top+"/") {
			break
		}
		f.dir = filepath.Join(f.dir, top)
		for i := range f.files {
			f.files[i] = f.files[i][len(top)+1:]
		}
	}
	return f, nil
}

// walk lists the files that are not images, and counts the others. With stop it gives up after maxLooseFiles.
func (f *found) walk(at string, depth int, unpacked, stop bool) (files []string) {
	dir, err := os.Open(filepath.Join(f.dir, at))
	if err != nil {
		return nil // the scan for image files reports it
	}
	defer dir.Close()
	for err != io.EOF && !(stop && f.images > maxLooseFiles) {
		var entries []os.DirEntry
		if entries, err = dir.ReadDir(64); len(entries) == 0 {
			break
		}
		for _, e := range entries {
			name := path.Join(at, e.Name())
			if imageFile.MatchString(strings.ToLower(name)) {
				f.images++
				continue
			}
			info, err := os.Stat(filepath.Join(f.dir, name)) // the Hugging Face cache consists of links
			switch {
			case err != nil || e.Name()[0] == '.' || e.Name() == "__MACOSX" || data.CheckName(name) != nil:
			case info.Mode().IsRegular():
				files = append(files, name)
			case info.IsDir() && depth > 0 && (unpacked || !strings.Contains(e.Name(), archive.UnpackedSuffix)):
				files = append(files, f.walk(name, depth-1, unpacked, stop)...)
			}
		}
	}
	return files
}

// BelongsTo reports whether a file is needed to read the given one.
func BelongsTo(name, given string) bool {
	a, b := parseTitle(name, false), parseTitle(given, false)
	both := func(kind *regexp.Regexp) bool { return kind.MatchString(name) && kind.MatchString(given) }
	return name == given || both(cifarFile) || (both(idxFile) || both(numpyFile)) && a.family == b.family && a.role != "" && b.role != ""
}

// title is what the name of a file or array states.
type title struct {
	split  data.Split // empty: none
	role   string     // "images", "labels", "classes" or empty
	family string     // the other words, without shard numbers: equal for all parts of a dataset
	rest   string     // the other words: equal for images and their labels
}

var (
	joinedWords = regexp.MustCompile(`\b([xy])(train|test|val|valid)\b|\b(train|test|val|valid)([xy]|\d+)\b`)
	splitWord   = regexp.MustCompile(`(?i)[-_]?(train(ing)?|val(id(ation)?)?|test|t10k)`)
	classNames  = regexp.MustCompile(`\b(class|label|target) ?names\b`)
	formatWord  = regexp.MustCompile(`^(idx\d?|ubyte|np[yz]|gz|tar|tgz|xz|zst|parquet|unpacked|of|partial|set|arr)$`)
)

// parseTitle splits a path into words; later ones take precedence. Numbers are shard numbers if sharded, or in the name of a split.
func parseTitle(name string, sharded bool) (t title) {
	var rest []string
	name = joinedWords.ReplaceAllString(strings.ReplaceAll(strings.ToLower(name), "_", " "), "$1$3 $2$4")
	name = classNames.ReplaceAllString(name, "classes")
	for _, word := range strings.FieldsFunc(name, func(c rune) bool { return !unicode.IsLetter(c) && !unicode.IsDigit(c) }) {
		if split, _ := data.SplitOf(word); split != "" {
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
				rest = append(rest, word)
			}
		}
	}
	t.rest = strings.Join(slices.Compact(rest), " ")
	t.family = strings.Join(slices.DeleteFunc(rest, func(word string) bool {
		return word == "" || (sharded || t.split != "") && shardNumber.MatchString(word)
	}), " ")
	return t
}

// shardNumber also matches the fingerprint in the file names of Hugging Face.
var shardNumber = regexp.MustCompile(`^((shard|part|batch)?\d+|[0-9a-f]{16})$`)
