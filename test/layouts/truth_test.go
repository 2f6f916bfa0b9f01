package layouts

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"mp/data"
)

// sample is one image of the ground truth.
type sample struct {
	id, class int
	group     int        // a patient; all images of a group have one class and one split
	rank      int        // position within its class and split
	split     data.Split // Train if the dataset has no splits
	unlabeled bool       // a test image whose label is not stored
	excluded  bool       // the dataset does not label or list it, so it must not be used
	path      string     // of its image file, if it has one
}

// dataset is a ground truth and the files that store it.
type dataset struct {
	*decisions
	classes []string
	labels  [][]string // the acceptable names of each class
	samples []*sample  // in random order
	splits  []data.Split
	words   map[data.Split]string // the dataset's name for each split
	ext     string                // of the image files

	files    map[string][]byte // below the dataset's folder
	external map[string][]byte // next to the dataset's folder
	path     string            // the DATA argument
	flags    []string          // what the user passes from the start

	refusals     []*regexp.Regexp // an error that matches one needs no suggestion
	mustStop     bool             // no single-label reading exists, so only an error is correct
	keepsGroups  bool             // flags has a group column, or the names mark a group as versions of one photo
	mustMention  []string         // words that the summary must contain, such as unused fields
	numericLabel bool             // the class names are not stored
	hasSecondRun bool             // its batches were checked again after images were deleted
}

// generate returns the dataset of a seed.
func generate(seed uint64, reset []string) *dataset {
	d := &dataset{decisions: &decisions{seed: seed, reset: reset}, files: map[string][]byte{}, external: map[string][]byte{}}
	d.chooseClasses()
	d.chooseSplits()
	d.createSamples()
	d.ext = d.pick("extension", 50, ".png", ".jpg", ".jpg", ".JPEG", ".bmp", ".tif")
	valData := d.detachValidation()
	storage := d.pick("storage", 70, "folders", "table", "table", "table", "table", "table", "file names", "side files", "parquet", "parquet", "arrays", "shards")
	if storage == "table" && !d.hasSplits() {
		storage = d.pick("export", 25, storage, "Label Studio CSV", "Label Studio JSON", "Label Studio JSON-MIN", "FiftyOne")
	}
	switch storage {
	case "folders":
		d.writeClassFolders()
	case "table":
		d.writeImagesWithTable()
	case "file names":
		d.writeLabeledNames()
	case "side files":
		d.writeLabelsPerImage()
	case "parquet":
		d.writeParquet()
	case "arrays":
		d.writeArrays()
	case "shards":
		d.writeShards()
	default:
		d.writeExport(storage)
	}
	d.writeValData(valData)
	d.addSideFiles()
	d.wrap()
	return d
}

func (d *dataset) chooseClasses() {
	d.classes = strings.Split(d.pick("classes", 75, "cat,dog,owl",
		"benign,malignant", "NORMAL,PNEUMONIA", "benign,malignant,normal", "Parasitized,Uninfected", "yes,no",
		"A,B,C", "a,b,c,d", "0,1", "0,1,2", "class_0,class_1,class_2", "n01440764,n02102040,n02979186",
		"golden retriever,great dane,pug", "apple,apple pie,pie crust", "Apple___scab,Apple___healthy,Corn___rust,Corn___healthy",
		"with_mask,without_mask", "mask,no_mask", "bus,car,train", "real,fake", "001.Albatross,002.Auklet,003.Bunting",
		"café,crème,thé", "ソファ,ソース,机", "кот,пёс", "akiec,bcc,bkl,mel,nv", "t-shirt,v-neck,tank top",
	), ",")
	if d.chance("many classes", 2) {
		d.classes = append(d.classes, strings.Fields("ant bat bee cow eel elk emu fox gnu hen jay koi pig ram rat yak")...)
	}
	for _, name := range d.classes {
		d.labels = append(d.labels, []string{name})
	}
}

func (d *dataset) chooseSplits() {
	d.splits = []data.Split{data.Train}
	for name := range strings.FieldsSeq(d.pick("splits", 65, "", "val", "val", "test", "val test", "val test", "unlabelled", "val unlabelled")) {
		d.splits = append(d.splits, data.Split(name))
	}
	if len(d.splits) == 1 {
		return
	}
	words := strings.Fields(d.pick("split words", 50, "train val test",
		"train valid test", "train validation test", "Train Val Test", "TRAIN VAL TEST", "Training Validation Testing", "train dev test"))
	d.words = map[data.Split]string{data.Train: words[0], data.Val: words[1], data.Test: words[2]}
}

