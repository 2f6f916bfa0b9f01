package tables_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"mp/data"
	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/layouttest"
	"mp/data/layout/reading"
)

// writeExport writes an image for each label into a folder of dir, with a table and, unless empty, class names.
func writeExport(t *testing.T, dir, folder, classes string, labels ...string) {
	text := "image,animal\n"
	for i, label := range labels {
		datatest.WriteFile(t, dir, fmt.Sprintf("%s/%s_%d.png", folder, folder, i), nil)
		text += fmt.Sprintf("%s_%d.png,%s\n", folder, i, label)
	}
	datatest.WriteFile(t, dir, folder+"/labels.csv", []byte(text))
	if classes != "" {
		datatest.WriteFile(t, dir, folder+"/classes.txt", []byte(classes))
	}
}

func TestValidationNumbersReferToTheirOwnClassFile(t *testing.T) {
	for name, c := range map[string]struct {
		classes string
		want    string
	}{
		"another order": {classes: "frog\ndog\ncat\n", want: "frog"},
		"fewer classes": {classes: "Dog\nFrog\n", want: "dog"},
		"no file":       {want: "cat"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			writeExport(t, dir, "train", "cat\ndog\nfrog\n", "0", "1", "2")
			writeExport(t, dir, "val", c.classes, "0", "1")
			r, err := layout.Open(t.Context(), dir, reading.Options{})
			if err != nil {
				t.Fatal(err)
			}
			layouttest.WantStrings(t, "first image", layouttest.LabeledNames(t, r, data.Val)[:1], c.want+": val/val_0.png")
		})
	}
}

func TestValidationClassThatTrainingLacksIsRefused(t *testing.T) {
	dir := t.TempDir()
	writeExport(t, dir, "train", "cat\ndog\nfrog\n", "0", "1", "2")
	writeExport(t, dir, "val", "cat\nowl\n", "0", "1")
	_, err := layout.Open(t.Context(), dir, reading.Options{})
	datatest.WantError(t, err, "owl")
}

func TestClassFileWithASpareLineIsAQuestion(t *testing.T) {
	dir := t.TempDir()
	writeExport(t, dir, "images", "Pet\ncat\ndog\nfrog\n", "0", "1", "2")
	_, err := layout.Open(t.Context(), dir, reading.Options{})
	datatest.WantError(t, err, "it has 4 names", "classes: images/classes.txt")
}

func TestMarkersOfMissingLabelsAreAQuestion(t *testing.T) {
	for _, marker := range []string{"NA", `\N`, "[]"} {
		t.Run(marker, func(t *testing.T) {
			dir := t.TempDir()
			writeExport(t, dir, "images", "", "cat", "dog", marker, "cat", "dog", marker)
			_, err := layout.Open(t.Context(), dir, reading.Options{})
			datatest.WantError(t, err, "seems to mark images without a label")
		})
	}
}

func TestNAAmongAbbreviationsIsAClass(t *testing.T) {
	dir := t.TempDir()
	writeExport(t, dir, "images", "", "EU", "NA", "SA", "EU", "NA", "SA")
	layouttest.WantStrings(t, "classes", layouttest.MustOpen(t, dir, "none").Classes(), "EU", "NA", "SA")
}

func TestJSONOfPandas(t *testing.T) {
	for name, text := range map[string]string{
		"file names": `{"image":{"0":"a.png","10":"c.png","2":"b.png"},"label":{"0":"cat","2":"dog","10":null}}`,
		"split":      `{"columns":["image","label"],"index":[0,1],"data":[["a.png","cat"],["b.png","dog"]]}`,
		"table":      `{"schema":{"fields":[]},"data":[{"index":0,"image":"a.png","label":"cat"},{"index":1,"image":"b.png","label":"dog"}]}`,
		"stems":      `{"labels":{"0":"cat","1":"dog"},"image_id":{"0":"a","1":"b"}}`,
	} {
		t.Run(name, func(t *testing.T) {
			dir := layouttest.WriteEmptyFiles(t, "a.png", "b.png", "c.png")
			datatest.WriteFile(t, dir, "labels.json", []byte(text))
			layouttest.WantStrings(t, "labels", openLabels(t, dir, reading.Options{Choices: reading.Choices{Labels: "labels.json"}}), "cat: a.png", "dog: b.png")
		})
	}
}

