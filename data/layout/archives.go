package layout

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"mp/data/archive"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/quantity"
)

// archivesToUnpack returns the archives in f, unless f has images other than those unpacked from
// archives.
func archivesToUnpack(f *filetree.Folder) []string {
	if len(f.Images) > 0 || len(f.Archives) == 0 {
		return nil
	}
	for _, g := range f.Folders {
		if g.Total > 0 && !strings.HasSuffix(g.Name, archive.UnpackedSuffix) {
			return nil
		}
	}
	return f.Archives
}

// openArchive unpacks an archive if necessary and opens it as a dataset. folder is the one that the user named instead, or "".
func openArchive(ctx context.Context, file, folder string, o reading.Options) (*Root, error) {
	if err := checkIsNotDevkit(file); err != nil {
		return nil, err
	}
	dir, err := dataset.UnpackOnce(ctx, file, folder, o)
	if err != nil {
		return nil, err
	}
	return openUnpacked(ctx, dir, fmt.Sprintf("%s is unpacked in %s", file, dir), o, dir)
}

// openArchives unpacks the archives in p and opens them as one dataset, together with any label
// file next to them.
func (r *opener) openArchives(ctx context.Context, archives []string) (*Root, error) {
	p := r.RootNode()
	o := r.Options
	dir := p.Name
	hasTable := slices.ContainsFunc(p.TextFiles, func(name string) bool {
		isTable := tables.HasStandardName(name) && !naming.IsSpreadsheet(name) || filepath.Ext(name) == ".csv" && !tables.IsDocument(name)
		return name == naming.DescriptionFile || isTable || tables.SplitOfTable(name) != "" || filepath.Ext(name) == ".json" && r.listsImages(name)
	})
	// A table in the only archive must not add a level of folders, to which other flags may refer.
	labelsAreInside := reading.IsTable(o.Labels) && filepath.IsLocal(o.Labels) && !filetree.IsFile(filepath.Join(dir, o.Labels)) &&
		!strings.Contains(o.Labels, archive.UnpackedSuffix)

	if len(archives) == 1 && !hasTable && (labelsAreInside || !reading.IsTable(o.Labels)) {
		return openArchive(ctx, filepath.Join(dir, archives[0]), dir, o)
	}

	var unpackedDirs []string
	for _, name := range archives {
		unpacked, err := dataset.UnpackOnce(ctx, filepath.Join(dir, name), dir, o)
		if err != nil {
			return nil, err
		}
		unpackedDirs = append(unpackedDirs, unpacked)
	}

	parent, err := archive.JoinUnpacked(dir, unpackedDirs)
	if err != nil {
		return nil, err
	}
	return openUnpacked(ctx, parent, fmt.Sprintf("%s unpacked in %s", quantity.Count(len(archives), "archive"), parent), o, unpackedDirs...)
}

// listsImages reports whether a JSON file is an export, or has the name of an image among its strings.
func (r *opener) listsImages(name string) bool {
	t, err := r.ReadTable(name)
	return r.IsExport(name) || err == nil && slices.ContainsFunc(strings.SplitN(t.Text, `"`, 4*tables.MaxColumns), naming.IsImageName)
}

// openUnpacked opens a folder of unpacked archives. Nested archives are not unpacked, because an
// archive can contain itself. It adds note, and the archive members that were skipped, to the
// dataset's summary.
func openUnpacked(ctx context.Context, dir, note string, o reading.Options, unpacked ...string) (*Root, error) {
	o.Unpacked = true
	r, err := Open(ctx, dir, o)
	if err != nil {
		return nil, err
	}

	r.summary.AddNote("%s", note)
	for _, from := range unpacked {
		for _, note := range archive.Notes(from) {
			r.summary.AddNote("%s", note)
		}
		if names := archive.Skipped(from); names != "" {
			archiveName := strings.TrimSuffix(filepath.Base(from), archive.UnpackedSuffix)
			r.summary.AddSkipped("symbolic links and hidden or system items of %s: %s", archiveName, names)
		}
	}
	return r, nil
}

// IsArchive reports whether path is a file with the name of an archive.
func IsArchive(path string) bool {
	return naming.KindOf(filepath.Base(path)) == naming.ArchiveFile && filetree.IsFile(path)
}

// UnpackArchive returns the folder with the contents of an archive. It is the folder that Open uses.
func UnpackArchive(ctx context.Context, file string) (string, error) {
	return dataset.UnpackOnce(ctx, file, "", reading.Options{})
}
