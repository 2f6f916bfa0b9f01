package detect_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"mp/data"
	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/layouttest"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/internal/fspath"
)

// listValidationNumbers returns the sorted numbers in the names of the validation images.
func listValidationNumbers(t *testing.T, root *layout.Root) (numbers []int) {
	t.Helper()
	entries, err := root.Entries(data.Val)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		n, err := strconv.Atoi(naming.Number.FindString(filepath.Base(e.Name)))
		if err != nil {
			t.Fatal(err)
		}
		if got, want := root.Classes()[e.Label], []string{"cat", "dog", "ox"}[n%3]; got != want {
			t.Errorf("%s is a %s, want %s", e.Name, got, want)
		}
		numbers = append(numbers, n)
	}
	slices.Sort(numbers)
	return numbers
}

func TestValDataOfSeveralSplitsGivesItsValidationSplit(t *testing.T) {
	const images = "images/v{i}.png\n"
	const withColumn = images + "labels.csv:image,label,split:v{i}.png,{class},{split}"
	const withBits = images + "labels.csv:image,label,fold:v{i}.png,{class},{bit}"
	const withTwoColumns = images + "labels.csv:image,label,split,is_valid:v{i}.png,{class},{split},{bit}"
	val := []int{9, 10, 11, 21, 22, 23}
	ones := []int{3, 4, 5, 9, 10, 11, 15, 16, 17, 21, 22, 23}
	var all []int
	for i := range 24 {
		all = append(all, i)
	}

	for name, c := range map[string]struct {
		layout   string
		path     string // of --val-data, in the layout
		choices  reading.Choices
		want     []int
		question string
	}{
		"column":                  {layout: withColumn, want: val},
		"table":                   {layout: withColumn, path: "labels.csv", want: val},
		"Boolean column":          {layout: images + "labels.csv:image,label,is_valid:v{i}.png,{class},{bit}", want: ones},
		"only a test split":       {layout: images + "labels.csv:image,label,is_test:v{i}.png,{class},{bit}", want: ones},
		"splits in classes":       {layout: "{class}/{split}/v{i}.png", want: val},
		"split folders and table": {layout: "{split}/v{i}.png\nlabels.csv:image,label:{split}/v{i}.png,{class}", want: val},
		"one split":               {layout: images + "labels.csv:image,label,split:v{i}.png,{class},train", want: all},
		"re-split table":          {layout: images + "val_1.csv:image,label,split:v{i}.png,{class},{split}", path: "val_1.csv", want: all},
		"table of any folder":     {layout: "{split}/v{i}.png\nval.csv:image,label:{split}/v{i}.png,{class}", path: "val.csv", want: all},
		"table of split folders":  {layout: "{split}/v{i}.png\nlabels.csv:image,label:{split}/v{i}.png,{class}", path: "labels.csv", want: val},
		"disabled":                {layout: withColumn, choices: reading.Choices{SplitColumn: reading.None}, want: all},
		"two columns":             {layout: withTwoColumns, question: "may assign the splits"},
		"one of two columns":      {layout: withTwoColumns, choices: reading.Choices{SplitColumn: "is_valid"}, want: ones},
		"folds":                   {layout: withBits, choices: reading.Choices{SplitColumn: "fold", SplitValues: "1=val,*=train"}, want: ones},
	} {
		t.Run(name, func(t *testing.T) {
			dir := layouttest.WriteEmptyFiles(t, "cat/a.png", "dog/b.png", "ox/c.png")
			c.choices.ValData = filepath.Join(layouttest.WriteLayout(t, c.layout), c.path)
			root, err := layout.Open(t.Context(), dir, reading.Options{Choices: c.choices})
			if c.question != "" {
				datatest.WantError(t, err, c.question)
				return
			}
			if err != nil {
				t.Fatal(err)
			}

			if got := listValidationNumbers(t, root); !slices.Equal(got, c.want) {
				t.Errorf("validation images: got %v, want %v", got, c.want)
			}
			if got, want := layouttest.DescribeCounts(root), fmt.Sprint("[cat dog ox] 3 ", len(c.want)); got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		})
	}
}

