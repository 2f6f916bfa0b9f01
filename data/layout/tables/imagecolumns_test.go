package tables_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"mp/data"
	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/layouttest"
	"mp/data/layout/reading"
)

// writeNumbered writes images/1.png to images/12.png, of which the first four are cats, and a table whose
// row n is about image 13-n. In row, {row}, {image} and {class} stand for these.
func writeNumbered(t *testing.T, header, row string) string {
	dir := t.TempDir()
	text := header + "\n"
	for n := 1; n <= 12; n++ {
		datatest.WriteFile(t, dir, fmt.Sprintf("images/%d.png", n), nil)
		class := map[bool]string{true: "cat", false: "dog"}[13-n <= 4]
		text += strings.NewReplacer("{row}", fmt.Sprint(n), "{image}", fmt.Sprint(13-n), "{class}", class).Replace(row) + "\n"
	}
	datatest.WriteFile(t, dir, "labels.csv", []byte(text))
	return dir
}

func openLabels(t *testing.T, dir string, o reading.Options) []string {
	t.Helper()
	o.ValSplit = "none"
	r, err := layout.Open(t.Context(), dir, o)
	if err != nil {
		t.Fatal(err)
	}
	return layouttest.LabeledNames(t, r, data.Train)
}

func TestImageColumnMayHaveAnyFormOfPath(t *testing.T) {
	for _, cell := range []string{
		"/home/me/photos/{image}.png", `D:\photos\{image}.png`, "/home/me/photos/{image}", "s3://bucket/a%20b/{image}.png?sig=1",
		"/data/local-files/?d={image}.png", "/data/upload/3/0a1b2c3d-{image}.png", "/storage-data/uploaded/?filepath=upload/3/0a1b2c3d-{image}.png", "{image}",
	} {
		t.Run(cell, func(t *testing.T) {
			dir := writeNumbered(t, "id,image,label", "{row},"+cell+",{class}")
			for column, want := range map[string]string{"image": "cat", "id": "dog"} {
				got := openLabels(t, dir, reading.Options{Choices: reading.Choices{ImageColumn: column}})
				layouttest.WantStrings(t, "--image-column "+column, got[:1], want+": images/1.png")
			}
		})
	}
}

func TestColumnsThatMatchDifferentFilesAreAQuestion(t *testing.T) {
	for header, row := range map[string]string{
		"id,nr":       "{row},{image}",
		"id,image_id": "{row},{image}",
		"id,image":    "{row},/home/me/{image}.jpg",
		"id,url":      "{row},https://example.org/a/{image}.png",
		"id,photo":    "{row},https://example.org/a%20b/{image}.png?sig=1",
		"file,source": "{row}.png,/home/me/{image}.png",
	} {
		t.Run(header, func(t *testing.T) {
			dir := writeNumbered(t, header+",label", row+",{class}")
			_, err := layout.Open(t.Context(), dir, reading.Options{})
			question, ok := errors.AsType[*reading.AmbiguityError](err)
			if !ok {
				t.Fatalf("got %v, want a question", err)
			}

			var offered []string
			for _, a := range question.Alternatives {
				offered = append(offered, a.Flags[0].Value)
			}
			slices.Sort(offered)
			layouttest.WantStrings(t, "columns", offered, strings.Split(header, ",")...)
			got := openLabels(t, dir, reading.Options{Choices: reading.Choices{ImageColumn: offered[1]}})
			layouttest.WantStrings(t, "first image", got[:1], "cat: images/1.png")
		})
	}
}

func TestRowOfDeletedImageDoesNotLabelItsNamesake(t *testing.T) {
	dir := layouttest.WriteEmptyFiles(t, "images/a/2.png", "images/a/3.png", "images/b/1.png", "images/b/2.png")
	datatest.WriteFile(t, dir, "labels.csv", []byte("/x/a/1.png,cat\n/x/a/2.png,cat\n/x/a/3.png,dog\n/x/b/2.png,dog\n"))
	r, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{Labels: "labels.csv"}, IsRecorded: true})
	if err != nil {
		t.Fatal(err)
	}
	layouttest.WantStrings(t, "left out", r.Skipped(),
		"1 listed image missing, such as x/a/1.png; each counts as unreadable (--skip-bad)", "1 image not in any list, such as images/b/1.png")
}

func formatTask(image string, annotations ...string) string {
	return fmt.Sprintf(`{"id": 1, "annotations": [%s], "data": {"image": "/data/upload/1/0a1b2c3d-%s"}}`, strings.Join(annotations, ","), image)
}

func formatAnnotation(annotator int, choices, more string) string {
	return fmt.Sprintf(`{"completed_by": %d, "result": [{"from_name": "kind", "type": "choices", "value": {"choices": [%s]}}]%s}`, annotator, choices, more)
}

