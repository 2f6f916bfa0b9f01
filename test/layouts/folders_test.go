package layouts

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"mp/data"
	"mp/internal/splitmix"
)

// addImage writes a sample's image.
func (d *dataset) addImage(s *sample, name string) {
	s.path = name
	d.addDerived(s, original, name)
}

func (d *dataset) addDerived(s *sample, kind imageKind, name string) {
	if d.files[name] != nil {
		panic(fmt.Sprintf("seed %d writes %s twice", d.seed, name))
	}
	d.files[name] = imageFile(s.id, kind, path.Ext(name))
}

// chooseStems returns a function that names image files, without the extension. The names are
// unique in the dataset or, with perClass, at least within a class and split.
func (d *dataset) chooseStems(perClass bool) func(*sample) string {
	styles := []string{"number", "padded", "camera", "hash", "patient", "eye", "spaces", "dots", "roboflow"}
	if perClass {
		styles = append(styles, "rank", "rank", "class and rank", "class (rank)")
	}
	style := d.pick("file names", 75, "img", styles...)
	style = d.pick("numbered or exported names", 20, style, "number", "number", "versions")
	d.keepsGroups = d.keepsGroups || style == "versions" && !d.hasSplits()
	return func(s *sample) string {
		hash := splitmix.Mix(uint64(s.id) + 1)
		switch {
		case style == "number":
			return fmt.Sprint(s.id)
		case style == "padded":
			return fmt.Sprintf("%06d", s.id+1)
		case style == "camera":
			return fmt.Sprintf("IMG_2021%02d%02d_%04d", 1+s.group%12, 1+s.group%28, s.id)
		case style == "hash":
			return fmt.Sprintf("%012x", hash>>16)
		case style == "patient":
			return fmt.Sprintf("person%d_scan_%d", s.group, s.id)
		case style == "eye": // as in the diabetic retinopathy datasets
			return fmt.Sprintf("%d_%s", s.id/2, []string{"left", "right"}[s.id%2])
		case style == "spaces":
			return fmt.Sprintf("my photo %d", s.id)
		case style == "dots":
			return fmt.Sprintf("1.2.840.%d.%d", s.group, s.id)
		case style == "roboflow":
			return fmt.Sprintf("%d_jpg.rf.%016x", s.id, hash)
		case style == "versions":
			return fmt.Sprintf("IMG_%d_jpg.rf.%016x%016x", s.group, hash, splitmix.Mix(hash))
		case s.unlabeled:
		case style == "rank":
			return fmt.Sprint(s.rank)
		case style == "class and rank":
			return fmt.Sprintf("%s_%d", d.classes[s.class], s.rank)
		case style == "class (rank)":
			return fmt.Sprintf("%s (%d)", d.classes[s.class], s.rank+1)
		}
		return fmt.Sprintf("img%d", s.id)
	}
}

// chooseSplitFolders returns a function that names the folder of a split.
func (d *dataset) chooseSplitFolders() func(*sample) string {
	if !d.hasSplits() {
		return func(*sample) string { return "" }
	}
	format := d.pick("split folders", 30, "%", "%_set", "seg_%/seg_%", "%/%", "%_images", "%/images", "%_data")
	return func(s *sample) string { return strings.ReplaceAll(format, "%", d.words[s.split]) }
}

