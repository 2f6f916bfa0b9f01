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

// treeNode is a folder, or a file if folder is nil, with its path relative to the dataset. The
// dataset's own path is "".
type treeNode struct {
	*folder
	relPath string
}

// child returns the node for f, a direct subfolder of p.
func (p treeNode) child(f *folder) treeNode { return treeNode{f, path.Join(p.relPath, f.name)} }

// imageFolders returns the direct subfolders of p that have images at any depth.
func (p treeNode) imageFolders() []treeNode {
	var subfolders []treeNode
	for _, f := range p.folders {
		if f.total > 0 {
			subfolders = append(subfolders, p.child(f))
		}
	}
	return subfolders
}

// containsImage reports whether image i of the dataset, in the order of appendEntries, is in or
// below the folder.
func (f *folder) containsImage(i int) bool { return f != nil && i >= f.first && i < f.first+f.total }

// skipWrappers descends through folders that only wrap a single folder of class folders, as in
// train/train/cat. It does not descend into a folder for which isClass is true.
func (p treeNode) skipWrappers(isClass func(name string) bool) treeNode {
	for {
		subfolders := p.imageFolders()
		isWrapper := len(p.images) == 0 && len(subfolders) == 1 && len(subfolders[0].imageFolders()) > 0
		if !isWrapper || isClass(normalizeName(subfolders[0].name)) {
			return p
		}
		p = subfolders[0]
	}
}

// skipAllWrappers is skipWrappers for a dataset whose classes are not known.
func (p treeNode) skipAllWrappers() treeNode {
	return p.skipWrappers(func(string) bool { return false })
}

// unwrap returns the folder in p that repeats its name and has all of its images, as in
// cat.zip.unpacked/cat, or else p.
func (p treeNode) unwrap() treeNode {
	if inner := p.subfolder(p.displayName()); inner != nil && inner.total == p.total {
		return p.child(inner)
	}
	return p
}

// match returns the folders and files that a glob pattern matches. It falls back to a
// case-insensitive match, and looks inside unpacked archives.
func (r *datasetReader) match(pattern string) []treeNode {
	if pattern = path.Clean(pattern); pattern == "." {
		return []treeNode{r.rootNode()}
	}
	return r.rootNode().match(strings.Split(pattern, "/"))
}

// match returns the nodes below p that the components of a glob pattern match.
func (p treeNode) match(components []string) (found []treeNode) {
	if len(components) == 0 {
		return []treeNode{p}
	}
	if p.folder == nil {
		return nil
	}
	wildcard := strings.IndexAny(components[0], `*?[\`)
	fileLists := [][]string{p.textFiles}
	if wildcard >= 0 || isImageName(components[0]) {
		fileLists = append(fileLists, p.images)
	}
	for _, same := range []func(name string) bool{
		func(name string) bool { return name == components[0] },
		func(name string) bool {
			if wildcard < 0 || !strings.HasPrefix(name, components[0][:wildcard]) {
				return false
			}
			ok, _ := path.Match(components[0], name)
			return ok && !strings.HasSuffix(name, archive.UnpackedSuffix)
		},
		func(name string) bool { return strings.EqualFold(name, components[0]) },
	} {
		for _, f := range p.folders {
			if same(f.name) {
				found = append(found, p.child(f).match(components[1:])...)
			}
		}
		for _, files := range fileLists {
			for i := 0; i < len(files) && len(components) == 1; i++ {
				if same(files[i]) {
					found = append(found, treeNode{relPath: path.Join(p.relPath, files[i])})
				}
			}
		}
		if found != nil {
			return found
		}
	}
	for _, f := range p.folders {
		if strings.HasSuffix(f.name, archive.UnpackedSuffix) {
			inner := p.child(f).match(components)
			if ok, _ := path.Match(components[0], f.displayName()); ok && inner == nil {
				inner = p.child(f).match(components[1:])
			}
			found = append(found, inner...)
		}
	}
	return found
}

// mount is a folder outside the dataset. Its images are named as if it were directly in the dataset, so that the hash of a pack does not
// depend on its location.
type mount struct {
	treeNode
	dir string
}

// mounts are the folders that a dataset's image names can refer to: its own folder dir, and those
// outside it.
type mounts struct {
	dir     string
	outside []mount
}

// path returns the file system path for a name in the dataset.
func (m *mounts) path(name string) string {
	if name = m.descriptionPath(name); filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(m.dir, name)
}

// descriptionPath returns name as dataset.yaml writes it: absolute in a mount, otherwise relative
// to the dataset.
func (m *mounts) descriptionPath(name string) string {
	for _, o := range m.outside {
		if rest, ok := strings.CutPrefix(name+"/", o.relPath+"/"); ok {
			return filepath.Join(o.dir, rest)
		}
	}
	return cmp.Or(name, ".")
}

// externalPath returns the absolute form of a path outside the dataset, or "" for a path inside it.
func (r *datasetReader) externalPath(name string) (string, error) {
	if filepath.IsLocal(name) {
		return "", nil
	}
	if filepath.IsAbs(name) {
		return filepath.Clean(name), nil
	}
	return filepath.Abs(filepath.Join(r.dir, name))
}

// locateImages returns the folders that an element of source.images names. It unpacks an archive,
// and scans and mounts a folder outside the dataset. The images of a mounted folder are appended to
// r.finder.images.
func (r *datasetReader) locateImages(ctx context.Context, name string) ([]treeNode, error) {
	dir, err := r.externalPath(name)
	if err != nil {
		return nil, err
	}
	if dir == "" {
		found := slices.DeleteFunc(r.match(name), func(p treeNode) bool { return p.folder == nil || p.total == 0 })
		if len(found) > 0 {
			return found, nil
		}
		if dir = r.path(name); kindOfExtension(dir) != archiveFile || !isFile(dir) {
			return nil, data.Errorf("open dataset %s: no images in %s", r.dir, name)
		}
	}
	if kindOfExtension(dir) == archiveFile && isFile(dir) {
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
	p := treeNode{t.top, t.top.name}
	for r.match(p.relPath) != nil || r.descriptionPath(p.relPath) != p.relPath {
		p.relPath += "~"
	}
	r.filterPaths(p)
	r.markLetterFolders(p.folder)
	r.outside = append(r.outside, mount{p, dir})
	r.finder.images = appendEntries(r.finder.images, p)
	for kind, l := range t.skipped {
		r.tree.skipped[kind].files += l.files
		r.tree.skipped[kind].example = cmp.Or(r.tree.skipped[kind].example, path.Join(p.relPath, l.example))
	}
	return []treeNode{p}, nil
}

// appendEntries appends the images in and below p, and records the index of each folder's first
// image. The names of a folder share one allocation, which is three times faster for a million
// images.
func appendEntries(entries []data.Entry, p treeNode) []data.Entry {
	p.first = len(entries)
	entries = slices.Grow(entries, p.total)
	prefix := ""
	if p.relPath != "" {
		prefix = p.relPath + "/"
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
	for _, f := range p.imageFolders() {
		entries = appendEntries(entries, f)
	}
	return entries
}
