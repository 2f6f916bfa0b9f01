package check_test

import (
	"strings"
	"testing"

	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/layouttest"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
)

// An answer gives the right dataset, and so does the description that it produces.
func TestAnswersToQuestions(t *testing.T) {
	const flat, folders, pets = "{i}.png\n", "{class}/{i}.png\n", "[cat dog ox] "
	for _, c := range []struct {
		layout string
		want   string
	}{
		{folders + "{class}/{i}_mask.png=mask", pets + "24"},
		{folders + "{class}/{i}_mask.png=mask", pets + "48"},
		{"x/{class}/images/{i}.png\nx/{class}/masks/{i}.png=mask", pets + "24"},
		{"x/{class}/{i}.png\nx/x/{class}/{i}.png", pets + "24"},
		{"DATA/{bit}/{i}.png\nTEST/t{i}.png=other", "[0 1] 24"},
		{"color/{class}/{i}.png\nfaded/{class}/{i}.png", pets + "24"},
		{"{style}/{class}/video{group}/{i}.png", pets + "24"},
		{"{class}/{split}_{i}.png\n{class}/{split}_{i}_gt.png=mask", pets + "18 6"},
		{folders + "meta.csv:file,fold:{i}.png,{bit}", pets + "12 12"},
		{flat + "labels.csv:file,label,in_test_set:{i}.png,{class},{bit}", pets + "12 12"},
		{flat + "labels.csv:file,label,split:{i}.png,{class},{bit}", pets + "12 12"},
		{flat + "labels.csv:file,label:{i}.png,{tags}", "[cat dog] 16"},
		{"a/{i}.png\nmasks/{i}.png=mask\nlabels.csv:file,label:{i},{class}", pets + "24"},
		{folders + "{class}_gt/{i}.png=mask", pets + "24"},
		{"{class}/img_{i}.png\n{class}/m_{i}.png=mask", pets + "24"},
		{folders + "{class}/{i}_1.png", pets + "24"},
		{"{class}_{split}/{i}.png", pets + "18 6"},
		{"{class}/p{i}/1.png\npatients.csv:patient,set:p{i},{split}", pets + "18 6"},
		{"{class}/00{i}_a.png\ncohort.csv:id,fold:{i},{bit}", pets + "12 12"},
		{
			flat + "labels.csv:file,label,case:{i}.png,{class},c{i}\ncases.csv:case,set:c{i},{split}", pets + "18 6",
		},
		{"p{i}/1.png\np{i}/2.png=other\nclinical.csv:patient_id,finding:p{i},{class}", pets + "48"},
		{folders + "{split}list.txt::{class}/{i}.png", pets + "18 6"},
		{"{class}/{split}/video{i}/{i}.png", pets + "18 6"},
		{folders + "{class}/aug_9{i}.png=other", pets + "24"},
		{folders + "{split}_1.txt::{i}.png\n{split}_2.txt::{i}.png", pets + "18 6"},
		{"all/{split}/{class}/{i}.png\nmore/{class}/m{i}.png=other", pets + "18 6"},
		{"{class}/isic_{split}_{i}_x.png", pets + "18 6"},
		{"{class}/{i}_img_n{i}.png\n{class}/{i}_mask_n{i}.png=mask", pets + "24"},
		{folders + "outlines/{i}.png=mask", pets + "24"},
		{folders + "test_images/t{i}.png=other", pets + "24"},
		{folders + "splits.yaml::{i}", pets + "24"},
		{flat + "m{i}.png=mask\nlabels.csv:mask_name,scan,label:m{i}.png,{i}.png,{class}", pets + "24"},
		{flat + "{i}.txt::{class}", pets + "24"},
		{folders + "results/{class}/{i}.png", "[cat dog ox results] 48"},
		{"{class}/p{i}/scan.png\n{class}/p{i}/roi.png=mask", pets + "24"},
		{"mask/a{i}.png\nno_mask/{i}.png=other\nmasks/{i}.png=mask", "[mask no_mask] 48"},
		{"{split}/i{i}.png\ngt/{split}/i{i}.png=mask\nlabels.csv:file,url,label:i{i},u{i},{class}\ngt/m{i}.png=mask", pets + "18 6"},
		{"seg_{split}/{class}/{i}.png\nseg_train - Copy/{class}/{i}.png", pets + "18 6"},
		{"{split}/{i}.png\nold/{split}/{i}.png\nold/m{i}.png\nlabels.csv:file,url,label:{i},u{i},{class}", pets + "18 6"},
		{folders + "Annotations/annotation_{i}.mat", pets + "24"},
		{folders + "train_test_split.h5", pets + "24"},
		{
			folders + "unsorted/u{i}.png=other\nlabels.csv:file,label:{i}.png,{wrong}", pets + "24",
		},
		{"{letter}/session{bit}/{i}.png", "[A B C] 24"},
	} {
		t.Run(c.layout, func(t *testing.T) {
			dir := layouttest.WriteLayout(t, c.layout)
			r := layouttest.OpenWithOutcome(t, dir, c.want)
			datatest.WriteFile(t, dir, naming.DescriptionFile, []byte(r.Description()))
			if again := layouttest.MustOpen(t, dir, ""); layouttest.DescribeCounts(again) != c.want || again.Description() != r.Description() {
				t.Errorf("the description\n%sgives %s", r.Description(), layouttest.DescribeCounts(again))
			}
		})
	}
}