func TestSplitFlagsOfTheTrainingTableLeaveValDataComplete(t *testing.T) {
	const table = "labels.csv:image,label,fold:v{i}.png,{class},{bit}"
	dir := layouttest.WriteLayout(t, "images/v{i}.png\n"+table)
	other := layouttest.WriteLayout(t, "images/v{i}.png=other\n"+table)
	root, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{ValData: other, SplitColumn: "fold", SplitValues: "1=val,*=train"}})
	if err != nil {
		t.Fatal(err)
	}
	if got, want := layouttest.DescribeCounts(root), "[cat dog ox] 12 24"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestValDataTableLabelsItsOwnImages(t *testing.T) {
	// The same names have other pictures and labels in each folder.
	const flat = "images/v{i}.png=other\nlabels.csv:image,label:v{i}.png,{wrong}"
	const split = "train/v{i}.png=other\nval/v{i}.png=third\ntrain.csv:image,label:v{i}.png,{wrong}\nval.csv:image,label:v{i}.png,{wrong}"
	const rows = ":image,label:v{i}.png,{class}"
	const kaggle = "train/v{i}.png\ntest/v{i}.png=unlabeled\n"

	for name, c := range map[string]struct {
		dataset, other string // layouts; --val-data is in the dataset if other is empty
		path           string // of --val-data
		want           string // the folder of the validation images
	}{
		"names of the dataset":    {flat, "images/v{i}.png\nlabels.csv" + rows, "labels.csv", "images"},
		"paths of the dataset":    {"images/v{i}.png=other\nlabels.csv:image,label:images/v{i}.png,{wrong}", "images/v{i}.png\nlabels.csv:image,label:images/v{i}.png,{class}", "", "images"},
		"foreign paths":           {flat, "images/v{i}.png\nlabels.csv:image,label:/home/me/export/images/v{i}.png,{class}", "", "images"},
		"names of class folders":  {"{wrong}/v{i}.png=other", "images/v{i}.png\nlabels.csv" + rows, "labels.csv", "images"},
		"names of two splits":     {split, "train/v{i}.png=seventh\nval/v{i}.png\nval.csv" + rows, "val.csv", "val"},
		"test table":              {flat, "val/v{i}.png=seventh\ntest/v{i}.png\ntest.csv" + rows, "test.csv", "test"},
		"training table":          {flat, kaggle + "trainLabels.csv:id,label:v{i},{class}", "trainLabels.csv", "train"},
		"table without a split":   {flat, kaggle + "labels.csv" + rows, "labels.csv", "train"},
		"unlabelled test folder":  {flat, kaggle + "train.csv" + rows, "", "train"},
		"unlabelled test table":   {flat, kaggle + "train.csv" + rows + "\ntest.csv:image:v{i}.png", "", "train"},
		"labelled test table":     {flat, "train/v{i}.png=seventh\ntest/v{i}.png\ntrain.csv:image,label:v{i}.png,{wrong}\ntest.csv" + rows, "", "test"},
		"tables beside splits":    {flat, "train/v{i}.png=seventh\nval/v{i}.png\ntrain.csv:image,label:v{i}.png,{wrong}\nval.csv" + rows, "", "val"},
		"test table without val":  {kaggle + "train.csv:image,label:v{i}.png,{wrong}\ntest_labels.csv" + rows, "", "test_labels.csv", "test"},
		"test table of a dataset": {split + "\ntest/v{i}.png\ntest.csv" + rows, "", "test.csv", "test"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := layouttest.WriteLayout(t, c.dataset)
			other := dir
			if c.other != "" {
				other = layouttest.WriteLayout(t, c.other)
			}
			choices := reading.Choices{ValData: filepath.Join(other, c.path)}.RelativeTo(dir)
			root, err := layout.Open(t.Context(), dir, reading.Options{Choices: choices})
			if err != nil {
				t.Fatal(err)
			}

			if got, want := layouttest.DescribeCounts(root), "[cat dog ox] 24 24"; got != want {
				t.Fatalf("got %s, want %s", got, want)
			}
			listValidationNumbers(t, root) // checks the labels
			entries, _ := root.Entries(data.Val)
			if got, want := filepath.Dir(root.Path(entries[0].Name)), filepath.Join(other, c.want); got != want {
				t.Errorf("got images in %s, want %s", got, want)
			}
		})
	}
}

