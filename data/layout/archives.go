package layout

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"mp/data"
	"mp/data/archive"
)

// archivesToUnpack returns the archives in f, unless f has images other than those unpacked from
// archives.
func (f *folder) archivesToUnpack() []string {
	if len(f.images) > 0 || len(f.archives) == 0 {
		return nil
	}
	for _, g := range f.folders {
		if g.total > 0 && !strings.HasSuffix(g.name, archive.UnpackedSuffix) {
			return nil
		}
	}
	return f.archives
}

func (f *folder) displayName() string { return displayName(f.name) }

// openArchive unpacks an archive if necessary and opens it as a dataset.
func openArchive(ctx context.Context, file string, o Options) (*Root, error) {
	dir, err := o.unpack(ctx, file)
	if err != nil {
		return nil, err
	}
	return openUnpacked(ctx, dir, fmt.Sprintf("%s is unpacked in %s", file, dir), o, dir)
}

// openArchives unpacks the archives in p and opens them as one dataset, together with any label
// file next to them.
func openArchives(ctx context.Context, p treeNode, archives []string, o Options) (*Root, error) {
	dir := p.name
	hasTable := slices.ContainsFunc(p.textFiles, func(name string) bool {
		return name == DescriptionFile || isImageListName(name) && !isSpreadsheet(name)
	})
	// A table in the only archive must not add a level of folders, to which other flags may refer.
	labelsAreInside := isTable(o.Labels) && filepath.IsLocal(o.Labels) && !isFile(filepath.Join(dir, o.Labels)) &&
		!strings.Contains(o.Labels, archive.UnpackedSuffix) && o.Mode != Legacy
	if len(archives) == 1 && !hasTable && (labelsAreInside || !isTable(o.Labels)) {
		root, err := openArchive(ctx, filepath.Join(dir, archives[0]), o)
		if err == nil && labelsAreInside {
			root.differsFromLegacy = true
		}
		return root, err
	}
	parent := ""
	var unpackedDirs []string
	for _, name := range archives {
		unpacked, err := o.unpack(ctx, filepath.Join(dir, name))
		if err != nil {
			return nil, err
		}
		if parent != "" && parent != filepath.Dir(unpacked) {
			return nil, data.Errorf("open dataset %s: its %d archives are unpacked in different places, %s and %s; unpack them yourself",
				dir, len(archives), parent, filepath.Dir(unpacked))
		}
		parent, unpackedDirs = filepath.Dir(unpacked), append(unpackedDirs, unpacked)
	}
	return openUnpacked(ctx, parent, fmt.Sprintf("%s unpacked in %s", pluralize(len(archives), "archive"), parent), o, unpackedDirs...)
}

// openUnpacked opens a folder of unpacked archives. Nested archives are not unpacked, because an
// archive can contain itself. It adds note, and the archive members that were skipped, to the
// dataset's summary.
func openUnpacked(ctx context.Context, dir, note string, o Options, unpacked ...string) (*Root, error) {
	o.unpacked = true
	r, err := Open(ctx, dir, o)
	if err != nil {
		return nil, err
	}
	r.summary.addNote("%s", note)
	for _, from := range unpacked {
		for _, note := range archive.Notes(from) {
			r.summary.addNote("%s", note)
		}
		if names := archive.Skipped(from); names != "" {
			archiveName := strings.TrimSuffix(filepath.Base(from), archive.UnpackedSuffix)
			r.summary.addSkipped("symbolic links and hidden or system items of %s: %s", archiveName, names)
		}
	}
	return r, nil
}

// unpack returns the folder with the contents of an archive, which is unpacked on first use.
func (o Options) unpack(ctx context.Context, file string) (string, error) {
	c := archive.Config{Links: true, Skip: isSystemPath, Check: (&listCheck{anyLayout: true}).check, Progress: o.Progress}
	return archive.UnpackOnce(ctx, file, c, o.ReadOnly)
}

// IsArchive reports whether path is a file with the name of an archive.
func IsArchive(path string) bool { return kindOf(filepath.Base(path)) == archiveFile && isFile(path) }

// UnpackArchive returns the folder with the contents of an archive. It is the folder that Open uses.
func UnpackArchive(ctx context.Context, file string) (string, error) {
	return Options{}.unpack(ctx, file)
}
