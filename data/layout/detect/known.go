package detect

import (
	"maps"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
)

// knownDataset is a public dataset that has no standard layout.
type knownDataset struct {
	name           string
	marker         string   // a regular expression for the start of its training table, if the paths do not identify it
	description    string   // YAML
	pattern        string   // instead of a description: a label pattern for images that have no other labels
	ignores        string   // a pattern of a table that identifies the dataset, but has no role
	numbersFolders bool     // the validation table has the positions of the training folders, which are WordNet IDs
	folders        []string // the only ones of a dataset that has no table
	isInParts      bool     // the training or the validation images may be missing
	extras         string   // a regular expression for the names of its other tables and folders of images
	omitsImages    bool     // its lists lack some of its images
}

// knownDatasets returns the known datasets in the order in which they are tried. The list in
// RULES.md is generated, and includes the datasets that need no row.
func knownDatasets() []knownDataset {
	return []knownDataset{
		{name: "Dogs vs. Cats", pattern: `^(cat|dog)\.\d+\.`},
		{name: "Oxford-IIIT Pet", omitsImages: true, extras: `trimaps|list\.txt`, marker: `^\S+_\d+ \d+ \d+ \d+\s`, description: `
labels: '^(.+)_\d+\.'
train: {images: images, list: annotations/trainval.txt, image-column: 1}
test: {images: images, list: annotations/test.txt, image-column: 1}`},
		{name: "HAM10000", extras: `(ham10000|hmnist|isic2018)_.*`, description: `
train: {images: ['HAM10000_images*', images], labels: 'HAM10000_metadata*', image-column: image_id, label-column: dx, group-column: lesion_id}`},
		{name: "CUB-200-2011 or NABirds", extras: `segmentations|parts|attributes|(image_class_labels|bounding_boxes|sizes|photographers)\.txt`, description: `
train: {images: images, labels: folders, list: train_test_split.txt, ids: images.txt, image-column: 1, split-column: 2, split-values: {1: train, 0: test}}`},
		{name: "ImageNet from Kaggle", extras: `loc_.*|imagesets|val|test`, isInParts: true, description: `
train: {images: ILSVRC/Data/CLS-LOC/train, labels: folders}
val: {images: ILSVRC/Data/CLS-LOC/val, labels: LOC_val_solution.csv, image-column: ImageId, label-column: PredictionString, label-pattern: '^(\S+)'}
test: {images: ILSVRC/Data/CLS-LOC/test, labels: none}`},
		{name: "GTSRB from Kaggle", extras: `(meta|train|test|gt-final_test)(\.csv)?`, marker: `^.*ClassId,Path\n`, description: `
image-column: Path
label-column: ClassId
train: {images: Train, labels: Train.csv}
test: {images: Test, labels: Test.csv}`},
		{name: "GTSRB", extras: `gt-.*|final_test|online-test.*`, description: `
train: {images: [GTSRB/Final_Training/Images, GTSRB/Training], labels: folders}
test: {images: GTSRB/Final_Test/Images, labels: GT-final_test.csv, image-column: Filename, label-column: ClassId}`},
		{name: "Tiny ImageNet", extras: `.*_boxes\.txt|val`, description: `
train: {images: train, labels: folders}
val: {images: val, labels: val/val_annotations.txt, image-column: 1, label-column: 2}
test: {images: test, labels: none}`},
		{name: "Places365", extras: `(places365_|val).*`, description: `
train: {images: 'data*', labels: places365_train_standard.txt}
val: {images: 'val*', labels: places365_val.txt}
test: {images: 'test*', labels: none}
classes: categories_places365.txt`},
		{name: "DTD, partition 1", extras: `(train|val|test)\d+\.txt|labels_joint_anno\.txt`, marker: `^[a-z]+/[a-z]+_\d+\.jpg\s`, description: `
images: images
labels: folders
train: {list: labels/train1.txt}
val: {list: labels/val1.txt}
test: {list: labels/test1.txt}`},
		{name: "FGVC-Aircraft, variants", extras: `images_.*`, description: `
images: images
delimiter: first-space
image-column: 1
train: {labels: images_variant_train.txt}
val: {labels: images_variant_val.txt}
test: {labels: images_variant_test.txt}`},
		{name: "MIT Indoor 67", omitsImages: true, description: `
images: [Images, indoorCVPR_09/Images]
labels: folders
train: {list: TrainImages.txt}
test: {list: TestImages.txt}`},
		{name: "CelebA", extras: `(list_|identity_|img_).*`, description: `
train: {images: img_align_celeba, labels: 'list_attr_celeba.*', list: 'list_eval_partition.*', split-column: 2, split-values: {0: train, 1: val, 2: test}}`},
		{name: "CelebA, official folders", extras: `(list_|identity_|img_).*`, description: `
train:
  images: [Img/img_align_celeba, Img/img_align_celeba_png]
  labels: 'Anno/list_attr_celeba.*'
  list: 'Eval/list_eval_partition.*'
  split-column: 2
  split-values: {0: train, 1: val, 2: test}`},
		{name: "Food-101", extras: `(train|test)\.json`, marker: `^\w+/\d+\s`, description: `
images: images
labels: folders
image-column: 1
train: {list: meta/train.txt}
test: {list: meta/test.txt}`},
		{name: "Intel scenes", extras: `seg_pred`, folders: []string{"seg_train", "seg_test", "seg_pred"}, description: `
train: {images: [seg_train/seg_train, seg_train], labels: folders}
test: {images: [seg_test/seg_test, seg_test], labels: folders}`},
		{name: "ISIC 2019", extras: `isic_2019_.*`, description: `
train: {images: ISIC_2019_Training_Input, labels: ISIC_2019_Training_GroundTruth.csv, image-column: image}`},
		{name: "ImageNet with val.txt", extras: `(train|test)\.txt|loc_.*|.*devkit.*`, numbersFolders: true, description: `
train: {images: train, labels: folders}
val: {images: val, labels: val.txt}
test: {images: test, labels: none}`},
		{name: "Imagenette or Imagewoof", ignores: "noisy_image*.csv", description: `
labels: folders
train: train
val: val
test: test`},
	}
}

