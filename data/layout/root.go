package layout

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"mp/data"
	"mp/data/container"
	"mp/data/layout/dataset"
	"mp/data/layout/detect"
	"mp/data/layout/miniplaces"
	"mp/data/layout/reading"
	"mp/internal/rundir"
	"mp/internal/userinfo"
)

// Root is an opened dataset: its classes and the labelled images of each split. It is immutable.
type Root struct {
	dir     string
	classes []string
	layout  layout          // lists each split's images and resolves their paths
	summary dataset.Summary // how the dataset was interpreted, for the user

	description string             // the equivalent dataset.yaml
	containers  *container.Dataset // nil unless the images are inside larger files, such as Parquet
	validation  *Root              // provides the images whose names start with ValDataPrefix; may be nil

	missing map[string]bool // listed images that do not exist; they are entries, so that packing reports them
	groups  map[string]uint64

	facts *factCache // nil unless the dataset has an index
}

// Open opens a dataset: a folder, an archive, which is unpacked on first use, or files that hold
// many images (see package container). Errors about the dataset match ErrData, and also ErrLabels
// if it has images whose labels are ambiguous or invalid.
func Open(ctx context.Context, dir string, o reading.Options) (*Root, error) {
	if _, err := o.ValFraction(); err != nil {
		return nil, err
	}
	o.Choices = o.RelativeTo(dir)
	if parts := findImageNetParts(dir); parts != nil {
		return parts.open(ctx, o)
	}
	return openByRules(ctx, dir, o)
}

// openByRules implements Open for a dataset that has one layout.
func openByRules(ctx context.Context, dir string, o reading.Options) (*Root, error) {
	if r, err := openContainers(ctx, dir, nil, o); r != nil || err != nil {
		return r, err
	}
	if IsArchive(dir) {
		return openArchive(ctx, filepath.Clean(dir), "", o)
	}
	if err := checkIsFolder(dir); err != nil {
		return nil, err
	}
	if readsAsMiniPlaces(o, dir) {
		return openMiniPlaces(dir)
	}
	return openFolder(ctx, filepath.Clean(dir), o)
}

// OpenMiniPlaces opens the MiniPlaces dataset in dir, or in the only direct subfolder that has one.
// It reads only categories.txt. Errors match ErrData and name the command that creates or completes
// the dataset.
func OpenMiniPlaces(dir string) (*Root, error) {
	if err := checkIsFolder(dir); err != nil {
		return nil, err
	}
	found, err := miniplaces.FindRoot(dir)
	if err != nil {
		return nil, err
	}
	return openMiniPlaces(found)
}

// checkIsFolder returns an ErrData with advice unless dir is a folder.
func checkIsFolder(dir string) error {
	info, err := os.Stat(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist) && strings.Contains(dir, "://"):
		return data.Errorf("open dataset: %s is a URL; download the dataset and specify its folder or archive. "+
			"Only `mp worker --data` and `--data-store` read from S3, and only the packs that `mp data push` has uploaded", userinfo.Remove(dir))
	case errors.Is(err, fs.ErrNotExist):
		return data.Errorf("open dataset: no folder %s; specify a folder of images, or create one: %s", dir, detect.SuggestSource(dir))
	case err != nil:
		return data.Errorf("open dataset: %w", err)
	case !info.IsDir() && info.Name() == rundir.JobFile:
		return data.Errorf("open dataset: %s is a job file; --job takes one, so a pattern after it must match only one run", dir)
	case !info.IsDir():
		return data.Errorf("open dataset: %s is a file; specify the folder that contains the images, "+
			"or an archive of it (.zip, .tar, .tar.gz, .tar.xz, .tar.zst)", dir)
	}
	return nil
}

// Dir returns the dataset's folder. For MiniPlaces, it is the one with categories.txt.
func (r *Root) Dir() string { return r.dir }

// Layout returns a one-line description of where the images and labels come from.
func (r *Root) Layout() string { return r.summary.Layout }

// Description returns the dataset.yaml that specifies how the dataset was read.
func (r *Root) Description() string { return r.description }

// DescriptionLine is Description in one line, as jobs store it: the readers of checkpoints replace line breaks.
func (r *Root) DescriptionLine() string {
	if r.description == "" {
		return ""
	}
	d, _, _ := reading.ParseDescription(r.description) // it has been formatted
	return d.FormatLine()
}

// HasTables reports whether tables label or select images.
func (r *Root) HasTables() bool {
	d, _, _ := reading.ParseDescription(r.description) // it has been formatted
	return slices.ContainsFunc(d.Sources(), func(s *reading.Source) bool { return s.RowsFile() != "" || s.SplitColumn != "" })
}

// Fields returns the fields of the dataset's inventory, with their roles.
func (r *Root) Fields() []dataset.Field { return r.summary.Fields }

// DescribeAssumedNames reports that Options.ClassOfNumber has named the labels, or returns "".
func (r *Root) DescribeAssumedNames() string { return r.summary.AssumedNames }

// CountSkipped returns the number of image files and rows that are in no split.
func (r *Root) CountSkipped() int { return r.summary.SkippedImages }

// ClassOfNumber returns the names of the numeric labels, or nil if the dataset has no such names.
func (r *Root) ClassOfNumber() map[int]string { return r.summary.ClassOfNumber }

// Classes returns the name of each class, such as abbey. The caller must not change it.
func (r *Root) Classes() []string { return r.classes }

// Splits returns the splits that the dataset has.
func (r *Root) Splits() []data.Split { return r.layout.splits() }

// Entries returns the images of a split: in list order for MiniPlaces, otherwise sorted by folder
// and name. The caller must not modify them. Errors match ErrData and name the list and the line.
func (r *Root) Entries(split data.Split) ([]data.Entry, error) { return r.layout.entries(split) }

// Path returns the file of an image that Entries names.
func (r *Root) Path(name string) string { return r.layout.Path(name) }
