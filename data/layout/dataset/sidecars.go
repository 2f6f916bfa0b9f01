package dataset

import (
	"encoding/json"
	"maps"
	"path"
	"slices"
	"strings"

	"mp/data"
	"mp/data/container"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
)

// A sidecar is a file with the name of an image, such as 3.json or 3.jpg.txt next to 3.jpg. The
// field sidecar.txt is the first line of such a file, and sidecar.json:KEY the value of a key.

const (
	maxSidecarBytes = 1 << 20
	sampleSidecars  = 200
)

// FindFolder returns the scanned folder with a path, or nil.
func (r *Reader) FindFolder(dir string) *filetree.Folder {
	f := r.Tree.Top
	for _, o := range r.Outside {
		if rest, ok := strings.CutPrefix(dir+"/", o.RelPath+"/"); ok {
			f = o.Folder
			dir = rest
		}
	}
	for name := range strings.SplitSeq(dir, "/") {
		if name != "" && name != "." {
			f = f.Subfolder(name)
		}
	}
	return f
}

// ReadSidecar returns the fields in an image's sidecar with an extension, and the sidecar's path.
// It returns nil if there is none.
func (r *Reader) ReadSidecar(image int, extension string) (values map[string]string, file string, err error) {
	name := r.Finder.Images[image].Name
	f := r.FindFolder(path.Dir(name))
	if f == nil || len(f.TextFiles) == 0 {
		return nil, "", nil
	}

	for _, base := range []string{naming.Stem(name) + extension, path.Base(name) + extension} {
		if _, ok := slices.BinarySearch(f.TextFiles, base); ok {
			file = r.Path(path.Join(path.Dir(name), base))
		}
	}
	if file == "" {
		return nil, "", nil
	}

	text, err := filetree.ReadText(file, maxSidecarBytes)
	isUnreadable := err != nil && text == "" // text in another encoding still shows the fields
	if isUnreadable || extension == ".txt" {
		line, _, _ := strings.Cut(strings.TrimSpace(text), "\n")
		return map[string]string{reading.SidecarPrefix + extension: strings.TrimSpace(line)}, file, err
	}

	var object map[string]any
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(&object); err != nil {
		return nil, "", data.Errorf("read %s: %w", file, err)
	}
	values = map[string]string{}
	container.ForEachScalar(object, func(key, value string, _ bool) { values[reading.SidecarPrefix+extension+":"+key] = value })
	return values, file, err
}

// SampleSidecarFields returns a sample of each field of the sidecars of the first n images.
func (r *Reader) SampleSidecarFields(n int) map[string][]Span {
	samples := map[string][]Span{}
	for _, image := range SampleIndices(n, sampleSidecars) {
		for _, extension := range []string{".json", ".txt"} {
			values, _, _ := r.ReadSidecar(image, extension) // an invalid file matters only to a field with a role
			for _, name := range slices.Sorted(maps.Keys(values)) {
				if len(samples) < tables.MaxColumns || samples[name] != nil {
					samples[name] = append(samples[name], Span{image, 1, values[name]})
				}
			}
		}
	}
	return samples
}
