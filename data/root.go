// Package data owns images on disk: understanding folders of them, fetching, unpacking and checking them, the pack of decoded
// records that training reads, and every random decision about data (order of samples, augmentation parameters), which are pure
// functions of (seed, epoch, sample). It may import the standard library, x/sys, x/sync, x/text and ops/pixel; it must never
// import ops or anything that knows models or workers. Start reading at Root, then Pack, then Sampler.
package data

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"mp/internal/badinput"
	"mp/internal/glob"
	"mp/internal/share"
)

// Split names a part of MiniPlaces.
type Split string

// The three parts. Labels of the test images were never published.
const (
	Train Split = "train"
	Val   Split = "val"
	Test  Split = "test"
)

// Root is a folder of images whose layout is understood: which images there are, of which split, and what they show. It is
// immutable.
type Root struct {
	dir     string
	classes []string
	layout  layout
	said    said
}

// RootOptions say how a folder of images is understood. The zero value is the default.
type RootOptions struct {
	ValSplit string                  // share of each class held out for validation where the folder has no validation images: 0.2, 20% or none; empty: a tenth
	Progress func(done, total int64) // bytes of an archive that is being unpacked; may be nil
	ReadOnly bool                    // write nothing: an archive that was not unpacked yet is ErrPacked

	unpacked bool // the folder holds what was in archives
}

// ErrPacked is returned for an archive that would have to be unpacked first.
var ErrPacked = badinput.New("the archive is not unpacked yet; the first command that uses its images does that")

// heldOut is the share that ValSplit says.
func (o RootOptions) heldOut() (float64, error) {
	if o.ValSplit == "" {
		return usualShare, nil
	}
	held, err := share.Parse(o.ValSplit)
	if err != nil || held == 1 {
		return 0, badf("hold images out for validation: %q is no share: choose 0.1, 10%% or none", o.ValSplit)
	}
	return held, nil
}

// OpenRootWith understands a folder of images: MiniPlaces' own, one with a folder for each class, also in train and val, or one with a
// list; or an archive of such a folder, which is unpacked once. Errors are ErrData, and say what was found and which layouts would
// do, or those of the disk, or ctx's.
func OpenRootWith(ctx context.Context, dir string, o RootOptions) (*Root, error) {
	if _, err := o.heldOut(); err != nil {
		return nil, err
	}
	if kindOf(filepath.Base(dir)) == archiveFile && isFile(dir) {
		return openArchive(ctx, filepath.Clean(dir), o)
	}
	if err := mustBeFolder(dir); err != nil {
		return nil, err
	}
	if isMiniPlaces(dir) {
		return openMiniPlaces(dir)
	}
	return openFolder(ctx, filepath.Clean(dir), o)
}

// OpenRoot finds a MiniPlaces root: dir itself, or the only folder directly in dir that is one. It reads categories.txt
// and no list of images. Errors are ErrData and say which command makes or completes a root.
func OpenRoot(dir string) (*Root, error) {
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
		return badf("open data set: no folder %s; name a folder of images, or make one with `mp data fetch %[1]s` or `mp data synth %[1]s`", dir)
	case err != nil:
		return badf("open data set: %w", err)
	case !info.IsDir():
		return badf("open data set: %s is a file; name the folder that holds the images, or an archive of it (.zip, .tar, .tar.gz, .tar.xz, .tar.zst)", dir)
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
		return "", badf("open data set %s: %d folders in it are MiniPlaces roots, such as %s; name one of them", dir, len(below), filepath.Dir(below[0]))
	case len(Archives(dir)) > 0:
		return "", badf("open data set %s: no categories.txt, train.txt, val.txt, but an archive; run `mp data unpack %[1]s`", dir)
	}
	return "", badf("open data set %s: no categories.txt, train.txt, val.txt in it; `mp data fetch %[1]s` fetches MiniPlaces, `mp data synth %[1]s` generates synthetic images", dir)
}

// Archives lists the archives directly in dir, in the order of their names.
func Archives(dir string) []string {
	var found []string
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil
	}
	for _, e := range entries {
		name := e.Name()
		if !e.IsDir() && isArchiveName(name) {
			found = append(found, filepath.Join(dir, name))
		}
	}
	return found
}

// Dir is the folder of the data set; of MiniPlaces that with categories.txt.
func (r *Root) Dir() string { return r.dir }

// Layout says in a few words how the folder names its images and what they show.
func (r *Root) Layout() string { return r.said.layout }

// Classes returns the name of each class, such as abbey. The caller must not change it.
func (r *Root) Classes() []string { return r.classes }

// Splits returns the parts that this root can list.
func (r *Root) Splits() []Split { return r.layout.splits() }

// Entries returns the images of a split, in the order of its list, or of classes and names. The caller must not change them. Errors
// are ErrData and name list and line.
func (r *Root) Entries(split Split) ([]Entry, error) { return r.layout.entries(split) }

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