func TestValDataTableNextToOtherImages(t *testing.T) {
	const rows = "val.csv:image,label:v{i}.png,{class}"
	const dataset = "set/{class}/t{i}.png=other\nset/{class}/v{i}.png\n"
	for name, c := range map[string]struct {
		layout, table string
		want          string // the folder of the validation images
	}{
		"another version":      {layout: "large/v{i}.png=third\n" + rows, table: "val.csv", want: "set/cat"},
		"a validation folder":  {layout: "val/v{i}.png=third\n" + rows, table: "val.csv", want: "val"},
		"test images":          {layout: "test/v{i}.png=third\n" + rows, table: "val.csv", want: "set/cat"},
		"a folder of its name": {layout: "clinic/v{i}.png=third\nclinic.csv:image,label:v{i}.png,{class}", table: "clinic.csv", want: "clinic"},
		"another dataset":      {layout: "new/images/v{i}.png=third\nnew/" + rows, table: "new/val.csv", want: "new/images"},
	} {
		t.Run(name, func(t *testing.T) {
			project := layouttest.WriteLayout(t, dataset+c.layout)
			o := reading.Options{Choices: reading.Choices{ValData: filepath.Join(project, c.table)}}
			root, err := layout.Open(t.Context(), filepath.Join(project, "set"), o)
			if err != nil {
				t.Fatal(err)
			}
			entries, _ := root.Entries(data.Val)
			first := slices.IndexFunc(entries, func(e data.Entry) bool { return filepath.Base(e.Name) == "v0.png" })
			if got, want := filepath.Dir(root.Path(entries[first].Name)), filepath.Join(project, c.want); got != want {
				t.Errorf("got images in %s, want %s", got, want)
			}
		})
	}
}

func TestTablesOfOneSplitLabelTheSameFolder(t *testing.T) {
	const images = "set/train/t{i}.png=third\nset/train/v{i}.png\n"
	tablesIn := func(dir, val, prefix string) string {
		return fmt.Sprintf("%[1]strain.csv:image,label:%[3]st{i}.png,{class}\n%[1]s%[2]s:image,label:%[3]sv{i}.png,{class}", dir, val, prefix)
	}
	for name, c := range map[string]struct{ others, dir, val, prefix string }{
		"namesakes next to the tables": {"work/new/v{i}.png=other\n", "work/", "val.csv", ""},
		"paths from the project":       {"", "", "val.csv", "set/train/"},
	} {
		t.Run(name, func(t *testing.T) {
			project := layouttest.WriteLayout(t, images+c.others+tablesIn(c.dir, c.val, c.prefix))
			choices := reading.Choices{Labels: filepath.Join(project, c.dir, "train.csv"), ValData: filepath.Join(project, c.dir, c.val)}
			root, err := layout.Open(t.Context(), filepath.Join(project, "set"), reading.Options{Choices: choices})
			if err != nil {
				t.Fatal(err)
			}
			if got, want := layouttest.DescribeCounts(root), "[cat dog ox] 24 24"; got != want {
				t.Fatalf("got %s, want %s", got, want)
			}
			entries, _ := root.Entries(data.Val)
			if got, want := entries[0].Name, "train/v0.png"; got != want {
				t.Errorf("got the image %s, want %s", got, want)
			}
		})
	}
}

func TestSecondDatasetMayHaveOtherImagesThanTheFirst(t *testing.T) {
	const set = "images/v{i}.png%s\nlabels.csv:image,label:%sv{i}.png,%s"
	for name, c := range map[string]struct {
		prefix, path string
		isInFirst    bool // the image is deleted from the first dataset, and otherwise from the second
	}{
		"more images":     {prefix: "images/", isInFirst: true},
		"a deleted image": {path: "labels.csv"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := layouttest.WriteLayout(t, fmt.Sprintf(set, "=other", c.prefix, "{wrong}"))
			other := layouttest.WriteLayout(t, fmt.Sprintf(set, "", c.prefix, "{class}"))
			if err := os.Remove(filepath.Join(map[bool]string{true: dir, false: other}[c.isInFirst], "images/v0.png")); err != nil {
				t.Fatal(err)
			}
			root, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{ValData: filepath.Join(other, c.path)}})
			if err != nil {
				t.Fatal(err)
			}

			existing := 0
			for _, source := range root.Sources(data.Val) {
				if strings.HasPrefix(source.Path, other) && fspath.Exists(source.Path) {
					existing++
				}
			}
			if want := map[bool]int{true: 24, false: 23}[c.isInFirst]; existing != want {
				t.Errorf("got %d images of the second dataset, want %d", existing, want)
			}
		})
	}
}

