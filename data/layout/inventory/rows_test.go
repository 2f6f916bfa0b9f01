package inventory_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/layouttest"
	"mp/data/layout/reading"
)

func TestRowsFindTheirImages(t *testing.T) {
	for name, c := range map[string]struct {
		file, header, row string // {folder} and {n} identify an image
		images            int    // in each of 12 folders
	}{
		"folder and file":     {"images/batch{folder}/{n}.png", "folder,filename,label", "batch{folder},{n}.png,{class}", 5},
		"with a final slash":  {"images/batch{folder}/{n}.png", "dir,file,label", "images/batch{folder}/,{n}.png,{class}", 5},
		"in a long table":     {"images/batch{folder}/{n}.png", "folder,filename,label", "batch{folder},{n}.png,{class}", 400},
		"patient and slice":   {"images/P{folder}/{n}.png", "patient,slice,label", "P{folder},{n},{class}", 5},
		"numbered patients":   {"images/{folder}/{n}.png", "patient,slice,label", "{folder},{n},{class}", 5},
		"class folders":       {"{class}/{n in class}.png", "file,label,split", "{n in class}.png,{class},{split}", 5},
		"scientific notation": {"images/{i}.png", "id,label", "{scientific},{class}", 5},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			table := []byte(c.header + "\n")
			want := map[string]string{}
			inClass := map[string]int{}
			for i := range 12 * c.images {
				inClass[classOf(i)]++
				fill := strings.NewReplacer("{folder}", fmt.Sprint(i/c.images+1), "{n}", fmt.Sprint(i%c.images+1), "{i}", fmt.Sprint(i),
					"{class}", classOf(i), "{n in class}", fmt.Sprint(inClass[classOf(i)]), "{scientific}", fmt.Sprintf("%.18e", float64(i)),
					"{split}", []string{"val", "train", "train", "train", "train"}[i%5]).Replace
				datatest.WriteFile(t, dir, fill(c.file), nil)
				table = append(table, fill(c.row)+"\n"...)
				want[fill(c.file)] = classOf(i)
			}
			datatest.WriteFile(t, dir, "labels.csv", table)

			if got := listLabels(layouttest.OpenWithAnswers(t, dir)); !maps.Equal(got, want) {
				t.Errorf("got %d labelled images, want %d with the labels of their rows", len(got), len(want))
			}
		})
	}
}

func TestTablesAfterEverydayEdits(t *testing.T) {
	const rows = ":file,label:v{i}.png,{class}"
	for name, c := range map[string]struct {
		layout  string
		answers []string
		want    string
	}{
		"labels of np.savetxt": {layout: "images/v{i}.png\nlabels.csv:file,label:v{i}.png,{bit}.000000000000000000e+00", want: "[0 1] 24"},
		"a backup copy":        {layout: "images/v{i}.png\nlabels.csv" + rows + "\nlabels_backup.csv" + rows, want: "[cat dog ox] 24"},
		"a test folder was added": {
			layout: "images/v{i}.png\ntest/v{i}.png=other\nlabels.csv" + rows + "\ntest.csv:file,label:v{i}.png,{wrong}", want: "[cat dog ox] 24 24",
		},
		"a test folder was removed": {
			layout:  "train/v{i}.png\ntrain/w{i}.png=other\ntrain.csv" + rows + "\ntrain.csv:file,label:w{i}.png,{class}\ntest.csv:file,label:v{i}.png,{wrong}",
			answers: []string{"--ignore test.csv"}, want: "[cat dog ox] 48",
		},
		"a folder of rejects": {
			layout:  "images/v{i}.png\nimages/_trash/w{i}.png=other\nlabels.csv" + rows + "\nlabels.csv:file,label:w{i}.png,{class}",
			answers: []string{"--filter 'folder2!=_trash'"}, want: "[cat dog ox] 24",
		},
	} {
		t.Run(name, func(t *testing.T) {
			root := layouttest.OpenWithAnswers(t, layouttest.WriteLayout(t, c.layout), c.answers...)
			if got := layouttest.DescribeCounts(root); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
		})
	}
}

func TestNoAnswerPutsTrainingLabelsOnTestImages(t *testing.T) {
	dir := layouttest.WriteLayout(t, "images/train/{i}.png\nimages/test/{i}.png=other\ntrain.csv:file,label:{i}.png,{class}")
	datatest.WriteFile(t, dir, "dataset.yaml", []byte("train:\n  images: images\n  labels: train.csv\n"))
	_, err := layout.Open(t.Context(), dir, reading.Options{})
	datatest.WantError(t, err, "folder2!=test")
	if strings.Contains(err.Error(), "!=train") {
		t.Errorf("got %v, want no answer that leaves out the training images", err)
	}
}

func TestCorrectedLabelsAreToldFromThoseOfOtherImages(t *testing.T) {
	const images = 400
	rare := func(period int) func(int) string {
		return func(i int) string { return map[bool]string{true: "dog", false: "cat"}[i%period == 0] }
	}
	corrected := func(i int) string { return classOf(i + map[bool]int{true: 1}[i%40 == 0]) }

	for name, c := range map[string]struct {
		train, test func(i int) string
		answers     []string
	}{
		"unrelated and imbalanced": {rare(20), rare(23), []string{"--ignore test.csv"}},
		"corrected":                {classOf, corrected, nil},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			train := []byte("file,label\n")
			test := []byte("file,label\n")
			for i := range images {
				datatest.WriteFile(t, dir, fmt.Sprintf("train/%d.png", i), layouttest.DrawImage(nil, i, ""))
				train = fmt.Appendf(train, "%d.png,%s\n", i, c.train(i))
				if i < images/2 {
					test = fmt.Appendf(test, "%d.png,%s\n", i, c.test(i))
				}
			}
			datatest.WriteFile(t, dir, "train.csv", train)
			datatest.WriteFile(t, dir, "test.csv", test)

			root := layouttest.OpenWithAnswers(t, dir, c.answers...)
			if got, want := root.ValidatesOnTest(), c.answers == nil; got != want {
				t.Errorf("validates on test.csv: got %v, want %v", got, want)
			}
		})
	}
}