func TestClassNamesThatDifferInCaseKeepTheirImages(t *testing.T) {
	dir := t.TempDir()
	writeExport(t, dir, "train", "a\nA\nb\n", "0", "1", "2")
	writeExport(t, dir, "val", "b\nA\na\n", "2", "1")
	got := layouttest.LabeledNames(t, layouttest.MustOpen(t, dir, ""), data.Val)
	layouttest.WantStrings(t, "images", got, "a: val/val_0.png", "A: val/val_1.png")
}

func TestClassFileOfDescriptionAppliesToBothSplits(t *testing.T) {
	dir := t.TempDir()
	writeExport(t, dir, "train", "dog\ncat\n", "0", "1")
	writeExport(t, dir, "val", "dog\ncat\n", "0", "1")
	datatest.WriteFile(t, dir, "corrected.txt", []byte("cat\ndog\n"))
	datatest.WriteFile(t, dir, "dataset.yaml", []byte(`
classes: corrected.txt
train: {images: train, labels: train/labels.csv}
val: {images: val, labels: val/labels.csv}
`))
	got := layouttest.LabeledNames(t, layouttest.MustOpen(t, dir, ""), data.Val)
	layouttest.WantStrings(t, "images", got, "cat: val/val_0.png", "dog: val/val_1.png")
}

func TestDecorationsOfClassNamesAreRemoved(t *testing.T) {
	dir := t.TempDir()
	writeExport(t, dir, "images", "0 - cat\n1 - dog\n", "0", "1")
	layouttest.WantStrings(t, "with dashes", layouttest.MustOpen(t, dir, "none").Classes(), "cat", "dog")

	dir = t.TempDir()
	writeExport(t, dir, "images", "", "'+ve", "'1-2", "'tis")
	layouttest.WantStrings(t, "from mp predict", layouttest.MustOpen(t, dir, "none").Classes(), "'tis", "+ve", "1-2")
}

func TestRepeatedClassNameGetsItsIndex(t *testing.T) {
	for name, c := range map[string]struct {
		classes string
		want    string
	}{
		"lines":    {classes: "healthy\nsick\nsick\n", want: "sick (2)"},
		"numbered": {classes: "2,sick\n1,sick\n0,healthy\n", want: "sick (2)"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			writeExport(t, dir, "images", c.classes, "0", "1", "2")
			layouttest.WantStrings(t, "labels", openLabels(t, dir, reading.Options{}),
				"healthy: images/images_0.png", "sick: images/images_1.png", c.want+": images/images_2.png")
		})
	}
}

func TestRepeatedClassNameIsAWarning(t *testing.T) {
	dir := t.TempDir()
	writeExport(t, dir, "images", "healthy\nsick\nsick\n", "0", "1", "2")
	got := strings.Join(layouttest.MustOpen(t, dir, "none").ListWarnings(reading.Options{}), " ")
	if !strings.Contains(got, "stay separate, as sick (2)") {
		t.Errorf("got the warnings %q", got)
	}
}

func TestUnusualClassFileOfALaterBatchMustBeDeclared(t *testing.T) {
	for file, text := range map[string]string{
		"class_to_idx.json": `{"frog": 1, "dog": 2, "cat": 3}`,
		"obj.names":         "frog\ndog\ncat\n",
		"meta/key.txt":      "1 frog\n2 dog\n3 cat\n",
		"data.yaml":         "path: ../set\nnc: 4\nnames: [other, frog, dog, 'cat'] # classes\n",
	} {
		t.Run(file, func(t *testing.T) {
			dir := t.TempDir()
			writeExport(t, dir, "images", "", "1", "2", "3")
			datatest.WriteFile(t, dir, file, []byte(text))

			o := reading.Options{ClassOfNumber: map[int]string{1: "cat", 2: "dog", 3: "frog"}}
			_, err := layout.Open(t.Context(), dir, o)
			datatest.WantError(t, err, "classes: "+file, "--ignore "+file)

			o.Description = "classes: " + file
			layouttest.WantStrings(t, "declared", openLabels(t, dir, o)[:1], "frog: images/images_0.png")
			o.Description = "ignore: " + file
			layouttest.WantStrings(t, "ignored", openLabels(t, dir, o)[:1], "cat: images/images_0.png")
		})
	}
}

