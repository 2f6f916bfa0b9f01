package dataset

import (
	"cmp"
	"context"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"mp/data"
	"mp/data/archive"
	"mp/data/layout/filetree"
	"mp/data/layout/miniplaces"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/internal/fspath"
)

// Match returns the folders and files that a glob pattern matches. It falls back to a
// case-insensitive match, and looks inside unpacked archives.
func (r *Reader) Match(pattern string) []filetree.Node {
	if pattern = path.Clean(pattern); pattern == "." {
		return []filetree.Node{r.RootNode()}
	}
	return r.RootNode().Match(strings.Split(pattern, "/"))
}

// externalPath returns the absolute form of a path outside the dataset, or "" for a path inside it.
func (r *Reader) externalPath(name string) (string, error) {
	if filepath.IsLocal(name) {
		return "", nil
	}
	if filepath.IsAbs(name) {
		return filepath.Clean(name), nil
	}
	return filepath.Abs(filepath.Join(r.Dir, name))
}

// LocateImages returns the folders that an element of Source.Images names. It unpacks an archive,
// and scans and mounts a folder outside the dataset. The images of a mounted folder are appended to
// r.Finder.Images.
func (r *Reader) LocateImages(ctx context.Context, name string) ([]filetree.Node, error) {
	dir, err := r.externalPath(name)
	if err != nil {
		return nil, err
	}

	if dir == "" {
		found := slices.DeleteFunc(r.Match(name), func(p filetree.Node) bool { return p.Folder == nil || p.Total == 0 })
		if len(found) > 0 {
			return found, nil
		}
		if dir = r.Path(name); naming.KindOfExtension(dir) != naming.ArchiveFile || !filetree.IsFile(dir) {
			return nil, data.Errorf("open dataset %s: no images in %s", r.Dir, name)
		}
	}

	if naming.KindOfExtension(dir) == naming.ArchiveFile && filetree.IsFile(dir) {
		if dir, err = UnpackOnce(ctx, dir, r.Dir, r.Options); err != nil {
			return nil, err
		}
	}
	if !fspath.Exists(dir) {
		return nil, data.Errorf("open dataset %s: %s does not exist%s", r.Dir, name, r.adviseOnMoved(name))
	}
	if !filetree.IsDir(dir) {
		return nil, data.Errorf("open dataset %s: %s is not a folder or archive of image files", r.Dir, name)
	}

	for _, m := range r.Outside {
		if rest, ok := strings.CutPrefix(dir+"/", m.Dir+"/"); ok {
			if found := m.Match(strings.FieldsFunc(rest, func(c rune) bool { return c == '/' })); found != nil && found[0].Folder != nil {
				return found, nil
			}
		}
	}

	t, err := filetree.Scan(ctx, dir)
	if err != nil {
		return nil, err
	}
	if t.Top.Total == 0 {
		return nil, data.Errorf("open dataset %s: no images in %s", r.Dir, name)
	}

	t.Top.Name = filepath.Base(dir)
	p := filetree.Node{Folder: t.Top, RelPath: t.Top.Name}
	for r.Match(p.RelPath) != nil || r.DescriptionPath(p.RelPath) != p.RelPath {
		p.RelPath += "~"
	}

	r.FilterPaths(p)
	r.MarkLetterFolders(p.Folder)
	r.Outside = append(r.Outside, filetree.Mount{Node: p, Dir: dir})
	r.Finder.Images = filetree.AppendEntries(r.Finder.Images, p)

	for kind, l := range t.Skipped {
		if l.Files > 0 {
			r.Tree.Skipped[kind].Files += l.Files
			r.Tree.Skipped[kind].Example = cmp.Or(r.Tree.Skipped[kind].Example, path.Join(p.RelPath, l.Example))
		}
	}
	return []filetree.Node{p}, nil
}

func (r *Reader) adviseOnMoved(name string) string {
	if name != r.Options.ValData {
		return ""
	}
	return "; pass the current path of the validation images as --val-data"
}

// UnpackOnce returns the folder with the contents of an archive, which is unpacked on first use. datasetDir is the
// folder that is being opened as a dataset, or "".
func UnpackOnce(ctx context.Context, file, datasetDir string, o reading.Options) (string, error) {
	c := archive.Config{Links: true, Skip: naming.IsSystemPath, Check: (&miniplaces.ListCheck{AnyLayout: true}).Check, Progress: o.Progress}
	relative, err := filepath.Rel(fspath.Resolve(datasetDir), fspath.Resolve(filepath.Dir(file)))
	c.IsInDataset = datasetDir != "" && err == nil && filepath.IsLocal(relative)
	return archive.UnpackOnce(ctx, file, c, o.ReadOnly)
}

// IsExternalFile reports whether name is the absolute path of an existing file. It is always false
// for a dataset from an archive, which must not refer to outside files.
func (r *Reader) IsExternalFile(name string) bool {
	return !r.Options.Unpacked && filepath.IsAbs(name) && filetree.IsFile(name)
}

// UnscannedName returns the entry name for a listed image that the scan did not find. Packing
// reports it as missing, unless it is an external file.
func (r *Reader) UnscannedName(name string) string {
	if r.IsExternalFile(name) {
		return filepath.Clean(name)
	}
	if name = path.Clean(filetree.NormalizePath(name)); !filepath.IsLocal(name) {
		name = path.Base(name)
	}
	return strings.Clone(name)
}