// MiniPlacesDescription is the description of the MiniPlaces layout, which has its own reader that
// does not scan the images.
const MiniPlacesDescription = "train:\n  images: .\n  labels: train.txt\nval:\n  images: .\n  labels: val.txt\nclasses: categories.txt\n"

// knownDescriptions parses the descriptions of the known datasets once. It panics if one is invalid.
var knownDescriptions = sync.OnceValue(func() map[string]reading.Description {
	all := map[string]reading.Description{}
	for _, k := range knownDatasets() {
		d, _, err := reading.ParseDescription(k.description)
		if err != nil {
			panic("invalid description of " + k.name + ": " + err.Error())
		}
		all[k.name] = d
	}
	return all
})

// parse returns a copy of k's description.
func (k knownDataset) parse() reading.Description {
	d := knownDescriptions()[k.name]
	d.Splits = maps.Clone(d.Splits)
	for split, s := range d.Splits {
		copied := *s
		copied.Images = slices.Clone(s.Images)
		d.Splits[split] = &copied
	}
	return d
}

// matchKnownDataset returns the known dataset in an enclosing folder, or in exactly one of the folders side by side,
// and its description. Splits that were not downloaded are omitted with a note.
func (g *detector) matchKnownDataset() (knownDataset, reading.Description, bool) {
	for _, k := range knownDatasets() {
		mayUseIgnoredTable := k.ignores != "" && !reflect.ValueOf(g.Overrides).IsZero()
		if k.description == "" || mayUseIgnoredTable {
			continue
		}

		var found []reading.Description
		for i, p := range slices.Concat(g.chain, g.root.ImageFolders()) {
			if d, ok := k.describe(g.Reader, p); ok {
				found = append(found, d)
			}
			if found != nil && i < len(g.chain) {
				break
			}
		}
		if len(found) == 1 && k.folders != nil { // then nothing explains a table
			if own, _ := g.FindTables(g.chain[0]); own != nil {
				continue
			}
		}
		if len(found) == 1 {
			g.KnownName = k.name
			g.LayoutRule = k.name
			g.IsKnownLayout = true
			return k, found[0], true
		}
	}
	return knownDataset{}, reading.Description{}, false
}

