package layout

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync"

	"mp/data"
	"mp/data/archive"
	"mp/data/layout/dataset"
	"mp/data/layout/detect"
	"mp/data/layout/filetree"
	"mp/data/layout/miniplaces"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/shell"
	"mp/internal/textfile"
)

// longList is the number of lines above which a list is parsed only once.
const longList = 10_000

// miniPlaces is the layout of the public MiniPlaces archive: categories.txt, train.txt and val.txt,
// with the images in images/ or next to the lists.
type miniPlaces struct {
	dir     string
	classes int
	parents map[data.Split]string // parent of each split's image folder
	parsed  sync.Map              // the entries of each long list that was read
}

// readsAsMiniPlaces reports whether the MiniPlaces reader applies: dir has its lists, and neither
// flags nor dataset.yaml specify another layout.
func readsAsMiniPlaces(o reading.Options, dir string) bool {
	if !miniplaces.IsRoot(dir) || o.Choices != (reading.Choices{}) {
		return false
	}

	d, common, err := o.ReadDescription(filepath.Join(dir, naming.DescriptionFile)) // if it is invalid, the general reader reports it
	categories, _ := filetree.ReadText(filepath.Join(dir, "categories.txt"), tables.MaxTable)
	first, _, _ := strings.Cut(strings.TrimSpace(categories), "\n")
	_, number := miniplaces.CutNumber(strings.TrimSpace(first))

	hasNoDescription := d.String() == "" && reflect.ValueOf(common).IsZero()
	descriptionMatches := err == nil && (hasNoDescription || d.String() == detect.MiniPlacesDescription)
	categoriesMatch := first == "" || first[0] == '/' || naming.ParseIndices([]string{number}) != nil
	return descriptionMatches && categoriesMatch
}

// openMiniPlaces opens the MiniPlaces dataset in dir. It reads only categories.txt; the lists are
// read on demand.
func openMiniPlaces(dir string) (*Root, error) {
	list, err := openList(filepath.Join(dir, "categories.txt"))
	if err != nil {
		return nil, data.Errorf("open dataset: %w", err)
	}
	categories, err := miniplaces.ParseCategories(list)
	if err != nil {
		return nil, data.Errorf("read %s: %w", filepath.Join(dir, "categories.txt"), err)
	}

	m := &miniPlaces{dir: dir, classes: len(categories), parents: make(map[data.Split]string)}
	r := &Root{dir: dir, layout: m, description: detect.MiniPlacesDescription}
	r.summary.Layout = "MiniPlaces: categories.txt, and a list for each split"
	r.summary.Fields = []dataset.Field{
		{Name: "list", Role: string(reading.SplitRole), Rule: "MiniPlaces", Values: "train.txt, val.txt"},
		{Name: "2", Role: string(reading.LabelRole), Rule: "MiniPlaces", Values: "indices into categories.txt"},
	}

	for _, c := range categories {
		r.classes = append(r.classes, naming.ClassName(c))
	}

	for _, split := range []data.Split{data.Train, data.Val, data.Test} {
		m.parents[split] = filepath.Join(dir, "images")
		if !filetree.IsDir(filepath.Join(m.parents[split], string(split))) && filetree.IsDir(filepath.Join(dir, string(split))) {
			m.parents[split] = dir
		}
	}

	if len(m.splits()) == 0 {
		return nil, data.Errorf("open dataset %s: found categories.txt but neither train.txt nor val.txt; `%s` downloads them",
			dir, shell.Command("mp data fetch {}", dir))
	}
	return r, nil
}

func (m *miniPlaces) splits() []data.Split {
	var splits []data.Split
	for _, s := range []data.Split{data.Train, data.Val} {
		if filetree.IsFile(m.origin(s)) {
			splits = append(splits, s)
		}
	}
	if filetree.IsFile(m.origin(data.Test)) || filetree.IsDir(m.imageFolder(data.Test)) {
		splits = append(splits, data.Test)
	}
	return splits
}

// entries reads the list of a split. Without test.txt, the test split consists of all images in its
// folder, sorted by name and unlabelled.
func (m *miniPlaces) entries(split data.Split) ([]data.Entry, error) {
	if entries, ok := m.parsed.Load(split); ok {
		return entries.([]data.Entry), nil
	}
	entries, err := m.readEntries(split)
	if len(entries) > longList {
		m.parsed.Store(split, entries)
	}
	return entries, err
}

func (m *miniPlaces) readEntries(split data.Split) ([]data.Entry, error) {
	list := m.origin(split)
	text, err := openList(list)
	if errors.Is(err, fs.ErrNotExist) && split == data.Test {
		return m.walk(split)
	}
	if err != nil {
		return nil, data.Errorf("open list of %s images: %w; `%s` downloads the lists", split, err, shell.Command("mp data fetch {}", m.dir))
	}

	entries, err := miniplaces.ParseList(text, m.classes, split != data.Test)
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

	if folder := m.imageFolder(split); !filetree.IsFile(m.Path(entries[0].Name)) && !filetree.IsDir(folder) {
		hint := "unpack its archive there with `mp data unpack`"
		if len(archive.List(m.dir)) > 0 {
			hint = "run `" + shell.Command("mp data unpack {}", m.dir) + "`"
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
	if info, err := os.Stat(path); err == nil && info.Size() > tables.MaxTable {
		return nil, data.Errorf("%s has %d bytes, and the limit is %d", path, info.Size(), tables.MaxTable)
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

// Path returns the file of an image.
func (m *miniPlaces) Path(name string) string {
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
		if err != nil || d.IsDir() || naming.KindOf(d.Name()) != naming.ImageFile {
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