// writeClassFolders stores each class in a folder.
func (d *dataset) writeClassFolders() {
	splitBy := "folder"
	if d.hasSplits() && !d.hasUnlabeled() {
		splitBy = d.pick("split by", 45, "folder", "folder in class", "lists", "lists", "table", "table", "name prefix", "name suffix",
			"training folders and table", "side file", "patient")
	}
	stem, splitFolder := d.chooseStems(splitBy == "folder" || splitBy == "folder in class"), func(*sample) string { return "" }
	if splitBy == "folder" || splitBy == "training folders and table" {
		splitFolder = d.chooseSplitFolders()
	}
	outer, inner := d.chooseOuterFolders(), d.chooseInnerFolders()
	if splitBy == "patient" {
		inner = patientOf
	}
	for _, s := range d.samples {
		class, name := d.classes[s.class], stem(s)
		switch splitBy {
		case "folder in class":
			class += "/" + d.words[s.split]
		case "name prefix":
			name = d.words[s.split] + "_" + name
		case "name suffix":
			name = name + "_" + d.words[s.split]
		}
		if s.unlabeled || splitBy == "training folders and table" && s.split != data.Train {
			d.addImage(s, path.Join(splitFolder(s), name+d.ext))
		} else {
			d.addImage(s, path.Join(splitFolder(s), outer(s), class, inner(s), name+d.ext))
		}
	}
	file := column{"path", func(s *sample) any { return s.path }}
	switch splitBy {
	case "lists":
		format := d.pick("list names", 60, "%.txt", "meta/%.txt", "%_list.txt", "splits/%.txt", "ImageSets/%.txt")
		for _, split := range d.splits {
			d.files[strings.ReplaceAll(format, "%", d.words[split])] = formatTable("list", []column{file}, d.samplesOf(split))
		}
	case "table":
		name := d.pick("split table", 60, "splits.csv", "metadata.csv", "partition.csv", "info/data_split.csv")
		d.files[name] = formatTable("csv", []column{file, d.splitColumn()}, d.samples)
	case "training folders and table": // as in ImageNet
		label := d.labelColumn("label", "name")
		for _, split := range d.splits[1:] {
			d.files[d.words[split]+"_labels.csv"] = formatTable("csv", []column{file, label}, d.samplesOf(split))
		}
	case "patient":
		d.addPatientSplits()
	case "side file":
		d.addJSONPerImage(column{"split", func(s *sample) any { return d.words[s.split] }})
	default:
		d.addTableToFolders(file)
	}
	d.addUnlabeledFolder()
	d.addMasks(true)
	d.addThumbnails()
	d.addCopy()
	d.addAnnotations()
}

func patientOf(s *sample) string { return fmt.Sprintf("patient%03d", s.group) }

// addPatientSplits assigns the splits in files that name patients instead of images.
func (d *dataset) addPatientSplits() {
	patient, seen := column{"patient_id", func(s *sample) any { return patientOf(s) }}, map[int]bool{}
	rows := slices.DeleteFunc(slices.Clone(d.samples), func(s *sample) bool {
		isRepeated := seen[s.group]
		seen[s.group] = true
		return isRepeated
	})
	d.files[d.pick("patient table", 50, "patients.csv", "splits.csv", "meta/cohort.csv")] =
		formatTable("csv", []column{patient, d.metadataColumn("age"), d.splitColumn()}, rows)
}

// chooseOuterFolders returns a function that names a folder above the class folders. Only numbered
// parts are generated: whether hospital/benign or benign/hospital has the class on top is
// undecidable from the structure.
func (d *dataset) chooseOuterFolders() func(*sample) string {
	name := d.pick("above classes", 6, "", "part_", "batch", "fold")
	if name == "" {
		return func(*sample) string { return "" }
	}
	return func(s *sample) string { return fmt.Sprint(name, 1+s.rank%2) }
}

// chooseInnerFolders returns a function that names a folder inside the class folders.
func (d *dataset) chooseInnerFolders() func(*sample) string {
	style := d.pick("below classes", 25, "", "images", "patient", "video", "session", "magnification", "some")
	// The same named subfolders in every class could be the classes.
	return func(s *sample) string {
		switch {
		case style == "patient":
			return patientOf(s)
		case style == "video":
			return fmt.Sprintf("v_%x/frames", splitmix.Mix(uint64(s.group)+1)>>40)
		case style == "session":
			return fmt.Sprint("session", s.rank%2)
		case style == "magnification":
			return []string{"40X", "100X", "400X"}[s.rank%3]
		case style == "some" && s.class == 0 && s.rank%3 == 0:
			return "new photos"
		case style == "images":
			return style
		}
		return ""
	}
}

