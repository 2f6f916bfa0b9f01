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

// packed are the archives in f where they are all there is: no image beside them but those that were unpacked from them.
func (f *folder) packed() []string {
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

// title is what a folder is called, or the archive that it was unpacked from.
func (f *folder) title() string {
	if file, ok := strings.CutSuffix(f.name, archive.UnpackedSuffix); ok {
		name, _ := archive.CutSuffix(file)
		return name
	}
	return f.name
}

// openArchive opens the folder that an archive holds.
func openArchive(ctx context.Context, file string, o Options) (*Root, error) {
	dir, err := o.unpack(ctx, file)
	if err != nil {
		return nil, err
	}
	return openUnpacked(ctx, dir, fmt.Sprintf("%s is unpacked in %s", file, dir), o, dir)
}

// openArchives opens the folder that the only archive in dir holds, or what several hold together.
func openArchives(ctx context.Context, p place, archives []string, o Options) (*Root, error) {
	dir := p.name
	tabled := isTable(o.Labels) || slices.ContainsFunc(p.texts, func(name string) bool { return name == DescriptionFile || namesImages(name) && !isSheet(name) })
	if len(archives) == 1 && !tabled {
		return openArchive(ctx, filepath.Join(dir, archives[0]), o)
	}
	around := ""
	var all []string
	for _, name := range archives {
		unpacked, err := o.unpack(ctx, filepath.Join(dir, name))
		if err != nil {
			return nil, err
		}
		if around != "" && around != filepath.Dir(unpacked) {
			return nil, data.Errorf("open dataset %s: its %d archives are unpacked in different places, %s and %s; unpack them yourself", dir, len(archives), around, filepath.Dir(unpacked))
		}
		around, all = filepath.Dir(unpacked), append(all, unpacked)
	}
	return openUnpacked(ctx, around, fmt.Sprintf("%s unpacked in %s", count(len(archives), "archive"), around), o, all...)
}

// openUnpacked opens a folder of what was unpacked. Archives in it stay packed: they may hold themselves.
func openUnpacked(ctx context.Context, dir, note string, o Options, unpacked ...string) (*Root, error) {
	o.unpacked = true
	r, err := Open(ctx, dir, o)
	if err != nil {
		return nil, err
	}
	r.said.note("%s", note)
	for _, from := range unpacked {
		if names := archive.Skipped(from); names != "" {
			r.said.leave("symbolic links and hidden or system items of %s: %s", strings.TrimSuffix(filepath.Base(from), archive.UnpackedSuffix), names)
		}
	}
	return r, nil
}

// unpack returns the folder with the contents of an archive, which is unpacked on first use.
func (o Options) unpack(ctx context.Context, file string) (string, error) {
	c := archive.Config{Links: true, Skip: isSystemPath, Check: new(listCheck).check, Progress: o.Progress}
	return archive.UnpackOnce(ctx, file, c, o.ReadOnly)
}