func TestClassFileOfAnExportNamesEmbeddedValData(t *testing.T) {
	export := t.TempDir()
	writeNumbered(t, export, "val", "", [3]int{2, 0, 1})
	datatest.WriteFile(t, export, "classes.txt", []byte("dog\nox\ncat\n"))
	dir := t.TempDir()
	var members []datatest.Member
	for i := range 6 {
		image := string(layouttest.DrawImage(nil, i, ""))
		members = append(members, datatest.Member{Name: fmt.Sprint(i, ".png"), Content: image}, datatest.Member{Name: fmt.Sprint(i, ".cls"), Content: fmt.Sprint(i % 3)})
	}
	datatest.WriteFile(t, dir, "train-0.tar", datatest.Tar(t, members...))
	datatest.WriteFile(t, dir, "mp-classes.json", []byte(`["cat", "dog", "ox"]`))

	root, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{ValData: filepath.Join(export, "val")}})
	if err != nil {
		t.Fatal(err)
	}
	if got := listValidationNumbers(t, root); len(got) != 24 {
		t.Errorf("got %d validation images, want 24", len(got))
	}
}

func TestClassFileThatMayCountFromOneIsAQuestion(t *testing.T) {
	export := t.TempDir()
	writeNumbered(t, export, "test", "labels.csv", [3]int{1, 2, 2})
	datatest.WriteFile(t, export, "classes.txt", []byte("dog\nox\ncat\n"))
	_, err := layout.Open(t.Context(), filepath.Join(export, "test"), reading.Options{ModelClasses: []string{"cat", "dog", "ox"}})
	datatest.WantError(t, err, "put each name's number before it")
}

func TestOutsideTableMustNotRelabelTrainingImages(t *testing.T) {
	project := layouttest.WriteLayout(t, "set/{class}/t{i}.png=third\nset/{class}/v{i}.png\nval.csv:image,label:v{i}.png,{wrong}")
	o := reading.Options{Choices: reading.Choices{ValData: filepath.Join(project, "val.csv")}}
	_, err := layout.Open(t.Context(), filepath.Join(project, "set"), o)
	datatest.WantError(t, err, "names training images")
}

// writeNumbered writes 24 images in dir/split. Their labels are in a table, or else are the names of their folders.
func writeNumbered(t *testing.T, dir, split, table string, numbers [3]int) {
	rows := "image,label\n"
	for i := range 24 {
		folder := "images"
		if table == "" {
			folder = strconv.Itoa(numbers[i%3])
		}
		datatest.WriteFile(t, dir, filepath.Join(split, folder, fmt.Sprint(i, ".png")), nil)
		rows += fmt.Sprintf("%d.png,%d\n", i, numbers[i%3])
	}
	if table != "" {
		datatest.WriteFile(t, dir, filepath.Join(split, table), []byte(rows))
	}
}

func TestValDataHasItsOwnNumbering(t *testing.T) {
	const reordered = "dog\nox\ncat\n"
	for name, c := range map[string]struct {
		split, table string            // --val-data is the folder of the split
		files        map[string]string // above it
		numbers      [3]int            // of cat, dog and ox
	}{
		"from 1":          {"", "labels.csv", map[string]string{"classes.txt": reordered}, [3]int{3, 1, 2}},
		"IDs like images": {"", "labels.csv", map[string]string{"classes.csv": "id,name\n0,dog\n1,ox\n2,cat\n"}, [3]int{2, 0, 1}},
		"above the table": {"", "annotations/labels.csv", map[string]string{"classes.txt": reordered}, [3]int{2, 0, 1}},
		"synsets":         {"", "labels.csv", map[string]string{"synsets.txt": reordered}, [3]int{2, 0, 1}},
		"folders":         {"", "", map[string]string{"classes.txt": reordered}, [3]int{2, 0, 1}},
		"one split":       {"val", "labels.csv", map[string]string{"classes.txt": reordered}, [3]int{2, 0, 1}},
		"folders of one":  {"val", "", map[string]string{"classes.txt": reordered}, [3]int{2, 0, 1}},
		"the nearest":     {"val", "labels.csv", map[string]string{"classes.txt": reordered, "val/classes.txt": "cat\ndog\nox\n"}, [3]int{0, 1, 2}},
	} {
		for training, write := range map[string]func(dir string){
			"class folders": func(dir string) {
				for _, class := range []string{"cat", "dog", "ox"} {
					datatest.WriteFile(t, dir, class+"/a.png", nil)
				}
			},
			"numbers": func(dir string) {
				writeNumbered(t, dir, "", "labels.csv", [3]int{0, 1, 2})
				datatest.WriteFile(t, dir, "classes.txt", []byte("cat\ndog\nox\n"))
			},
			"numbered folders": func(dir string) {
				writeNumbered(t, dir, "", "", [3]int{0, 1, 2})
				datatest.WriteFile(t, dir, "dataset.yaml", []byte("classes: [cat, dog, ox]\n"))
			},
		} {
			t.Run(name+"/"+training, func(t *testing.T) {
				dir, other := t.TempDir(), t.TempDir()
				write(dir)
				writeNumbered(t, other, c.split, c.table, c.numbers)
				for file, text := range c.files {
					datatest.WriteFile(t, other, file, []byte(text))
				}

				root, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{ValData: filepath.Join(other, c.split)}})
				if err != nil {
					t.Fatal(err)
				}
				if got := listValidationNumbers(t, root); len(got) != 24 {
					t.Errorf("got %d validation images, want 24", len(got))
				}
			})
		}
	}
}

