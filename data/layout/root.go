// Package layout reads a folder of images as a dataset: which images there are, in which split, and with which label. It also opens
// archives of such folders. It must never import pack or anything else that stores pixels. Start reading at Root, then describe.go.
package layout

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"mp/data"
	"mp/data/archive"
	"mp/data/container"
	"mp/internal/glob"
	"mp/internal/share"
	"mp/internal/shell"
)

// Root is a folder of images whose layout is understood: which images there are, of which split, and what they show. It is
// immutable.
type Root struct {
	dir     string
	classes []string
	layout  layout
	said    said

	description string
	containers  *container.Dataset // nil: the images are files
	validation  *Root              // provides the images whose names start with otherPrefix; may be nil
}

// Options say how a folder of images is understood. The zero value is the default.
type Options struct {
	Choices
	ValSplit string                  // share of each class held out for validation where the folder has no validation images: 0.2, 20% or none; empty: a tenth
	Progress func(done, total int64) // bytes of an archive that is being unpacked; may be nil
	ReadOnly bool                    // write nothing: an archive that was not unpacked yet is ErrPacked

	unpacked bool // the folder holds what was in archives
}

// heldOut is the share that ValSplit says.
func (o Options) heldOut() (float64, error) {
	if o.ValSplit == "" {
		return usualShare, nil
	}
	held, err := share.Parse(o.ValSplit)
	if err != nil || held == 1 {
		return 0, data.Errorf("invalid validation fraction %q: use 0.1, 10%% or none", o.ValSplit)
	}
	return held, nil
}

// Open reads a dataset: a folder, an archive of one, which is unpacked once, or containers. Errors about the dataset are ErrData, and
// also ErrLabels if it has images whose labels are ambiguous or invalid.
func Open(ctx context.Context, dir string, o Options) (*Root, error) {
	if _, err := o.heldOut(); err != nil {
		return nil, err
	}
	o.Choices = o.RelativeTo(dir)
	if r, err := openContainers(ctx, dir, o); r != nil || err != nil {
		return r, err
	}
	if kindOf(filepath.Base(dir)) == archiveFile && isFile(dir) {
		return openArchive(ctx, filepath.Clean(dir), o)
	}
	if err := mustBeFolder(dir); err != nil {
		return nil, err
	}
	if o.readsAsMiniPlaces(dir) {
		return openMiniPlaces(dir)
	}
	return openFolder(ctx, filepath.Clean(dir), o)
}

// OpenMiniPlaces finds a MiniPlaces root: dir itself, or the only folder directly in dir that is one. It reads categories.txt
// and no list of images. Errors are ErrData and say which command makes or completes a root.
func OpenMiniPlaces(dir string) (*Root, error) {
	if err := mustBeFolder(dir); err != nil {
		return nil, err
	}
	found, err := findRoot(dir)
	if err != nil {
		return nil, err
	}
	return openMiniPlaces(found)
}

func mustBeFolder(dir string) error {
	info, err := os.Stat(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return data.Errorf("open dataset: no folder %s; specify a folder of images, or create one with `mp data fetch %s` or `mp data synth %[2]s`", dir, shell.Path(dir))
	case err != nil:
		return data.Errorf("open dataset: %w", err)
	case !info.IsDir():
		return data.Errorf("open dataset: %s is a file; specify the folder that contains the images, or an archive of it (.zip, .tar, .tar.gz, .tar.xz, .tar.zst)", dir)
	}
	return nil
}

// findRoot returns dir or the one folder in it that holds a categories.txt.
func findRoot(dir string) (string, error) {
	if isFile(filepath.Join(dir, "categories.txt")) {
		return dir, nil
	}
	below, _ := glob.In(dir, "*/categories.txt") // an unreadable folder, such as lost+found, is not the root
	switch {
	case len(below) == 1:
		return filepath.Dir(below[0]), nil
	case len(below) > 1:
		return "", data.Errorf("open dataset %s: %d folders in it are MiniPlaces roots, such as %s; specify one of them", dir, len(below), filepath.Dir(below[0]))
	case len(archive.List(dir)) > 0:
		return "", data.Errorf("open dataset %s: no categories.txt, train.txt, val.txt, but an archive; run `mp data unpack %s`", dir, shell.Path(dir))
	}
	return "", data.Errorf("open dataset %s: no categories.txt, train.txt, val.txt in it; `mp data fetch %s` downloads MiniPlaces, `mp data synth %[2]s` generates synthetic images", dir, shell.Path(dir))
}

// Dir is the folder of the data set; of MiniPlaces that with categories.txt.
func (r *Root) Dir() string { return r.dir }

// Layout says in a few words how the folder names its images and what they show.
func (r *Root) Layout() string { return r.said.layout }

// Description returns the dataset.yaml that specifies how the dataset was read.
func (r *Root) Description() string { return r.description }

// Classes returns the name of each class, such as abbey. The caller must not change it.
func (r *Root) Classes() []string { return r.classes }

// Splits returns the parts that this root can list.
func (r *Root) Splits() []data.Split { return r.layout.splits() }

// Entries returns the images of a split, in the order of its list, or of classes and names. The caller must not change them. Errors
// are ErrData and name list and line.
func (r *Root) Entries(split data.Split) ([]data.Entry, error) { return r.layout.entries(split) }

// Path returns the file of an image that Entries names.
func (r *Root) Path(name string) string { return r.layout.path(name) }

func isFile(p string) bool {
	info, err := os.Stat(p)
	return err == nil && info.Mode().IsRegular()
}

func isDir(p string) bool {
	info, err := os.Stat(p)
	return err == nil && info.IsDir()
}
