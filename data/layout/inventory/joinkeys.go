package inventory

import (
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/textfile"
)

// joinKey is an attribute of the images by which the rows of a joined table may refer to them: a
// folder, the prefix of the name, a column, or the name or position in a container.
type joinKey struct {
	name       string
	entity     string         // what a column identifies, such as "patient"; may be empty
	components int            // of a path in the table that are compared; 0: all
	sample     []dataset.Span // with normalised values
	distinct   int            // values in the sample
	forEach    func(visit func(image int, key string) error) error

	IsClassFolder bool
	numbered      *reading.EmbeddedImages // the images, if the key is their position
}

// keyIndex finds the keys whose samples have a value.
type keyIndex map[string][]*joinKey

func (x keyIndex) add(k *joinKey) {
	for _, s := range k.sample {
		if keys := x[s.Value]; !slices.Contains(keys, k) && !tables.IsMissing(s.Value) {
			x[s.Value] = append(keys, k)
			k.distinct++
		}
	}
}

// normalizeKey ignores letter case, leading zeros, and the extension of an image, video or slide.
func normalizeKey(text string) string {
	text = textfile.Fold(strings.TrimRight(filetree.NormalizePath(text), "/"))
	extension := path.Ext(text)
	if naming.IsImageName(text) || slices.Contains([]string{".avi", ".mp4", ".mov", ".mkv", ".webm", ".svs", ".dcm", ".nii"}, extension) {
		text = strings.TrimSuffix(text, extension)
	}
	if dir, base := path.Split(text); len(base) > 1 && strings.Trim(base, "0123456789") == "" {
		return dir + strings.TrimLeft(base[:len(base)-1], "0") + base[len(base)-1:]
	}
	return text
}

// newKey returns the key whose values normalize derives from those that forEach visits. If sample is
// nil, it reads all values to take one.
func (m *Labeler) newKey(name string, sample []dataset.Span, forEach func(func(int, string) error) error, normalize func(int, string) string) *joinKey {
	k := &joinKey{name: name}
	k.forEach = func(visit func(int, string) error) error {
		return forEach(func(image int, value string) error { return visit(image, normalize(image, value)) })
	}

	if sample == nil {
		wanted := dataset.SampleIndices(len(m.Finder.Images), dataset.SampleImages)
		_ = forEach(func(image int, value string) error { // the check reports an unreadable column
			if _, ok := slices.BinarySearch(wanted, image); ok {
				sample = append(sample, dataset.Span{First: image, Count: 1, Value: value})
			}
			return nil
		})
	}

	for _, s := range sample {
		k.sample = append(k.sample, dataset.Span{First: s.First, Count: s.Count, Value: normalize(s.First, s.Value)})
	}
	return k
}

func normalizeValue(_ int, value string) string { return normalizeKey(value) }

// indexKeys returns the keys of the inventory. The labels are none of them, because a table of
// classes does not describe images. Class folders are, because they may turn out to be patients.
func (m *Labeler) indexKeys() keyIndex {
	index := keyIndex{}
	labels := m.Description.Primary().LabelColumn
	if m.Containers != nil {
		labels = m.Containers.Labels
		index.add(m.newContainerKey())
	}

	for _, f := range m.Fields {
		isOtherColumn := f.Kind == ColumnKind && f.Joined == nil && !reading.IsSidecarField(f.Name) && !slices.Contains(labels, f.Name)
		switch {
		case f.Kind == FolderKind:
			m.indexFolders(index, f)
		case isOtherColumn && m.Containers != nil: // their samples omit most identifiers
			k := m.newKey(f.Name, nil, f.ForEach, normalizeValue)
			k.entity = tables.NameEntity(f.Title)
			index.add(k)
		case isOtherColumn || f.Name == reading.PrefixField:
			sample, _ := f.Sample() // the check reports errors
			k := m.newKey(f.Name, append([]dataset.Span{}, sample...), f.ForEach, normalizeValue)
			k.entity = tables.NameEntity(f.Title)
			index.add(k)
			if f.Name == reading.PrefixField {
				k.components = 1
			}
		}
	}
	return index
}

// indexFolders adds a key for the names of a level's folders, and one for each longer end of their paths.
func (m *Labeler) indexFolders(index keyIndex, f *Field) {
	sample, _ := f.Sample() // never fails
	sample = slices.Clone(sample)
	for _, i := range dataset.SampleIndices(len(f.ClassFolders), dataset.SampleFolders) {
		sample = append(sample, dataset.Span{First: f.ClassFolders[i].First, Count: f.ClassFolders[i].Total})
	}

	level := reading.ParseFolderLevel(f.Name)
	for n := 1; n <= level && len(sample) > 1; n++ {
		k := m.newKey(f.Name, sample, f.ForEach, func(image int, _ string) string {
			folders := strings.SplitN(m.Finder.Images[image].Name, "/", level+1)[level-n : level]
			for i := range folders {
				folders[i] = naming.DisplayName(folders[i])
			}
			return normalizeKey(strings.Join(folders, "/"))
		})
		k.components = n
		k.IsClassFolder = f.ClassFolders != nil
		index.add(k)
	}
}

// newContainerKey returns the names of the images in WebDataset shards, or else the positions of the
// images that define the classes.
func (m *Labeler) newContainerKey() *joinKey {
	if !naming.IsImageName(m.Finder.Images[0].Name) {
		return m.newPositionKey(m.Description.Primary().Embedded, 0)
	}

	k := m.newKey("their names", nil, func(visit func(int, string) error) (err error) {
		for i := 0; i < len(m.Finder.Images) && err == nil; i++ {
			err = visit(i, path.Base(m.Finder.Images[i].Name))
		}
		return err
	}, normalizeValue)
	k.components = 1
	return k
}

// newPositionKey numbers images from first.
func (m *Labeler) newPositionKey(images *reading.EmbeddedImages, first int) *joinKey {
	k := m.newKey(fmt.Sprintf("their position, counted from %d", first), nil, func(visit func(int, string) error) (err error) {
		for i := 0; i < images.Total && err == nil; i++ {
			err = visit(images.First+i, strconv.Itoa(first+i))
		}
		return err
	}, func(_ int, value string) string { return value })
	k.numbered = images
	return k
}

// match returns the keys that have the longest end of a normalised path.
func (x keyIndex) match(text string) []*joinKey {
	for n := strings.Count(text, "/") + 1; n > 0; n-- {
		end := filetree.LastComponents(text, n)
		keys := x[end]
		if end != text {
			keys = slices.DeleteFunc(slices.Clone(keys), func(k *joinKey) bool { return k.components == 0 })
		}
		if len(keys) > 0 {
			return keys
		}
	}
	return nil
}