func TestUnusualClassFileOfValidation(t *testing.T) {
	for _, training := range []string{"numbers", "folders"} {
		t.Run(training, func(t *testing.T) {
			var dir string
			if training == "folders" {
				dir = layouttest.WriteEmptyFiles(t, "train/cat/a.png", "train/dog/b.png", "train/frog/c.png")
			} else {
				dir = t.TempDir()
				writeExport(t, dir, "train", "cat\ndog\nfrog\n", "0", "1", "2")
			}
			writeExport(t, dir, "val", "", "0", "1")
			datatest.WriteFile(t, dir, "val/id2label.json", []byte(`{"0": "frog", "1": "dog", "2": "cat"}`))
			_, err := layout.Open(t.Context(), dir, reading.Options{})
			datatest.WantError(t, err, "val/id2label.json")
		})
	}
}

func TestValDataMayBeAnExportOfSeveralSplits(t *testing.T) {
	for name, folder := range map[string]string{"beside the table": "", "in a subfolder": "data/"} {
		t.Run(name, func(t *testing.T) {
			export := layouttest.WriteEmptyFiles(t, "train/"+folder+"t.png", "train/"+folder+"u.png", "valid/"+folder+"v.png", "valid/"+folder+"w.png")
			datatest.WriteFile(t, export, "train/labels.csv", []byte("image,label\nt.png,cat\nu.png,dog\n"))
			datatest.WriteFile(t, export, "valid/labels.csv", []byte("image,label\nv.png,frog\nw.png,dog\n"))
			dir := layouttest.WriteEmptyFiles(t, "cat/a.png", "dog/b.png", "frog/c.png")
			root, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{ValData: export}})
			if err != nil {
				t.Fatal(err)
			}

			var got []string
			for _, line := range layouttest.LabeledNames(t, root, data.Val) {
				class, file, _ := strings.Cut(line, ": ")
				got = append(got, class+": "+filepath.Base(file))
			}
			layouttest.WantStrings(t, "images", got, "frog: v.png", "dog: w.png")
		})
	}
}

func TestLaterBatchKeepsTheDistinctNameOfARepeatedClass(t *testing.T) {
	dir := t.TempDir()
	writeExport(t, dir, "images", "", "2", "3")
	datatest.WriteFile(t, dir, "classes.csv", []byte("2,crane\n3,frog\n"))
	options := reading.Options{ClassOfNumber: map[int]string{0: "crane", 1: "dog", 2: "crane (2)", 3: "frog"}}
	layouttest.WantStrings(t, "first image", openLabels(t, dir, options)[:1], "crane (2): images/images_0.png")
}

