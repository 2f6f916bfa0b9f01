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

// An answer gives the right dataset, and so does the description that it produces. The reading of
// an existing run is kept without a question.
func TestAnswersToQuestions(t *testing.T) {
	const flat, folders, pets = "{i}.png\n", "{class}/{i}.png\n", "[cat dog ox] "
	for _, c := range []struct {
		layout       string
		answers      []string
		want, legacy string
	}{
		{folders + "{class}/{i}_mask.png=mask", []string{"--filter 'suffix!=mask'"}, pets + "24", pets + "48"},
		{folders + "{class}/{i}_mask.png=mask", []string{"--ignore suffix"}, pets + "48", pets + "48"},
		{"x/{class}/images/{i}.png\nx/{class}/masks/{i}.png=mask", []string{"--filter 'folder3!=masks'"}, pets + "24", pets + "48"},
		{"x/{class}/{i}.png\nx/x/{class}/{i}.png", []string{"--filter 'folder2!=x'"}, pets + "24", "[cat dog ox x] 48"},
		{"DATA/{bit}/{i}.png\nTEST/t{i}.png=other", []string{"--filter 'folder1!=TEST'"}, "[0 1] 24", "[DATA TEST] 48"},
		{"color/{class}/{i}.png\nfaded/{class}/{i}.png", []string{"--filter folder1=color"}, pets + "24", "[color faded] 48"},
		{"{style}/{class}/video{group}/{i}.png", []string{"--labels folder2"}, pets + "24", "[painting sketch] 24"},
		{"{class}/{split}_{i}.png\n{class}/{split}_{i}_gt.png=mask", []string{"--filter 'suffix!=gt'", "--split-column prefix"}, pets + "18 6", pets + "48"},
		{folders + "meta.csv:file,fold:{i}.png,{bit}", []string{"--split-column meta.csv:fold --split-values 0=train,1=val"}, pets + "12 12", ""},
		{flat + "labels.csv:file,label,in_test_set:{i}.png,{class},{bit}", []string{"--split-column in_test_set --split-values 0=train,1=test"}, pets + "12 12", pets + "24"},
		{flat + "labels.csv:file,label,split:{i}.png,{class},{bit}", []string{"--split-column split --split-values 0=val,1=train"}, pets + "12 12", ""},
		{flat + "labels.csv:file,label:{i}.png,{tags}", []string{"--filter 'label!=cat dog'"}, "[cat dog] 16", "[cat cat dog dog] 24"},
		{"a/{i}.png\nmasks/{i}.png=mask\nlabels.csv:file,label:{i},{class}", []string{"--filter 'folder1!=masks'"}, pets + "24", ""},
		{folders + "{class}_gt/{i}.png=mask", []string{"--filter 'folder1!=cat_gt,dog_gt,ox_gt'"}, pets + "24", ""},
		{"{class}/img_{i}.png\n{class}/m_{i}.png=mask", []string{"--filter 'prefix!=m'"}, pets + "24", pets + "48"},
		{folders + "{class}/{i}_1.png", []string{"--filter 'suffix!=(n)'"}, pets + "24", pets + "48"},
		{"{class}_{split}/{i}.png", []string{"--split-column folder1 --split-values '*=train,cat_val=val,dog_val=val,ox_val=val' --labels " +
			`'(?i)(?:(?:train(?:ing)?|val(?:id(?:ation)?)?|dev|test(?:ing)?)[_ -])?([^/]+?)(?:[_ -](?:train(?:ing)?|val(?:id(?:ation)?)?|dev|test(?:ing)?))?/[^/]+$'`},
			pets + "18 6", ""},
		{"{class}/p{i}/1.png\npatients.csv:patient,set:p{i},{split}", []string{"--split-column patients.csv:set"}, pets + "18 6", pets + "24"},
		{"{class}/v{i}/1.png\nlists/{split}list01.txt::{class}/v{i}.avi", []string{"--split-column 'lists/*list01.txt'"}, pets + "18 6", pets + "24"},
		{"{class}/00{i}_a.png\ncohort.csv:id,fold:{i},{bit}", []string{"--split-column cohort.csv:fold --split-values 0=train,1=val"}, pets + "12 12", pets + "24"},
		{
			flat + "labels.csv:file,label,case:{i}.png,{class},c{i}\ncases.csv:case,set:c{i},{split}",
			[]string{"--split-column cases.csv:set"}, pets + "18 6", pets + "24",
		},
		{"p{i}/1.png\np{i}/2.png=other\nclinical.csv:patient_id,finding:p{i},{class}", []string{"--labels clinical.csv:finding"}, pets + "48", ""},
		{folders + "{split}list.txt::{class}/{i}.png", nil, pets + "18 6", pets + "24"},
		{"{class}/{split}/video{i}/{i}.png", nil, pets + "18 6", pets + "24"},
		{folders + "{class}/aug_9{i}.png=other", []string{"--filter 'prefix!=aug'"}, pets + "24", pets + "48"},
		{folders + "{split}_1.txt::{i}.png\n{split}_2.txt::{i}.png", []string{"--ignore train_2.txt,val_2.txt"}, pets + "18 6", ""},
		{"all/{split}/{class}/{i}.png\nmore/{class}/m{i}.png=other", []string{"--filter folder1=all"}, pets + "18 6", "[all more] 48"},
		{folders + "{class}/{split}.txt::{i}.png", []string{"--split-column '*/*.txt'"}, pets + "18 6", pets + "24"},
		{"{class}/isic_{split}_{i}_x.png", []string{"--split-column keyword"}, pets + "18 6", pets + "24"},
		{"{class}/{i}_img_n{i}.png\n{class}/{i}_mask_n{i}.png=mask", []string{"--filter 'keyword!=mask'"}, pets + "24", pets + "48"},
		{folders + "outlines/{i}.png=mask", []string{"--filter 'folder1!=outlines'"}, pets + "24", "[cat dog outlines ox] 48"},
		{folders + "test_images/t{i}.png=other", []string{"--filter 'folder1!=test_images'"}, pets + "24", "[cat dog ox test_images] 48"},
		{folders + "splits.yaml::{i}", []string{"--ignore splits.yaml"}, pets + "24", pets + "24"},
		{flat + "m{i}.png=mask\nlabels.csv:mask_name,scan,label:m{i}.png,{i}.png,{class}", nil, pets + "24", pets + "24"},
		{flat + "{i}.txt::{class}", []string{"--labels sidecar.txt"}, pets + "24", ""},
		{folders + "results/{class}/{i}.png", []string{"--ignore folder1"}, "[cat dog ox results] 48", "[cat dog ox results] 48"},
		{"{class}/p{i}/scan.png\n{class}/p{i}/roi.png=mask", []string{"--filter 'prefix!=roi'"}, pets + "24", pets + "48"},
		{"mask/a{i}.png\nno_mask/{i}.png=other\nmasks/{i}.png=mask", []string{"--filter 'folder1!=masks'"}, "[mask no_mask] 48", ""},
		{"0{bit}/my {i}.png\nlabels.txt::my {i} {class} {split}", nil, pets + "18 6", "[00 01] 24"},
		{"{split}/i{i}.png\ngt/{split}/i{i}.png=mask\nlabels.csv:file,url,label:i{i},u{i},{class}\ngt/m{i}.png=mask", nil, pets + "18 6", ""},
		{"seg_{split}/{class}/{i}.png\nseg_train - Copy/{class}/{i}.png", nil, pets + "18 6", ""},
		{"{split}/{i}.png\nold/{split}/{i}.png\nold/m{i}.png\nlabels.csv:file,url,label:{i},u{i},{class}", nil, pets + "18 6", ""},
		{folders + "Annotations/annotation_{i}.mat", nil, pets + "24", ""},
		{folders + "train_test_split.h5", []string{"--ignore train_test_split.h5"}, pets + "24", pets + "24"},
		{
			folders + "unsorted/u{i}.png=other\nlabels.csv:file,label:{i}.png,{wrong}",
			[]string{"--filter 'folder1!=unsorted'", "--labels folders"}, pets + "24", "",
		},
		{"{letter}/session{bit}/{i}.png", nil, "[A B C] 24", "[session0 session1] 24"},
	} {
		t.Run(c.layout, func(t *testing.T) {
			dir := layouttest.WriteLayout(t, c.layout)
			if c.legacy != "" {
				if r, err := layout.Open(t.Context(), dir, reading.Options{Mode: reading.Legacy}); err != nil || layouttest.DescribeCounts(r) != c.legacy {
					t.Errorf("an earlier run reads %+v, %v; want %s", r, err, c.legacy)
				}
			}
			r := layouttest.OpenWithAnswers(t, dir, c.answers...)
			if got := layouttest.DescribeCounts(r); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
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
	r, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{ValData: layouttest.WriteLayout(t, "bus/{i}.png\ntrain/t{i}.png")}})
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
