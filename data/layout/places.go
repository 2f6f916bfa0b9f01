package layout

import (
	"cmp"
	"context"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"mp/data"
	"mp/data/archive"
)

// place is a folder, or a file if folder is nil, with its path in the dataset: "" for the dataset itself.
type place struct {
	*folder
	at string
}

// in is a folder directly in p.
func (p place) in(f *folder) place { return place{f, path.Join(p.at, f.name)} }

// full returns the folders in p that contain images.
func (p place) full() []place {
	var full []place
	for _, f := range p.folders {
		if f.total > 0 {
			full = append(full, p.in(f))
		}
	}
	return full
}

// has reports whether image i of the finder is in or below the folder.
func (f *folder) has(i int) bool { return f != nil && i >= f.first && i < f.first+f.total }

// unwrapped skips folders that only enclose another one with class folders, as in train/train/cat. isClass stops it.
func (p place) unwrapped(isClass func(name string) bool) place {
	for {
		full := p.full()
		if len(p.images) > 0 || len(full) != 1 || len(full[0].full()) == 0 || isClass(plainName(full[0].name)) {
			return p
		}
		p = full[0]
	}
}

// match returns the folders and files that a path with wildcards names. Letter case matters only if it makes a difference, and unpacked
// archives are transparent.
func (r *reading) match(pattern string) []place {
	if pattern = path.Clean(pattern); pattern == "." {
		return []place{r.top()}
	}
	return r.top().match(strings.Split(pattern, "/"))
}

func (p place) match(parts []string) (found []place) {
	if len(parts) == 0 {
		return []place{p}
	}
	if p.folder == nil {
		return nil
	}
	for _, same := range []func(name string) bool{
		func(name string) bool { return name == parts[0] },
		func(name string) bool {
			ok, _ := path.Match(parts[0], name)
			return ok && !strings.HasSuffix(name, archive.UnpackedSuffix)
		},
		func(name string) bool { return strings.EqualFold(name, parts[0]) },
	} {
		for _, f := range p.folders {
			if same(f.name) {
				found = append(found, p.in(f).match(parts[1:])...)
			}
		}
		for _, files := range [][]string{p.texts, p.images} {
			for i := 0; i < len(files) && len(parts) == 1; i++ {
				if same(files[i]) {
					found = append(found, place{at: path.Join(p.at, files[i])})
				}
			}
		}
		if found != nil {
			return found
		}
	}
	for _, f := range p.folders {
		if strings.HasSuffix(f.name, archive.UnpackedSuffix) {
			inner := p.in(f).match(parts)
			if ok, _ := path.Match(parts[0], f.title()); ok && inner == nil {
				inner = p.in(f).match(parts[1:])
			}
			found = append(found, inner...)
		}
	}
	return found
}

// mount is a folder outside the dataset. Its images are named as if it were directly in the dataset, so that the hash of a pack does not
// depend on its location.
type mount struct {
	place
	dir string
}

// mounts are the folders that a dataset's names can refer to.
type mounts struct {
	dir     string
	outside []mount
}

// path returns the file or folder of a name.
func (m *mounts) path(name string) string {
	if name = m.spell(name); filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(m.dir, name)
}

// spell returns a name as a description writes it.
func (m *mounts) spell(name string) string {
	for _, o := range m.outside {
		if rest, ok := strings.CutPrefix(name+"/", o.at+"/"); ok {
			return filepath.Join(o.dir, rest)
		}
	}
	return cmp.Or(name, ".")
}

// external returns the absolute form of a path that leaves the dataset, or "" for one that does not.
func (r *reading) external(name string) (string, error) {
	if filepath.IsLocal(name) {
		return "", nil
	}
	if filepath.IsAbs(name) {
		return filepath.Clean(name), nil
	}
	return filepath.Abs(filepath.Join(r.dir, name))
}

// locate returns the folders that a value of images names, and scans those outside the dataset.
func (r *reading) locate(ctx context.Context, name string) ([]place, error) {
	dir, err := r.external(name)
	if err != nil {
		return nil, err
	}
	if dir == "" {
		found := slices.DeleteFunc(r.match(name), func(p place) bool { return p.folder == nil || p.total == 0 })
		if len(found) > 0 {
			return found, nil
		}
		if dir = r.path(name); kindOfEnding(dir) != archiveFile || !isFile(dir) {
			return nil, data.Errorf("open dataset %s: no images in %s", r.dir, name)
		}
	}
	if kindOfEnding(dir) == archiveFile && isFile(dir) {
		if dir, err = r.options.unpack(ctx, dir); err != nil {
			return nil, err
		}
	}
	if !isDir(dir) {
		return nil, data.Errorf("open dataset %s: %s is not a folder or archive of image files", r.dir, name)
	}
	for _, m := range r.outside {
		if rest, ok := strings.CutPrefix(dir+"/", m.dir+"/"); ok {
			if found := m.match(strings.FieldsFunc(rest, func(c rune) bool { return c == '/' })); found != nil && found[0].folder != nil {
				return found, nil
			}
		}
	}
	t, err := scanTree(ctx, dir)
	if err != nil {
		return nil, err
	}
	if t.top.total == 0 {
		return nil, data.Errorf("open dataset %s: no images in %s", r.dir, name)
	}
	t.top.name = filepath.Base(dir)
	p := place{t.top, t.top.name}
	for r.match(p.at) != nil || r.spell(p.at) != p.at {
		p.at += "~"
	}
	r.outside = append(r.outside, mount{p, dir})
	r.finder.images = appendEntries(r.finder.images, p)
	for kind, l := range t.left {
		r.tree.left[kind].files += l.files
		r.tree.left[kind].example = cmp.Or(r.tree.left[kind].example, path.Join(p.at, l.example))
	}
	return []place{p}, nil
}

// appendEntries appends the images in and below p, and records where each folder's images start. The names share memory, which is three times
// faster than a million allocations.
func appendEntries(entries []data.Entry, p place) []data.Entry {
	p.first = len(entries)
	entries = slices.Grow(entries, p.total)
	prefix := ""
	if p.at != "" {
		prefix = p.at + "/"
	}
	size := len(prefix) * len(p.images)
	for _, name := range p.images {
		size += len(name)
	}
	var names strings.Builder
	names.Grow(size)
	for _, name := range p.images {
		start := names.Len()
		names.WriteString(prefix)
		names.WriteString(name)
		entries = append(entries, data.Entry{Name: names.String()[start:], Label: -1})
	}
	for _, f := range p.full() {
		entries = appendEntries(entries, f)
	}
	return entries
}
