package layout

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"mp/data"
	"mp/data/archive"
	"mp/data/container"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/inventory"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
)

// isEmbeddedSource reports whether the images at a path of the description must be opened as a
// dataset of their own, because they or the training images are in containers.
func (r *opener) isEmbeddedSource(ctx context.Context, name string) bool {
	file := r.Path(name)
	if r.Containers != nil || container.Exists(file) {
		return true
	}
	if naming.KindOfExtension(file) != naming.ArchiveFile || !filetree.IsFile(file) {
		return false
	}
	dir, err := dataset.UnpackOnce(ctx, file, r.Dir, r.Options) // LocateImages reports the error
	return err == nil && container.Exists(dir)
}

// isDatasetOfItsOwn reports whether the validation images at a path must be opened separately.
func (r *opener) isDatasetOfItsOwn(ctx context.Context, name string) bool {
	return r.isEmbeddedSource(ctx, name) || r.hasOwnDescription(ctx, name) || r.hasOnlyArchives(name) || r.hasIllustratedContainers(ctx, name)
}

// hasIllustratedContainers reports whether the image files in a folder only accompany a dataset in containers.
func (r *opener) hasIllustratedContainers(ctx context.Context, name string) bool {
	dir := r.Path(name)
	if !container.ExistsAmongImages(dir) {
		return false
	}
	root, _ := openContainers(ctx, dir, nil, validationOptions(r.Options)) // the image files are then read instead
	return root != nil
}

// hasOnlyArchives reports whether the images of a folder outside the dataset are all in archives.
func (r *opener) hasOnlyArchives(name string) bool {
	if filepath.IsLocal(name) {
		return false
	}
	entries, _ := os.ReadDir(r.Path(name)) // LocateImages reports errors
	isArchive := func(e os.DirEntry) bool { return naming.KindOf(e.Name()) == naming.ArchiveFile }
	mayHaveImages := func(e os.DirEntry) bool {
		isFolder := filetree.IsDir(filepath.Join(r.Path(name), e.Name())) && !strings.HasSuffix(e.Name(), archive.UnpackedSuffix)
		return !naming.IsSystemPath(e.Name()) && (isFolder || naming.IsImageName(e.Name()))
	}
	return slices.ContainsFunc(entries, isArchive) && !slices.ContainsFunc(entries, mayHaveImages)
}

// hasOwnDescription reports whether a folder or archive has a dataset.yaml other than the dataset's.
func (r *opener) hasOwnDescription(ctx context.Context, name string) bool {
	if r.Options.IsEmbedded { // two descriptions may refer to each other
		return false
	}

	dir := r.Path(name)
	if naming.KindOfExtension(dir) == naming.ArchiveFile && filetree.IsFile(dir) {
		var err error
		if dir, err = dataset.UnpackOnce(ctx, dir, r.Dir, r.Options); err != nil {
			return false // LocateImages reports it
		}
	}

	file := findOuterDescription(dir)
	if file == "" || r.Used[file] {
		return false
	}
	_, _, err := reading.ReadDescription(file) // embedValidation reports other errors
	return !errors.Is(err, reading.ErrYOLOFile)
}

// findOuterDescription returns the dataset.yaml in dir or in the folders that are its only content, or "".
func findOuterDescription(dir string) string {
	if file := filepath.Join(dir, naming.DescriptionFile); filetree.IsFile(file) {
		return file
	}
	entries, _ := os.ReadDir(dir) // LocateImages reports errors
	entries = slices.DeleteFunc(entries, func(e os.DirEntry) bool { return naming.IsSystemPath(e.Name()) })
	if len(entries) != 1 || !entries[0].IsDir() {
		return ""
	}
	return findOuterDescription(filepath.Join(dir, entries[0].Name()))
}

// needsEmbedding reports whether the validation images must be opened with embedValidation.
func (r *opener) needsEmbedding(ctx context.Context, val *reading.Source) bool {
	if val.Labels == reading.Embedded {
		return r.isDatasetOfItsOwn(ctx, val.Images[0]) || isBareImageNetValidation(r.Path(val.Images[0]))
	}
	return r.Summary.FromFile && r.isEmbeddedSource(ctx, val.Images[0])
}

// embedValidation opens the images of val as a dataset, and adds its validation split, or else all
// of it, to the inventory.
func (r *opener) embedValidation(ctx context.Context, val, train *reading.Source) (err error) {
	if len(val.Images) > 1 {
		return data.Errorf("open dataset %s: validation images in containers must be one file or folder", r.Dir)
	}

	o := validationOptions(r.Options)
	if r.Containers != nil && !r.Containers.Unnamed && o.ModelClasses == nil {
		o.ModelClasses = r.Containers.Classes // they identify a class file
	}
	o.LabelColumn = strings.Join(val.LabelColumn, ",")
	if o.LabelColumn == "" && r.Containers != nil {
		o.LabelColumn = strings.Join(train.LabelColumn, ",")
	}

	dir := reading.AbsoluteIfExists(r.Path(val.Images[0]))
	isUsualTitle := slices.Contains(tables.LabelTitles(), strings.TrimSuffix(o.LabelColumn, ".npy"))
	r.validation, err = Open(ctx, dir, o)
	if err != nil && o.LabelColumn != "" && (isUsualTitle || !container.Exists(dir)) {
		o.LabelColumn = "" // class folders have no columns, and another container may have another usual title
		r.validation, err = Open(ctx, dir, o)
	}

	if e, ok := errors.AsType[*reading.AmbiguityError](err); ok {
		isForOwnDataset := func(a reading.Alternative) bool { return a.Flags == nil || a.Flags[0].Name != "label-column" }
		if slices.ContainsFunc(e.Alternatives, isForOwnDataset) || reading.IsTable(train.Labels) {
			return e.WithoutFlags()
		}
	}
	if err != nil {
		return err
	}

	r.validationSource = &validationSource{Dir: dir, LabelColumn: o.LabelColumn}
	entries, err := r.validation.entriesForValidation()
	renamed := make([]data.Entry, len(entries))
	for i, e := range entries {
		renamed[i] = data.Entry{Name: inventory.ValDataPrefix + e.Name, Label: e.Label}
	}

	val.Labels = reading.Embedded
	val.Embedded = r.addEmbedded(renamed, r.validation.classes, "")
	return err
}

// validationOptions returns the options for the embedded validation images of a dataset with the options o.
func validationOptions(o reading.Options) reading.Options {
	o.Choices = reading.Choices{}
	o.ValSplit = reading.None
	o.Unpacked = false
	o.IsEmbedded = true
	o.Description = ""
	o.PrefersTest = true
	o.Legacy |= reading.LabelsFromZero // the main dataset defines the classes
	return o
}

// entriesForValidation returns the images that r contributes as --val-data.
func (r *Root) entriesForValidation() ([]data.Entry, error) {
	if r.HasValidation() {
		return r.Entries(data.Val)
	}
	return r.Entries(data.Train)
}