// Training numbers its classes cat, dog, frog. The first validation image has the label 0, which means frog there.
func TestValDataNamesItsOwnNumbers(t *testing.T) {
	const table = "id,animal name\n0,frog\n1,dog\n2,cat\n"
	const described = "images: .\nlabels: labels.csv\n"
	trainings := map[string]func(t *testing.T, dir string){
		"class file": func(t *testing.T, dir string) { writeExport(t, dir, "train", "cat\ndog\nfrog\n", "0", "1", "2") },
		"list": func(t *testing.T, dir string) {
			writeExport(t, dir, "train", "", "0", "1", "2")
			datatest.WriteFile(t, dir, "train/dataset.yaml", []byte("classes: [cat, dog, frog]\n"))
		},
		"description": func(t *testing.T, dir string) {
			writeExport(t, dir, "train", "cat\ndog\nfrog\n", "0", "1", "2")
			datatest.WriteFile(t, dir, "train/dataset.yaml", []byte("images: .\nlabels: labels.csv\nclasses: classes.txt\n"))
		},
		"folders": func(t *testing.T, dir string) {
			for _, class := range []string{"cat", "dog", "frog"} {
				datatest.WriteFile(t, dir, "train/"+class+"/a.png", nil)
			}
		},
	}
	for name, c := range map[string]struct {
		files   map[string]string
		valData string
		want    string // empty: an error
	}{
		"class file":    {files: map[string]string{"classes.txt": "frog\ndog\ncat\n"}, want: "frog"},
		"as advised":    {files: map[string]string{"classes.csv": table}, want: "frog"},
		"unusual name":  {files: map[string]string{"class_to_idx.json": `{"frog": 0, "dog": 1, "cat": 2}`}},
		"list":          {files: map[string]string{"dataset.yaml": "classes: [frog, dog, cat]\n"}, want: "frog"},
		"named file":    {files: map[string]string{"dataset.yaml": "classes: meta/a.csv\n", "meta/a.csv": table}, want: "frog"},
		"no classes":    {files: map[string]string{"dataset.yaml": described, "classes.txt": "frog\ndog\ncat\n"}, want: "frog"},
		"unread file":   {files: map[string]string{"dataset.yaml": described, "a.csv": table}},
		"subfolder":     {files: map[string]string{"meta/a.csv": table}},
		"unrelated":     {files: map[string]string{"requirements.txt": "torch\n", "README.txt": "Week 2.\n"}, want: "cat"},
		"same names":    {files: map[string]string{"classes.txt": "cat\ndog\nfrog\n", "notes.txt": "Week 2.\n"}, want: "cat"},
		"only a table":  {files: map[string]string{"dataset.yaml": "classes: [frog, dog, cat]\n"}, valData: "labels.csv"},
		"for detection": {files: map[string]string{"dataset.yaml": "nc: 3\nnames: [frog, dog, cat]\n"}},
	} {
		for training, writeTraining := range trainings {
			t.Run(name+", training with "+training, func(t *testing.T) {
				dir := t.TempDir()
				writeTraining(t, dir)
				writeExport(t, dir, "later", "", "0", "1", "2")
				for file, text := range c.files {
					datatest.WriteFile(t, dir, "later/"+file, []byte(text))
				}

				choices := reading.Choices{ValData: filepath.Join(dir, "later", c.valData)}
				r, err := layout.Open(t.Context(), filepath.Join(dir, "train"), reading.Options{Choices: choices})
				// Nothing names the numbers of class folders.
				if c.want == "" || c.want == "cat" && training == "folders" && c.files["classes.txt"] == "" {
					datatest.WantError(t, err, "classes.csv")
					return
				}
				if err != nil {
					t.Fatal(err)
				}
				entries, err := r.Entries(data.Val)
				if err != nil {
					t.Fatal(err)
				}
				if got := r.Classes()[entries[0].Label]; got != c.want {
					t.Errorf("got the label %s, want %s", got, c.want)
				}
			})
		}
	}
}

func TestAdviceForValDataLeavesTheTrainingLabels(t *testing.T) {
	dir := t.TempDir()
	writeExport(t, dir, "train", "cat\ndog\nfrog\n", "0", "1", "2")
	writeExport(t, dir, "later", "", "0", "1", "2")
	datatest.WriteFile(t, dir, "later/species.csv", []byte("id,name\n0,frog\n1,dog\n2,cat\n"))
	_, err := layout.Open(t.Context(), filepath.Join(dir, "train"), reading.Options{Choices: reading.Choices{ValData: filepath.Join(dir, "later")}})
	datatest.WantError(t, err, "species.csv may name the numeric labels", "save it there as classes.txt or classes.csv")
}

