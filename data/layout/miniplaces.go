package layout

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"mp/data"
	"mp/data/archive"
	"mp/internal/shell"
	"mp/internal/textfile"
)

// miniPlaces is the layout of the public MiniPlaces archive: categories.txt, train.txt and val.txt,
// with the images in images/ or next to the lists.
type miniPlaces struct {
	dir     string
	classes int
	parents map[data.Split]string // parent of each split's image folder
}

// isMiniPlaces reports whether dir has categories.txt and at least one list of images.
func isMiniPlaces(dir string) bool {
	has := func(name string) bool { return isFile(filepath.Join(dir, name)) }
	return has("categories.txt") && slices.ContainsFunc([]string{"train.txt", "val.txt", "test.txt"}, has)
}

// readsAsMiniPlaces reports whether the MiniPlaces reader applies: dir has its lists, and neither
// flags nor dataset.yaml specify another layout.
func (o Options) readsAsMiniPlaces(dir string) bool {
	if !isMiniPlaces(dir) || o.Choices != (Choices{}) {
		return false
	}
	d, common, err := readDescription(filepath.Join(dir, DescriptionFile)) // if it is invalid, the general reader reports it
	categories, _, _ := readText(filepath.Join(dir, "categories.txt"), maxTable)
	first, _, _ := strings.Cut(strings.TrimSpace(categories), "\n")
	_, number := cutNumber(strings.TrimSpace(first))
	hasNoDescription := d.String() == "" && reflect.ValueOf(common).IsZero()
	descriptionMatches := err == nil && (hasNoDescription || d.String() == miniPlacesDescription)
	categoriesMatch := first == "" || first[0] == '/' || parseIndices([]string{number}) != nil
	return descriptionMatches && categoriesMatch
}

// openMiniPlaces opens the MiniPlaces dataset in dir. It reads only categories.txt; the lists are
// read on demand.
func openMiniPlaces(dir string) (*Root, error) {
	list, err := openList(filepath.Join(dir, "categories.txt"))
	if err != nil {
		return nil, data.Errorf("open dataset: %w", err)
	}
	categories, err := parseCategories(list)
	if err != nil {
		return nil, data.Errorf("read %s: %w", filepath.Join(dir, "categories.txt"), err)
	}
	m := &miniPlaces{dir: dir, classes: len(categories), parents: make(map[data.Split]string)}
	r := &Root{dir: dir, layout: m, description: miniPlacesDescription}
	r.summary.layout = "MiniPlaces: categories.txt, and a list for each split"
	r.summary.fields = []Field{
		{"list", string(splitRole), "MiniPlaces", "train.txt, val.txt"},
		{"2", string(labelRole), "MiniPlaces", "indices into categories.txt"},
	}
	for _, c := range categories {
		r.classes = append(r.classes, className(c))
	}
	for _, split := range []data.Split{data.Train, data.Val, data.Test} {
		m.parents[split] = filepath.Join(dir, "images")
		if !isDir(filepath.Join(m.parents[split], string(split))) && isDir(filepath.Join(dir, string(split))) {
			m.parents[split] = dir
		}
	}
	if len(m.splits()) == 0 {
		return nil, data.Errorf("open dataset %s: found categories.txt but neither train.txt nor val.txt; `mp data fetch %s` downloads them",
			dir, shell.QuotePath(dir))
	}
	return r, nil
}

func (m *miniPlaces) splits() []data.Split {
	var splits []data.Split
	for _, s := range []data.Split{data.Train, data.Val} {
		if isFile(m.origin(s)) {
			splits = append(splits, s)
		}
	}
	if isFile(m.origin(data.Test)) || isDir(m.imageFolder(data.Test)) {
		splits = append(splits, data.Test)
	}
	return splits
}