func TestLabelStudioAnnotators(t *testing.T) {
	write := func(more string) string {
		dir := layouttest.WriteEmptyFiles(t, "my photo (1).jpg", "2.jpg", "3.jpg", "4.jpg", "5.jpg")
		cat := formatAnnotation(1, `"cat"`, "")
		dog := formatAnnotation(1, `"dog"`, "")
		otherDog := formatAnnotation(2, `"dog"`, more)
		tasks := []string{
			formatTask("my_photo_1.jpg", cat, otherDog), formatTask("2.jpg", cat, otherDog), formatTask("3.jpg", cat), formatTask("4.jpg", dog), formatTask("5.jpg"),
		}
		datatest.WriteFile(t, dir, "project-1.json", []byte("["+strings.Join(tasks, ",\n")+"]"))
		return dir
	}

	t.Run("disagree", func(t *testing.T) {
		r := layouttest.OpenWithAnswers(t, write(""), "--filter annotator=1")
		layouttest.WantStrings(t, "counts", []string{layouttest.DescribeCounts(r)}, "[cat dog] 4")
	})
	t.Run("ground truth", func(t *testing.T) {
		got := openLabels(t, write(`, "ground_truth": true`), reading.Options{})
		layouttest.WantStrings(t, "images", got, "dog: 2.jpg", "cat: 3.jpg", "dog: 4.jpg", "dog: my photo (1).jpg")
	})
	t.Run("cancelled", func(t *testing.T) {
		got := openLabels(t, write(`, "was_cancelled": true`), reading.Options{})
		layouttest.WantStrings(t, "images", got, "cat: 2.jpg", "cat: 3.jpg", "dog: 4.jpg", "cat: my photo (1).jpg")
	})
}

func TestExportsWithoutOneClassPerImageAreRefused(t *testing.T) {
	const header = "annotation_id,annotator,choice,id,image\n"
	for _, c := range []struct{ file, text, want string }{
		{"export.json", "[" + formatTask("1.jpg", formatAnnotation(1, `"cat", "dog"`, "")) + "]", "1.jpg has several lines or values"},
		{"export.json", "[" + formatTask("1.jpg", formatAnnotation(1, `"cat"`, "")), "truncated"},
		{"export.csv", header + `1,1,"{""choices"": [""cat"", ""dog""]}",1,1.jpg`, "1.jpg has several lines or values"},
		{"export.csv", header + "1,1,cat,1,/x/a.jpg\n2,1,dog,2,/x/b.jpg", "no images are named in export.csv"},
		{"labels.json", `{"classes": ["cat", "dog"], "labels": {"1": 0, "2": 2}}`, "2 has the label 2"},
		{"labels.json", `{"classes": null, "labels": {"1": ["cat", "dog"]}}`, "1 has 2 labels"},
		{"labels.json", `{"labels": {"1": [{"label": "cat", "bounding_box": [0, 0, 1, 1]}]}}`, "1 has a bounding box"},
	} {
		t.Run(c.want, func(t *testing.T) {
			dir := layouttest.WriteEmptyFiles(t, "1.jpg", "2.jpg")
			datatest.WriteFile(t, dir, c.file, []byte(c.text))
			_, err := layout.Open(t.Context(), dir, reading.Options{})
			datatest.WantError(t, err, c.want)
		})
	}
}

func TestFiftyOneIndicesMayBeSavedAsText(t *testing.T) {
	dir := layouttest.WriteEmptyFiles(t, "1.jpg", "2.jpg", "3.jpg")
	datatest.WriteFile(t, dir, "labels.json", []byte(`{"classes": ["dog", "cat"], "labels": {"1": "0", "2": 1.0, "3": "cat"}}`))
	layouttest.WantStrings(t, "images", openLabels(t, dir, reading.Options{}), "dog: 1.jpg", "cat: 2.jpg", "cat: 3.jpg")
}

// FuzzExports checks that any JSON file gives either ErrData or labelled images.
func FuzzExports(f *testing.F) {
	f.Add(`{"classes": ["cat", "dog"], "labels": {"1": 0, "2": {"label": 1}}}`)
	f.Add("[" + formatTask("1.jpg", formatAnnotation(1, `"cat"`, "")) + "," + formatTask("2.jpg", formatAnnotation(1, `"dog"`, "")) + "]")
	dir := layouttest.WriteEmptyFiles(f, "1.jpg", "2.jpg")
	f.Fuzz(func(t *testing.T, text string) {
		datatest.WriteFile(t, dir, "labels.json", []byte(text))
		r, err := layout.Open(t.Context(), dir, reading.Options{})
		if err != nil && !errors.Is(err, data.ErrData) {
			t.Errorf("error %v is not ErrData", err)
		}
		if err == nil && len(r.Classes()) == 0 {
			t.Errorf("%q has no classes", text)
		}
	})
}