func TestDescriptionsThatEmbedEachOtherAreRefused(t *testing.T) {
	dir := t.TempDir()
	for folder, other := range map[string]string{"a": "b", "b": "a"} {
		writeExport(t, dir, folder, "", "cat", "dog")
		text := fmt.Sprintf("train:\n  images: .\n  labels: labels.csv\nval:\n  images: ../%s\n  labels: embedded\n", other)
		datatest.WriteFile(t, dir, folder+"/dataset.yaml", []byte(text))
	}
	_, err := layout.Open(t.Context(), filepath.Join(dir, "a"), reading.Options{})
	datatest.WantError(t, err, "have no embedded labels")
}

func TestValidationNumbersAreNamedForATableOfNames(t *testing.T) {
	for file, text := range map[string]string{"classes.txt": "frog\ndog\ncat\n", "classes.csv": "2,cat\n1,dog\n0,frog\n"} {
		dir := t.TempDir()
		writeExport(t, dir, "train", "", "cat", "dog", "frog")
		writeExport(t, dir, "val", "", "0", "2")
		datatest.WriteFile(t, dir, "val/"+file, []byte(text))
		r, err := layout.Open(t.Context(), dir, reading.Options{})
		if err != nil {
			t.Fatal(err)
		}
		layouttest.WantStrings(t, file, layouttest.LabeledNames(t, r, data.Val), "frog: val/val_0.png", "cat: val/val_1.png")
	}
}

func TestDescribedValDataInsideTheDatasetIsNotTrainedOn(t *testing.T) {
	for name, table := range map[string]string{
		"folders":             "",
		"table":               "image,animal\ncat/a.png,cat\ndog/a.png,dog\n",
		"table of all images": "image,animal\ncat/a.png,cat\ndog/a.png,dog\nlater/later_0.png,dog\n",
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			datatest.WriteFile(t, dir, "cat/a.png", nil)
			datatest.WriteFile(t, dir, "dog/a.png", nil)
			if table != "" {
				datatest.WriteFile(t, dir, "labels.csv", []byte(table))
			}
			writeExport(t, dir, "later", "", "0", "1")
			datatest.WriteFile(t, dir, "later/dataset.yaml", []byte("classes: [dog, cat]\n"))

			r, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{ValData: "later"}})
			if err != nil {
				t.Fatal(err)
			}
			layouttest.WantStrings(t, "training images", layouttest.LabeledNames(t, r, data.Train), "cat: cat/a.png", "dog: dog/a.png")
			if skipped := strings.Join(r.Skipped(), "; "); strings.Contains(skipped, "image") {
				t.Errorf("skipped %s", skipped)
			}
		})
	}
}

func TestListOfNamesThatMayCountFromOneAsksForAFile(t *testing.T) {
	dir := t.TempDir()
	writeExport(t, dir, "train", "", "1", "2")
	datatest.WriteFile(t, dir, "train/dataset.yaml", []byte("classes: [cat, dog, frog]\n"))
	_, err := layout.Open(t.Context(), filepath.Join(dir, "train"), reading.Options{})
	datatest.WantError(t, err, "put each name's number before it")
}

func TestValidationNumbersWithoutZeroNeedAClassFile(t *testing.T) {
	dir := t.TempDir()
	for _, class := range []string{"cat", "dog", "frog"} {
		datatest.WriteFile(t, dir, "train/"+class+"/a.png", nil)
	}
	writeExport(t, dir, "val", "", "1", "2")
	_, err := layout.Open(t.Context(), dir, reading.Options{})
	datatest.WantError(t, err, "save the numbers and names as classes.csv")

	datatest.WriteFile(t, dir, "val/classes.csv", []byte("1,cat\n2,dog\n3,frog\n"))
	r, err := layout.Open(t.Context(), dir, reading.Options{})
	if err != nil {
		t.Fatal(err)
	}
	layouttest.WantStrings(t, "validation images", layouttest.LabeledNames(t, r, data.Val), "cat: val/val_0.png", "dog: val/val_1.png")
}