// describe returns the description of k in p, if its training images and one of its tables exist, or one of its parts.
func (k knownDataset) describe(r *dataset.Reader, p filetree.Node) (reading.Description, bool) {
	d := k.parse()
	d.Rebase(p.RelPath)
	train := d.Splits[data.Train]

	if k.isInParts && reflect.ValueOf(r.Overrides).IsZero() && keepOnlyPart(r, d) {
		return d, true
	}
	isUnknown := func(f filetree.Node) bool { return k.folders != nil && !slices.Contains(k.folders, f.DisplayName()) }
	if train == nil || !resolvePaths(r, train) || slices.ContainsFunc(p.ImageFolders(), isUnknown) {
		return d, false
	}

	if k.marker != "" {
		text, _ := filetree.ReadText(r.Path(train.RowsFile()), tables.MaxTable)
		if !regexp.MustCompile(k.marker).MatchString(text) {
			return d, false
		}
	}

	if k.numbersFolders && !numberWordNetFolders(r, &d) {
		return d, false
	}

	hasTable := train.RowsFile() != "" || k.folders != nil
	notes := r.Summary.Notes
	if k.ignores != "" {
		found := r.Match(path.Join(p.RelPath, k.ignores))
		if len(found) != 1 || !resolvePaths(r, d.Splits[data.Val]) {
			return d, false
		}
		hasTable = true
		r.Ignored = append(r.Ignored, found[0].RelPath)
	}

	for _, split := range []data.Split{data.Val, data.Test} {
		s := d.Splits[split]
		if s != nil && resolvePaths(r, s) {
			hasTable = hasTable || s.RowsFile() != ""
			continue
		}
		delete(d.Splits, split)
		if s != nil && s.RowsFile() != "" {
			r.Summary.AddNote("the official %s split is not used: it needs %s and the images in %s", split, s.RowsFile(), s.Images[0])
		}
	}

	if !hasTable {
		r.Summary.Notes = notes
	}
	return d, hasTable
}

// keepOnlyPart removes the missing splits from d if exactly one of training and validation has images, and reports whether it did.
func keepOnlyPart(r *dataset.Reader, d reading.Description) bool {
	hasTrain := resolvePaths(r, d.Splits[data.Train])
	hasValImages := resolvePaths(r, &reading.Source{Images: d.Splits[data.Val].Images})
	isOnlyVal := !hasTrain && resolvePaths(r, d.Splits[data.Val])
	isOnlyTrain := hasTrain && !hasValImages
	if isOnlyVal || isOnlyTrain {
		maps.DeleteFunc(d.Splits, func(_ data.Split, s *reading.Source) bool { return !resolvePaths(r, s) })
	}
	return isOnlyVal || isOnlyTrain
}

// numberWordNetFolders sets the classes of d to its training folders. It reports whether these are WordNet IDs, and the validation
// table has only numbers from 0, as Caffe's does.
func numberWordNetFolders(r *dataset.Reader, d *reading.Description) bool {
	val := d.Splits[data.Val]
	d.Classes = dataset.ClassNames(dataset.ClassesIn(r.Match(d.Splits[data.Train].Images[0])[0]))
	if len(d.Classes) < 2 || slices.ContainsFunc(d.Classes, func(name string) bool { return !naming.WordNetID.MatchString(name) }) || !resolvePaths(r, val) {
		return false
	}
	text, _ := filetree.ReadText(r.Path(val.Labels), tables.MaxTable)
	return regexp.MustCompile(`(?m)^\S+ 0$`).MatchString(text)
}

// matchKnownPattern returns the label pattern of the known dataset whose names all images in dir have, or "".
func (g *detector) matchKnownPattern(dir filetree.Node) string {
	for _, k := range knownDatasets() {
		re := regexp.MustCompile(k.pattern)
		mismatches := func(e data.Entry) bool { return !re.MatchString(path.Base(e.Name)) }
		if k.pattern != "" && !slices.ContainsFunc(g.Finder.Images[dir.First:dir.First+dir.Total], mismatches) {
			g.KnownName = k.name
			return k.pattern
		}
	}
	return ""
}

// resolvePaths replaces the path patterns in s with the existing paths that they match. If a table
// has several matches, or it or all images are missing, it leaves s unchanged and returns false.
func resolvePaths(r *dataset.Reader, s *reading.Source) bool {
	narrowed := *s
	narrowed.Images = nil
	for _, pattern := range s.Images {
		for _, p := range r.Match(pattern) {
			isAround := func(name string) bool { return strings.HasPrefix(name, p.RelPath+"/") }
			if p.Folder != nil && p.Total > 0 && !slices.ContainsFunc(narrowed.Images, isAround) {
				narrowed.Images = append(narrowed.Images, p.RelPath)
			}
		}
	}

	for _, name := range []*string{&narrowed.Labels, &narrowed.List, &narrowed.IDs} {
		if !reading.IsTable(*name) {
			continue
		}
		files := slices.DeleteFunc(r.Match(*name), func(p filetree.Node) bool { return p.Folder != nil })
		if len(files) != 1 {
			return false
		}
		*name = files[0].RelPath
	}

	if narrowed.Images != nil {
		*s = narrowed
	}
	return narrowed.Images != nil
}

// KnownNames returns the names of the public datasets that are recognised.
func KnownNames() (names []string) {
	for _, k := range knownDatasets() {
		names = append(names, k.name)
	}
	return names
}