// addTableToFolders adds a table that repeats the class folders, describes the images, or contradicts
// the folders.
func (d *dataset) addTableToFolders(file column) {
	label := column{"label", func(s *sample) any { return d.classes[s.class] }}
	switch d.pick("table next to folders", 20, "", "same labels", "metadata", "stale labels", "corrected labels") {
	case "same labels":
		if d.hasSplits() && d.chance("redundant split column", 50) {
			columns := []column{file, label, {"split", func(s *sample) any { return d.words[s.split] }}}
			d.files["metadata.csv"] = formatTable("csv", columns, d.labeledSamples())
			break
		}
		d.files["metadata.csv"] = formatTable("csv", append([]column{file, label}, d.metadataColumns()...), d.labeledSamples())
	case "metadata":
		columns := []column{file, d.metadataColumn("sex"), d.metadataColumn("camera"), d.metadataColumn("age")}
		d.files["metadata.csv"] = formatTable("csv", columns, d.labeledSamples())
	case "stale labels":
		label.value = func(s *sample) any { return d.classes[d.noisyClass(s)] }
		d.files["labels.csv"] = formatTable("csv", []column{file, label}, d.labeledSamples())
	case "corrected labels":
		for _, s := range d.samples {
			s.class = d.noisyClass(s)
		}
		d.files["labels.csv"] = formatTable("csv", []column{file, label}, d.labeledSamples())
	}
}

// noisyClass returns another class for a third of the samples.
func (d *dataset) noisyClass(s *sample) int {
	if s.rank%3 == 1 {
		return (s.class + 1) % len(d.classes)
	}
	return s.class
}

// writeLabeledNames stores the labels in the file names, as Dogs vs. Cats and Oxford-IIIT Pet do.
func (d *dataset) writeLabeledNames() {
	format := d.pick("label in name", 70, "%s.%d", "%s_%d", "%s-%03d", "%s (%d)", "%[2]d_%[1]s")
	folder := d.chooseSplitFolders()
	for _, s := range d.samples {
		name := fmt.Sprintf(format, d.classes[s.class], s.id)
		if s.unlabeled {
			name = fmt.Sprint(s.id)
		}
		d.addImage(s, path.Join(folder(s), name+d.ext))
	}
	// Where a label ends in a name is undecidable in general, so advice to write a pattern suffices.
	d.allowRefusal("--labels")
	d.addCopy()
}

// writeLabelsPerImage stores each label in a JSON file next to the image.
func (d *dataset) writeLabelsPerImage() {
	folder, stem := d.chooseImageFolders(d.hasSplits()), d.chooseStems(false)
	for _, s := range d.samples {
		d.addImage(s, path.Join(folder(s), stem(s)+d.ext))
	}
	d.addJSONPerImage(d.labelColumn("label", "name"))
}

// addJSONPerImage stores a field in a file next to each labelled image. Such files need not be read, but
// an error must then name them.
func (d *dataset) addJSONPerImage(field column) {
	for _, s := range d.labeledSamples() {
		d.files[strings.TrimSuffix(s.path, d.ext)+".json"] = jsonObject([]column{field, d.metadataColumn("width")}, s)
	}
	d.allowRefusal("(?i)json")
}

// addUnlabeledFolder adds images without labels next to the class folders, as in STL-10.
func (d *dataset) addUnlabeledFolder() {
	name := d.pick("unlabelled folder", 4, "", "unlabeled", "unlabelled_images", "unsorted")
	for i := 0; name != "" && i < 12; i++ {
		d.files[fmt.Sprintf("%s/new%d%s", name, i, d.ext)] = imageFile(i, unrelated, d.ext)
	}
}