// createSamples creates groups of three images, at least five groups per class.
func (d *dataset) createSamples() {
	r, group := d.rand("samples"), 0
	for class := range d.classes {
		for g := range (5 + r.IntN(3)) * *scale {
			split := data.Train
			if part := g / *scale; part < len(d.splits) {
				split = d.splits[part]
			}
			for range 3 {
				s := &sample{class: class, group: group, split: split}
				if split == "unlabelled" {
					s.split, s.unlabeled = data.Test, true
				}
				d.samples = append(d.samples, s)
			}
			group++
		}
	}
	if last := &d.splits[len(d.splits)-1]; *last == "unlabelled" {
		*last = data.Test
	}
	r.Shuffle(len(d.samples), func(i, j int) { d.samples[i], d.samples[j] = d.samples[j], d.samples[i] })
	groups, ranks := r.Perm(group), map[string]int{}
	for i, s := range d.samples {
		key := fmt.Sprint(s.class, s.split)
		s.id, s.group, s.rank = i, groups[s.group], ranks[key]
		ranks[key]++
	}
}

// allowRefusal records that an error without a suggestion is correct if it matches a regular expression.
func (d *dataset) allowRefusal(pattern string) {
	d.refusals = append(d.refusals, regexp.MustCompile(pattern))
}

func (d *dataset) hasSplits() bool { return len(d.splits) > 1 }

func (d *dataset) hasUnlabeled() bool {
	return slices.ContainsFunc(d.samples, func(s *sample) bool { return s.unlabeled })
}

func (d *dataset) samplesOf(split data.Split) []*sample {
	return slices.DeleteFunc(slices.Clone(d.samples), func(s *sample) bool { return s.split != split })
}

func (d *dataset) labeledSamples() []*sample {
	return slices.DeleteFunc(slices.Clone(d.samples), func(s *sample) bool { return s.unlabeled })
}

// useNumbers records that classes are stored only as numbers, counted from first.
func (d *dataset) useNumbers(first int) {
	d.numericLabel = true
	for i := range d.labels {
		d.labels[i] = []string{strconv.Itoa(first + i)}
	}
}

// detachValidation sometimes removes the validation images, for writeValData to store separately.
func (d *dataset) detachValidation() []*sample {
	if !slices.Equal(d.splits, []data.Split{data.Train, data.Val}) || !d.chance("--val-data", 25) {
		return nil
	}
	val := d.samplesOf(data.Val)
	d.samples, d.splits = d.samplesOf(data.Train), d.splits[:1]
	return val
}

// writeValData stores validation images as a second dataset, with the labels of the first.
func (d *dataset) writeValData(val []*sample) {
	if val == nil {
		return
	}
	label := column{"label", func(s *sample) any { return d.labels[s.class][0] }}
	if d.numericLabel {
		label.value = func(s *sample) any { n, _ := strconv.Atoi(d.labels[s.class][0]); return n }
	}
	target := "clinic"
	switch d.pick("--val-data storage", 65, "folders", "table", "npz", "parquet") {
	case "folders":
		for _, s := range val {
			d.external[fmt.Sprintf("clinic/%s/v%d.png", d.labels[s.class][0], s.id)] = imageFile(s.id, original, ".png")
		}
	case "table":
		name := column{"file", func(s *sample) any { return fmt.Sprintf("v%d.png", s.id) }}
		d.external["clinic/labels.csv"] = formatTable("csv", []column{name, label}, val)
		for _, s := range val {
			d.external["clinic/"+name.text(s)] = imageFile(s.id, original, ".png")
		}
	case "npz":
		target = "clinic.npz"
		d.external[target] = zipFiles(map[string][]byte{"images.npy": imageArray(val, original, "NHWC"), "labels.npy": columnArray(label, val)}, nil)
	case "parquet":
		d.external["clinic/data.parquet"] = parquetFile([]column{imageColumn("image", original, ".png"), label}, val, "")
	}
	d.flags = append(d.flags, "--val-data", "../"+target)
	d.samples, d.splits = append(d.samples, val...), append(d.splits, data.Val)
}
