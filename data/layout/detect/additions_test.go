package detect_test

import (
	"os"
	"path/filepath"
	"testing"

	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/layouttest"
	"mp/data/layout/reading"
)

func TestAdditionsToAKnownDatasetStop(t *testing.T) {
	for _, c := range []struct{ dataset, file, text, want string }{
		{"HAM10000", "test.csv", "image_id,dx\nISIC_0000001,dog\nISIC_0000002,ox\n", "test.csv names images"},
		{"Food-101", "food-101/meta/val.txt", "dog/1\nox/2\n", "val.txt names images"},
		{"Food-101", "food-101/images/pizza/99.jpg", "", "no table has a row for 1 image"},
		{"Intel scenes", "seg_val/cat/99.jpg", "", "is not part of Intel scenes"},
	} {
		t.Run(c.file, func(t *testing.T) {
			_, dir := layouttest.BuildFixture(t, publicDatasets()[c.dataset])
			datatest.WriteFile(t, dir, c.file, []byte(c.text))
			_, err := layout.Open(t.Context(), dir, reading.Options{})
			datatest.WantError(t, err, c.want)
		})
	}
}

func TestFilesOfLabellingToolsStopClassFolders(t *testing.T) {
	for _, file := range []string{"annotations.xml", "export.ndjson", "output.manifest", "Annotations V2.xlsx", "Leeds/ann/1.jpg.json"} {
		t.Run(file, func(t *testing.T) {
			dir := layouttest.WriteEmptyFiles(t, "Leeds/1.jpg", "Leeds/2.jpg", "York/3.jpg", "York/4.jpg", file)
			_, err := layout.Open(t.Context(), dir, reading.Options{})
			datatest.WantError(t, err, file+" may have the labels")
		})
	}
}

func TestChosenTableAlsoLabelsTheValidationFolder(t *testing.T) {
	m, dir := layouttest.BuildFixture(t, func(m *layouttest.Fixture, s layouttest.Sample) {
		m.Choices = reading.Choices{Labels: "fixed.csv", ValData: "later"}
		folder := map[string]string{"train": "first", "val": "later"}[s.TwoWay]
		m.AddImage(s.TwoWay, s.Class, "%s/%s/%d.jpg", folder, []string{"cat", "dog"}[s.I/4%2], s.I)
		m.AddRow("fixed.csv", "image,label", "%d.jpg,%s", s.I, s.Class)
	})
	want := m.Check(t, dir).Description()

	// Evaluation and workers repeat the run's flags.
	if err := os.Remove(filepath.Join(dir, "dataset.yaml")); err != nil {
		t.Fatal(err)
	}
	again, err := layout.Open(t.Context(), dir, reading.Options{Choices: m.Choices, IsRecorded: true})
	if err != nil {
		t.Fatal(err)
	}
	if got := again.Description(); got != want {
		t.Errorf("the run's reading is repeated as\n%swant\n%s", got, want)
	}
}
