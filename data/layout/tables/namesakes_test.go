package tables_test

import (
	"fmt"
	"strings"
	"testing"

	"mp/data"
	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/layouttest"
	"mp/data/layout/reading"
)

// formatNumbered formats the numbers from 0 to n-1. {class} stands for cat if the number is even, and otherwise for dog.
func formatNumbered(n int, format string) (lines []string) {
	for i := range n {
		lines = append(lines, strings.ReplaceAll(fmt.Sprintf(format, i), "{class}", []string{"cat", "dog"}[i%2]))
	}
	return lines
}

func writeTable(t *testing.T, dir, name, header string, rows []string) {
	datatest.WriteFile(t, dir, name, []byte(header+"\n"+strings.Join(rows, "\n")+"\n"))
}

func TestPathsOfAnotherSplitAreMissing(t *testing.T) {
	for _, folder := range []string{"/kaggle/input/x/val", "val", "https://example.org/valid_images", "/x/val/images"} {
		t.Run(folder, func(t *testing.T) {
			dir := layouttest.WriteEmptyFiles(t, formatNumbered(12, "images/train/%d.png")...)
			writeTable(t, dir, "train.csv", "path,label", formatNumbered(12, "/kaggle/input/x/train/%d.png,{class}"))
			writeTable(t, dir, "val.csv", "path,label", formatNumbered(4, folder+"/%d.png,{class}"))
			for _, labels := range []string{"", "train.csv"} {
				_, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{Labels: labels}})
				datatest.WantError(t, err, "val.csv contains no labelled validation image")
			}
		})
	}
}

func TestFolderThatWasNotCopiedLabelsNoNamesakes(t *testing.T) {
	dir := layouttest.WriteEmptyFiles(t, formatNumbered(12, "images/a/%d.png")...)
	writeTable(t, dir, "labels.csv", "path,label", append(formatNumbered(11, "/x/a/%d.png,{class}"), "/x/b/1.png,dog", "/x/b/11.png,cat"))
	r, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{Labels: "labels.csv"}, ValSplit: "none"})
	if err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(r.Skipped(), "; "); !strings.Contains(got, "2 listed images missing") {
		t.Errorf("skipped %q, want both rows of b", got)
	}
}

func TestDeletedTrainingImageIsNotItsNamesakeInTest(t *testing.T) {
	for _, table := range []string{"train.csv", "train_labels.csv"} {
		t.Run(table, func(t *testing.T) {
			dir := layouttest.WriteEmptyFiles(t, append(formatNumbered(11, "train/%d.png"), formatNumbered(12, "test/%d.png")...)...)
			writeTable(t, dir, table, "image,label", formatNumbered(12, "%d.png,{class}"))
			r, err := layout.Open(t.Context(), dir, reading.Options{ValSplit: "none"})
			if err != nil {
				t.Fatal(err)
			}
			if got := len(r.Sources(data.Train)); got != 11 {
				t.Errorf("got %d training images, want 11", got)
			}
			if got := strings.Join(r.Skipped(), "; "); !strings.Contains(got, "11.png") {
				t.Errorf("skipped %q, want 11.png", got)
			}
		})
	}
}

func TestIDsMayLackLeadingZeros(t *testing.T) {
	for name, row := range map[string]string{"%04d.png": "%d,{class}", "%02d.png": "%d,{class}", "%03d.png": "%d.0,{class}"} {
		t.Run(name, func(t *testing.T) {
			dir := layouttest.WriteEmptyFiles(t, formatNumbered(30, "train/"+name)...)
			writeTable(t, dir, "train.csv", "image_id,label", formatNumbered(30, row))
			layouttest.WantStrings(t, "images", openLabels(t, dir, reading.Options{Choices: reading.Choices{ImageColumn: "image_id"}}), formatNumbered(30, "{class}: train/"+name)...)
		})
	}
}

func TestTaxonomyWithOneChoiceIsALabel(t *testing.T) {
	const result = `{"taxonomy": [["pet", "{class}"]]}`
	task := `{"data": {"image": "%d.png"}, "annotations": [{"result": [{"from_name": "kind", "value": ` + result + `}]}]}`
	minimal := `{"annotation_id": 1, "annotator": 1, "image": "%d.png", "kind": [` + result + `]}`
	row := `1,1,%d.png,"[` + strings.ReplaceAll(result, `"`, `""`) + `]"`
	for name, text := range map[string]string{
		"full.json":  "[" + strings.Join(formatNumbered(6, task), ",") + "]",
		"min.json":   "[" + strings.Join(formatNumbered(6, minimal), ",") + "]",
		"export.csv": "annotation_id,annotator,image,kind\n" + strings.Join(formatNumbered(6, row), "\n"),
	} {
		t.Run(name, func(t *testing.T) {
			dir := layouttest.WriteEmptyFiles(t, formatNumbered(6, "%d.png")...)
			datatest.WriteFile(t, dir, name, []byte(text))
			layouttest.WantStrings(t, "images", openLabels(t, dir, reading.Options{}), formatNumbered(6, "pet/{class}: %d.png")...)
		})
	}
}

func TestUnlabeledColumnIsAQuestion(t *testing.T) {
	dir := layouttest.WriteEmptyFiles(t, formatNumbered(12, "train/im%d.jpg")...)
	var rows []string
	for i := range 12 {
		rows = append(rows, fmt.Sprintf("im%d.jpg, %s", i, []string{"1, 0, 0", "0, 1, 0", "0, 0, 1"}[i%3]))
	}
	writeTable(t, dir, "train/_classes.csv", "filename, Unlabeled, cat, dog", rows)

	for answer, want := range map[string]string{"--filter Unlabeled=0": "[cat dog]", "--label-column Unlabeled,cat,dog": "[Unlabeled cat dog]"} {
		layouttest.WantStrings(t, answer, []string{fmt.Sprint(layouttest.OpenWithAnswers(t, dir, answer).Classes())}, want)
	}
}

func TestDeletedImageIsNotItsNamesakeAtTheTop(t *testing.T) {
	dir := layouttest.WriteEmptyFiles(t, append(formatNumbered(11, "new/images/%d.png"), formatNumbered(12, "images/%d.png")...)...)
	writeTable(t, dir, "new/labels.csv", "path,label", formatNumbered(12, "images/%d.png,{class}"))
	_, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{Labels: "new/labels.csv"}, ValSplit: "none"})
	datatest.WantError(t, err, "matches several images")
}