func TestSplitOfALaterBatchUsesTheClassFileOfItsExport(t *testing.T) {
	for name, c := range map[string]struct {
		split, table, classes string
		want                  string // the class of the label 0
	}{
		"table":    {"val", "labels.csv", "dog\nox\ncat\n", "dog"},
		"folders":  {"test_images", "", "dog\nox\ncat\n", "dog"},
		"no split": {"clinic", "labels.csv", "dog\nox\ncat\n", "cat"},
	} {
		t.Run(name, func(t *testing.T) {
			export := t.TempDir()
			writeNumbered(t, export, c.split, c.table, [3]int{0, 1, 2})
			datatest.WriteFile(t, export, "classes.txt", []byte(c.classes))
			o := reading.Options{ClassOfNumber: map[int]string{0: "cat", 1: "dog", 2: "ox"}}
			root, err := layout.Open(t.Context(), filepath.Join(export, c.split), o)
			if err != nil {
				t.Fatal(err)
			}
			if got := root.Classes()[0]; got != c.want {
				t.Errorf("0 is %s, want %s", got, c.want)
			}
		})
	}
}

func TestNoAnswerLabelsTheNamesakesOfAnotherBatch(t *testing.T) {
	dir := layouttest.WriteLayout(t, "one/images/v{i}.png\ntwo/images/v{i}.png=other\n"+
		"one/labels.csv:image,label:v{i}.png,{class}\ntwo/labels.csv:image,label:v{i}.png,{wrong}")
	_, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{Labels: "two/labels.csv"}})
	datatest.WantError(t, err, "folder1!=one")
	if strings.Contains(err.Error(), "folder1!=two") {
		t.Errorf("an answer leaves out the table's own images: %v", err)
	}
}

func TestSynsetsNameTheNumbersOfEachExport(t *testing.T) {
	write := func(numbers []string, synsets string) string {
		dir := layouttest.WriteLayout(t, "default/v{i}.png")
		rows := ""
		for i := range 24 {
			rows += fmt.Sprintf("v%d.png %s\n", i, numbers[i%3])
		}
		datatest.WriteFile(t, dir, "labels.txt", []byte(rows))
		datatest.WriteFile(t, dir, "synsets.txt", []byte(synsets))
		return dir
	}
	other := write([]string{"2", "0", "1"}, "dog\nox\ncat\n")
	root, err := layout.Open(t.Context(), write([]string{"0", "1", "2"}, "cat\ndog\nox\n"), reading.Options{Choices: reading.Choices{ValData: other}})
	if err != nil {
		t.Fatal(err)
	}
	if got := listValidationNumbers(t, root); len(got) != 24 {
		t.Errorf("got %d validation images, want 24", len(got))
	}
}

func TestMissingValDataIsNamed(t *testing.T) {
	dir := layouttest.WriteEmptyFiles(t, "cat/a.png", "dog/b.png")
	_, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{ValData: filepath.Join(t.TempDir(), "moved")}})
	datatest.WantError(t, err, "moved does not exist; pass the current path")
}

func TestTrainingTableOfValDataIsNoRivalToTheDatasets(t *testing.T) {
	dir := layouttest.WriteLayout(t, "images/v{i}.png=other\nlabels.csv:image,label:v{i}.png,{class}")
	other := layouttest.WriteLayout(t, "train/t{i}.png=third\ntrain/u{i}.png=seventh\nval/w{i}.png\n"+
		"train.csv:image,label:t{i}.png,{class}\ntrain.csv:image,label:u{i}.png,{class}\nval.csv:image,label:w{i}.png,{class}")
	root, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{ValData: other}})
	if err != nil {
		t.Fatal(err)
	}
	if got, want := layouttest.DescribeCounts(root), "[cat dog ox] 24 24"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