// A flag that selects the class folders is not questioned about them.
func TestExplicitClassFoldersStand(t *testing.T) {
	for _, c := range []struct{ extra, labels, want string }{
		{"results/{class}/{i}.png", reading.ByFolders, "[cat dog ox results] 48"},
		{"unsorted/u{i}.png=other", reading.ByFolders, "[cat dog ox unsorted] 48"},
		{"test/t{i}.png=other", reading.ByFolders, "[cat dog ox test] 48"},
		{"unsorted/u{i}.png=other", reading.ByParent, "[cat dog ox unsorted] 48"},
	} {
		r, err := layout.Open(t.Context(), layouttest.WriteLayout(t, "{class}/{i}.png\n"+c.extra), reading.Options{Choices: reading.Choices{Labels: c.labels}})
		if err != nil {
			t.Errorf("%s: %v", c.extra, err)
		} else if summary := strings.Join(r.Summary(), "\n"); layouttest.DescribeCounts(r) != c.want || !strings.Contains(summary, "would be a class") {
			t.Errorf("%s: want %s with a note:\n%s", c.extra, c.want, summary)
		}
	}
}

func TestClassNamedTrainWithValData(t *testing.T) {
	dir := layouttest.WriteLayout(t, "train/day{bit}/{i}.png\nbus/b{i}.png=other\nlabels.csv:file,label:{i}.png,train\nlabels.csv::b{i}.png,bus")
	r, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{Labels: "labels.csv", ValData: layouttest.WriteLayout(t, "bus/{i}.png\ntrain/t{i}.png")}})
	if err != nil || layouttest.DescribeCounts(r) != "[bus train] 48 48" {
		t.Errorf("got %+v, %v; want the classes bus and train", r, err)
	}
}

func TestUnsupportedFormatIsNamed(t *testing.T) {
	_, err := layout.Open(t.Context(), layouttest.WriteLayout(t, "train_x.h5"), reading.Options{})
	datatest.WantError(t, err, "HDF5 is not supported")
}

// --ignore confirms the class folders also if --labels names their level.
func TestIgnoreConfirmsNamedLevel(t *testing.T) {
	dir := layouttest.WriteLayout(t, "fold{bit}/{class}/{i}.png\nfold{bit}/unsorted/u{i}.png=other")
	choices := reading.Choices{Labels: "folder2"}
	if _, err := layout.Open(t.Context(), dir, reading.Options{Choices: choices}); err == nil || !strings.Contains(err.Error(), "--ignore folder2") {
		t.Fatalf("got %v, want a question that suggests --ignore folder2", err)
	}
	r, err := layout.Open(t.Context(), dir, reading.Options{Choices: choices.With(reading.Flag{Name: "ignore", Value: "folder2"})})
	if err != nil {
		t.Fatal(err)
	}
	if got := layouttest.DescribeCounts(r); got != "[cat dog ox unsorted] 48" {
		t.Errorf("got %s", got)
	}
}