// entries reads the list of a split. Without test.txt, the test split consists of all images in its
// folder, sorted by name and unlabelled.
func (m *miniPlaces) entries(split data.Split) ([]data.Entry, error) {
	list := m.origin(split)
	text, err := openList(list)
	if errors.Is(err, fs.ErrNotExist) && split == data.Test {
		return m.walk(split)
	}
	if err != nil {
		return nil, data.Errorf("open list of %s images: %w; `mp data fetch %s` downloads the lists", split, err, shell.QuotePath(m.dir))
	}
	entries, err := parseList(text, m.classes, split != data.Test)
	if err != nil {
		return nil, data.Errorf("read list %s %w", list, err)
	}
	if entries, err = dedupeEntries(entries); err != nil {
		return nil, data.Errorf("read list %s: %w", list, err)
	}
	if len(entries) == 0 {
		return nil, data.Errorf("read list %s: it is empty", list)
	}
	if len(entries) > data.MaxImages {
		return nil, data.Errorf("read list %s: %d images; the limit is %d", list, len(entries), data.MaxImages)
	}
	if folder := m.imageFolder(split); !isFile(m.path(entries[0].Name)) && !isDir(folder) {
		hint := "unpack its archive there with `mp data unpack`"
		if len(archive.List(m.dir)) > 0 {
			hint = "run `mp data unpack " + shell.QuotePath(m.dir) + "`"
		}
		return nil, data.Errorf("open %s images: no folder %s; %s", split, folder, hint)
	}
	return entries, nil
}

// dedupeEntries removes repeated images. An image with two different labels is an error.
func dedupeEntries(entries []data.Entry) ([]data.Entry, error) {
	sorted := true
	for i := 1; i < len(entries) && sorted; i++ {
		sorted = entries[i-1].Name < entries[i].Name
	}
	if sorted {
		return entries, nil
	}
	labels := make(map[string]int32, len(entries))
	kept := entries[:0]
	for _, e := range entries {
		old, isDuplicate := labels[e.Name]
		if isDuplicate && old != e.Label {
			return nil, data.Errorf("%s is listed twice, with labels %d and %d; delete the wrong line", e.Name, old, e.Label)
		}
		if !isDuplicate {
			labels[e.Name] = e.Label
			kept = append(kept, e)
		}
	}
	return kept, nil
}

// openList reads a list in any common text encoding. For an unknown encoding it returns the raw
// bytes, which affects only non-ASCII names.
func openList(path string) (io.Reader, error) {
	if info, err := os.Stat(path); err == nil && info.Size() > maxTable {
		return nil, data.Errorf("%s has %d bytes, and the limit is %d", path, info.Size(), maxTable)
	}
	b, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	text, err := textfile.Decode(b)
	if err != nil {
		return bytes.NewReader(b), nil
	}
	return strings.NewReader(text), nil
}

// path returns the file of an image.
func (m *miniPlaces) path(name string) string {
	first, _, _ := strings.Cut(name, "/")
	parent, ok := m.parents[data.Split(first)]
	if !ok {
		parent = filepath.Join(m.dir, "images")
	}
	return filepath.Join(parent, filepath.FromSlash(name))
}

// origin returns the path of a split's list, which may not exist.
func (m *miniPlaces) origin(split data.Split) string {
	return filepath.Join(m.dir, string(split)+".txt")
}

// imageFolder returns the folder with a split's images: images/train, or train next to the lists.
func (m *miniPlaces) imageFolder(split data.Split) string {
	return filepath.Join(m.parents[split], string(split))
}

// walk lists the images of a split that has no list.
func (m *miniPlaces) walk(split data.Split) ([]data.Entry, error) {
	folder := m.imageFolder(split)
	var entries []data.Entry
	err := filepath.WalkDir(folder, func(p string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || kindOf(d.Name()) != imageFile {
			return err
		}
		relPath, err := filepath.Rel(filepath.Dir(folder), p)
		entries = append(entries, data.Entry{Name: filepath.ToSlash(relPath), Label: -1})
		return err
	})
	if err != nil {
		return nil, data.Errorf("list %s images: %w", split, err)
	}
	if len(entries) == 0 {
		return nil, data.Errorf("list %s images: no image in %s", split, folder)
	}
	return entries, nil
}
