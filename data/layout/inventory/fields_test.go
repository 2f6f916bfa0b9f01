package inventory_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"

	"mp/data"
	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/layouttest"
	"mp/data/layout/reading"
)

func TestNestedJSONKeysAreFields(t *testing.T) {
	m, dir := layouttest.BuildFixture(t, func(m *layouttest.Fixture, s layouttest.Sample) {
		m.AddImage(s.TwoWay, s.Class, "%d.png", s.I)
		m.AddRow("metadata.jsonl", "", `{"file": "%d.png", "label": %q, "meta": {"split": %q}}`, s.I, s.Class, s.TwoWay)
	})
	m.Check(t, dir)
	_, dir = layouttest.BuildFixture(t, func(m *layouttest.Fixture, s layouttest.Sample) {
		m.AddImage(s.TwoWay, s.Class, "%s/%d.png", s.Class, s.I)
		m.AddRow(fmt.Sprintf("%s/%d.json", s.Class, s.I), "", `{"meta": {"split": %q}}`, s.TwoWay)
	})
	if got := layouttest.DescribeCounts(layouttest.OpenWithAnswers(t, dir, "--split-column sidecar.json:meta.split")); got != "[cat dog ox] 27 9" {
		t.Errorf("got %s, want 27 training and 9 validation images", got)
	}
}

func TestChosenLabelMayBeANestedKey(t *testing.T) {
	m, dir := layouttest.BuildFixture(t, func(m *layouttest.Fixture, s layouttest.Sample) {
		m.AddImage(s.TwoWay, s.Class, "%d.png", s.I)
		m.AddRow("all.jsonl", "", `{"file": "%d.png", "split": %q, "annotation": {"displayName": %q, "id": 7}}`, s.I, s.TwoWay, s.Class)
	})
	_, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{Labels: "all.jsonl"}})
	datatest.WantError(t, err, "--label-column annotation.KEY")

	root, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{Labels: "all.jsonl", LabelColumn: "annotation.displayName"}})
	if err != nil {
		t.Fatal(err)
	}
	if got := layouttest.DescribeCounts(root); got != "[cat dog ox] 27 9" {
		t.Errorf("got %s, want three classes with 27 training and 9 validation images", got)
	}
	for _, description := range []string{root.Description(), "labels: all.jsonl\nlabel-column: annotation.displayName\n"} {
		datatest.WriteFile(t, dir, "dataset.yaml", []byte(description))
		m.Check(t, dir)
	}
}

func TestParquetListsAreFields(t *testing.T) {
	type row struct {
		Image    []byte   `parquet:"image"`
		Category string   `parquet:"category"`
		Labels   []string `parquet:"labels,list"`
	}
	var rows []row
	for i := range 24 {
		rows = append(rows, row{layouttest.DrawImage(nil, i, ""), []string{"AP", "PA"}[i%2], [][]string{{"mass"}, {"edema"}, {"mass", "edema"}}[i%3]})
	}
	dir := t.TempDir()
	if err := parquet.WriteFile(filepath.Join(dir, "train.parquet"), rows); err != nil {
		t.Fatal(err)
	}
	if got := layouttest.DescribeCounts(layouttest.OpenWithAnswers(t, dir, "--label-column labels")); got != "[edema mass mass|edema] 24" {
		t.Errorf("got %s, want a class for each combination", got)
	}
}

func TestParquetNullsAndDecimals(t *testing.T) {
	type row struct {
		Image []byte `parquet:"image,optional"`
		Label int32  `parquet:"label"`
		Dose  int32  `parquet:"dose,decimal(1:5)"`
	}
	rows := []row{{}}
	for i := range int32(24) {
		rows = append(rows, row{layouttest.DrawImage(nil, int(i), ""), i % 2, i % 2 * 10})
	}
	dir := t.TempDir()
	if err := parquet.WriteFile(filepath.Join(dir, "train.parquet"), rows); err != nil {
		t.Fatal(err)
	}
	summary := strings.Join(layouttest.MustOpen(t, dir, "none").Summary(), "\n")
	if !strings.Contains(summary, "training    24 images") || !strings.Contains(summary, "1 listed image missing") {
		t.Errorf("want 24 images and a missing one:\n%s", summary)
	}
	_, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{LabelColumn: "dose"}})
	datatest.WantError(t, err, "DECIMAL(5,1)")
}

func TestFieldsHaveRolesAndRules(t *testing.T) {
	dir := layouttest.WriteLayout(t, "{split}/{i}.png\nlabels.csv:file,label,site,patient:{i}.png,{class},{style},p{group}")
	r, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{GroupColumn: "patient"}})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, f := range r.Fields() {
		got = append(got, f.Name+" "+f.Role+" "+f.Rule)
	}
	layouttest.WantStrings(t, "fields", got, "folder1 split standard", "prefix ignored unused", "suffix ignored constant", "extension ignored constant",
		"label label standard", "site ignored unused", "patient group flag")
}

func TestCountsOmitMissingFiles(t *testing.T) {
	for _, layout := range []string{
		"my {i}.png\nlabels.csv:file,label:my%20{i}.png,{class}\nlabels.csv::gone{i}.png,{class}",
		"train/{i}.png\ntrain.txt::train/{i}.png {bit}\ntrain.txt::train/gone{i}.png {bit}",
	} {
		dir := layouttest.WriteLayout(t, layout)
		datatest.WriteFile(t, dir, "categories.txt", []byte("a 0\nb 1\n"))
		summary := strings.Join(layouttest.MustOpen(t, dir, "none").Summary(), "\n")
		if !strings.Contains(summary, "training    24 images") || !strings.Contains(summary, "24 listed images missing") {
			t.Errorf("want 24 images and 24 missing ones:\n%s", summary)
		}
	}
}

func TestFolderLevelIsAGroup(t *testing.T) {
	dir := layouttest.WriteLayout(t, "{class}/patient{group}/{i}.png\n{class}/patient{group}/{i}0{i}.png=other")
	datatest.WriteFile(t, dir, "dataset.yaml", []byte("labels: folders\n"))
	if summary := strings.Join(layouttest.MustOpen(t, dir, "").Summary(), "\n"); !strings.Contains(summary, "--group-column folder2") {
		t.Errorf("the summary does not suggest the group:\n%s", summary)
	}
	r, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{GroupColumn: "folder2"}, ValSplit: "40%"})
	if err != nil {
		t.Fatal(err)
	}
	splitOf := map[string]data.Split{}
	for _, split := range []data.Split{data.Train, data.Val} {
		for _, name := range layouttest.LabeledNames(t, r, split) {
			patient := strings.Split(name, "/")[1]
			if other, ok := splitOf[patient]; ok && other != split {
				t.Errorf("%s is in both splits", patient)
			}
			splitOf[patient] = split
		}
	}
}