// addMasks adds a segmentation mask for each image, or for those of some classes.
func (d *dataset) addMasks(inClassFolders bool) {
	styles := []string{"_mask", "_mask", "_segmentation", "-mask", "_seg", "_gt", ".mask", "_mask and _mask_1", "mask_ prefix", "tree", "tree"}
	if inClassFolders {
		styles = append(styles, "subfolder", "subfolder", "flat folder")
	}
	style := d.pick("masks", 14, "", styles...)
	if style == "" {
		return
	}
	folder := "masks"
	if style == "tree" || style == "subfolder" || style == "flat folder" {
		folder = d.pick("mask folder", 50, "masks", "Masks", "segmentations", "ground_truth", "annotations")
	}
	if style == "tree" && folder == "annotations" { // which may have the tables too
		d.allowRefusal("move the table out of that folder")
	}
	skipFirstClass := d.chance("no masks for one class", 25)
	ext := d.pick("mask extension", 50, d.ext, ".png")
	for _, s := range d.labeledSamples() {
		if skipFirstClass && s.class == 0 {
			continue
		}
		dir, stem := path.Split(strings.TrimSuffix(s.path, d.ext))
		switch style {
		case "tree":
			d.addDerived(s, mask, path.Join(folder, dir, stem+ext))
		case "subfolder":
			d.addDerived(s, mask, path.Join(strings.TrimSuffix(dir, "images/"), folder, stem+ext))
		case "flat folder":
			d.files[path.Join(folder, stem+ext)] = imageFile(s.id, mask, ext)
		case "mask_ prefix":
			d.addDerived(s, mask, dir+"mask_"+stem+ext)
		case "_mask and _mask_1": // as in BUSI
			if d.addDerived(s, mask, dir+stem+"_mask"+ext); s.id%10 == 0 {
				d.addDerived(s, mask, dir+stem+"_mask_1"+ext)
			}
		default:
			d.addDerived(s, mask, dir+stem+style+ext)
		}
	}
}

// addThumbnails adds a small version of each image, as galleries and file servers do.
func (d *dataset) addThumbnails() {
	style := d.pick("thumbnails", 6, "", "thumbnails/%", "thumbs/%", "%_thumb", "%_small", ".thumbnails/%", "@eaDir/%.jpg/SYNOPHOTO_THUMB_S",
		"tree")
	if style == "" {
		return
	}
	for _, s := range d.samples {
		if dir, stem := path.Split(strings.TrimSuffix(s.path, d.ext)); style == "tree" {
			d.addDerived(s, thumbnail, "resized/"+s.path)
		} else {
			d.addDerived(s, thumbnail, dir+strings.ReplaceAll(style, "%", stem)+d.ext)
		}
	}
}

// addCopy adds a second copy of the dataset or of a part of it.
func (d *dataset) addCopy() {
	style := d.pick("copy", 9, "", "nested", "nested", "nested twice", "side by side", "backup", "one folder", "checkpoints")
	if style == "" {
		return
	}
	files := maps.Clone(d.files)
	if style == "side by side" {
		clear(d.files)
	}
	first, _, _ := strings.Cut(d.samplesOf(data.Train)[0].path, "/")
	for _, name := range slices.Sorted(maps.Keys(files)) {
		switch content := files[name]; style {
		case "nested": // as in the malaria dataset
			d.files["cell_images/"+name] = content
		case "nested twice":
			d.files["archive/dataset/"+name] = content
		case "side by side":
			d.files["Dataset/"+name], d.files["dataset (1)/"+name] = content, content
		case "backup":
			d.files["backup/"+name] = content
		case "one folder":
			if rest, ok := strings.CutPrefix(name, first+"/"); ok {
				d.files[first+" - Copy/"+rest] = content
			}
		case "checkpoints":
			d.files[path.Join(path.Dir(name), ".ipynb_checkpoints", path.Base(name))] = content
		}
	}
}

// addAnnotations adds a file without a label next to each image.
func (d *dataset) addAnnotations() {
	ext := d.pick("file per image", 6, "", ".xml", ".json", ".txt")
	content := map[string]string{".xml": "<annotation/>\n", ".json": `{"width": 20, "height": 20}`, ".txt": "a photograph taken outdoors\n"}[ext]
	for _, s := range d.samples {
		if name := strings.TrimSuffix(s.path, d.ext) + ext; ext != "" && d.files[s.path] != nil && d.files[name] == nil {
			d.files[name] = []byte(content)
		}
	}
}
