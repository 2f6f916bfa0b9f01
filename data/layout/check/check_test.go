package check_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/layouttest"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
)

// Each layout needs one answer. A run that was started before its question existed keeps its reading.
func TestUnusualNamesAreAskedAbout(t *testing.T) {
	const flat, folders, pets = "{i}.png\n", "{class}/{i}.png\n", "[cat dog ox] "
	const merge = `--labels '([^/]+?)(?:[ _-]\(?\d\)?)?[. ]*/[^/]+$'`
	twoParts := func(first, second string) string {
		return flat + "m{i}.png=other\nlabels.csv:file,label,cohort:{i}.png,{class}," + first + "\nlabels.csv::m{i}.png,{class}," + second
	}
	for _, c := range []struct{ layout, answer, want, recorded string }{
		{"train/{class}/{i}.png\ntest/{class}/t{i}.png\nvaildation/{class}/{i}.png\nvaildation/cat/v{i}.png", "--val-data vaildation", pets + "24 48", pets + "24 24"},
		{folders + "{class}/v{i}.png=other\ntrain.txt::{class}/{i}.png\nvalidaton.txt::{class}/v{i}.png", "--val-data validaton.txt", pets + "24 24", pets + "24"},
		{
			"训练集/{class}/{i}.png\n测试集/{class}/t{i}.png=other",
			"--split-column folder1 --split-values 测试集=test,训练集=train --labels folder2", pets + "24 24", "[测试集 训练集] 48",
		},
		{"trian/{class}/{i}.png\nval/{class}/v{i}.png=other", "--split-column folder1 --split-values trian=train --labels folder2", pets + "24 24", ""},
		{twoParts("trainig", "vaildation"), "--split-column cohort --split-values trainig=train,vaildation=val", pets + "24 24", pets + "48"},
		{twoParts("development", "external"), "--split-column cohort --split-values development=train,external=test", pets + "24 24", pets + "48"},
		{twoParts("derivation", "external validation"), "--split-column cohort --split-values '*=train,external validation=val'", pets + "24 24", pets + "48"},
		{twoParts("ok", "excluded"), "--filter 'cohort!=excluded'", pets + "24", pets + "48"},
		{flat + "labels.csv:file,label,usable:{i}.png,{class},{bit}", "--filter 'usable!=0'", pets + "12", pets + "24"},
		{folders + "{class}/excluded/x{i}.png=other", "--filter 'folder2!=excluded'", pets + "24", pets + "48"},
		{folders + "to_delete/x{i}.png=other", "--filter 'folder1!=to_delete'", pets + "24", "[cat dog ox to_delete] 48"},
		{folders + "New folder (2)/x{i}.png=other", "--filter 'folder1!=New folder (2)'", pets + "24", "[New folder (2) cat dog ox] 48"},
		{folders + "ｃａｔ/x{i}.png=other", "--ignore folder1", "[cat dog ox ｃａｔ] 48", "[cat dog ox ｃａｔ] 48"},
		{folders + "cat./x{i}.png=other", merge, pets + "48", "[cat cat. dog ox] 48"},
		{folders + "{class}_2/x{i}.png=other", merge, pets + "48", "[cat cat_2 dog dog_2 ox ox_2] 48"},
		{"甲/猫/a{i}.png\n甲/狗/b{i}.png\n乙/猫/c{i}.png=other\n乙/狗/d{i}.png=other", "--labels parent", "[狗 猫] 96", "[乙 甲] 96"},
		{"data/{class}/{i}.png\nsite/lib/{bit}.png=other", "--filter folder1=data", pets + "24", ""},
		{folders + "runs/exp/{bit}.png=other", "--filter 'folder1!=runs'", pets + "24", "[cat dog ox runs] 26"},
		{"10{group}/{i}.png\ntrain.csv:patient_id,image_id,cancer,biopsy:10{group},{i},{bit},{style}", "--labels train.csv --label-column cancer", "[0 1] 24", ""},
		{"10{bit}CANON/{i}.png\nseen.csv:photo,animal:{i}.png,{class}", "--labels seen.csv --label-column animal", pets + "24", "[100CANON 101CANON] 24"},
		{"2024-05-1{bit}/{class}_{i}.png", `--labels '^(.*\pL)[._ -]*\(?\d+\)?\.'`, pets + "24", "[2024-05-10 2024-05-11] 24"},
		{"9af0{i}/s.png\ninfo.csv:folder,finding:9af0{i},{class}", "--labels info.csv:finding", pets + "24", ""},
		{"HEPG2-0{bit}/w{i}.png\ntrain.csv:code,sirna:HEPG2_B{i},{class}", "--labels folders", "[HEPG2-00 HEPG2-01] 24", ""},
		{"train/{class}/{i}.png\nval/CAT/v{i}.png=other", "--labels parent", pets + "24 24", ""},
		{strings.Replace(twoParts("N", "Y"), "cohort", "Test?", 1), "--split-column 'Test?' --split-values N=train,Y=test", pets + "24 24", pets + "48"},
		{"IMD10{i}/a/IMD10{i}.png\ncases.csv:Name,Clinical Diagnosis:IMD10{i},{class}", "--labels cases.csv --label-column 'Clinical Diagnosis'", pets + "24", ""},
	} {
		t.Run(c.layout, func(t *testing.T) {
			dir := layouttest.WriteLayout(t, c.layout)
			if got := layouttest.DescribeCounts(layouttest.OpenWithAnswers(t, dir, c.answer)); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
			for _, mode := range []reading.Mode{reading.Recorded, reading.Legacy} {
				if r, err := layout.Open(t.Context(), dir, reading.Options{Mode: mode}); c.recorded != "" && (err != nil || layouttest.DescribeCounts(r) != c.recorded) {
					t.Errorf("an earlier run reads %+v, %v; want %s", r, err, c.recorded)
				}
			}
		})
	}
}

func TestValDataListSelectsImages(t *testing.T) {
	for _, labels := range []string{"", "\nlabels.csv:file,label:{i}.png,{class}\nlabels.csv::v{i}.png,{class}"} {
		dir := layouttest.WriteLayout(t, "{class}/{i}.png\n{class}/v{i}.png=other\nmine.txt::{class}/v{i}.png"+labels)
		r, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{ValData: "mine.txt"}})
		if err != nil {
			t.Fatal(err)
		}
		if got := layouttest.DescribeCounts(r); got != "[cat dog ox] 24 24" || !r.DiffersFromLegacy() {
			t.Errorf("got %s from\n%s", got, r.Description())
		}
	}
}

func TestLetteredSplitFolders(t *testing.T) {
	dir := layouttest.WriteLayout(t, "a. Training Set/{i}.png\nb. Testing Set/{i}.png=other\n"+
		"truth/a. Training Labels.csv:name,grade:{i},{class}\ntruth/b. Testing Labels.csv:name,grade:{i},{wrong}")
	if got := layouttest.DescribeCounts(layouttest.OpenWithAnswers(t, dir)); got != "[cat dog ox] 24 24" {
		t.Errorf("got %s", got)
	}
}

func TestListsOfSeveralDomainsCanBeIgnored(t *testing.T) {
	dir := layouttest.WriteLayout(t, "{style}/{class}/{i}.png\n{style}_train.txt::{style}/{class}/{i}.png {letter}")
	r := layouttest.OpenWithAnswers(t, dir, "--labels parent", "--ignore painting_train.txt,sketch_train.txt")
	if got := layouttest.DescribeCounts(r); got != "[cat dog ox] 24" {
		t.Errorf("got %s", got)
	}
}

func TestSimilarNamesNeedNoAnswer(t *testing.T) {
	for _, layout := range []string{
		"{class}/{i}.png\ncat 2/x{i}.png=other",
		"{class}/{i}.png\ntrash/x{i}.png=other\nrejected/y{i}.png=another",
		"{class}/{i}.png\nnesting/x{i}.png=other\ntext/y{i}.png=another",
		"n0144076{bit}/{i}.png\nseen.csv:photo,pose:{i}.png,{letter}",
		"1/{i}.png\n①/x{i}.png=other",
		"{i}.png\nm{i}.png=other\nlabels.csv:file,label,view:{i}.png,{class},internal\nlabels.csv::m{i}.png,{class},external",
	} {
		layouttest.OpenWithAnswers(t, layouttest.WriteLayout(t, layout))
	}
}

func wantInSummary(t *testing.T, r *layout.Root, texts ...string) {
	t.Helper()
	summary := strings.Join(r.Summary(), "\n")
	for _, text := range texts {
		if !strings.Contains(summary, text) {
			t.Errorf("the summary lacks %q:\n%s", text, summary)
		}
	}
}

// An answer about one class folder does not hide the doubts about others.
func TestConfirmedClassesKeepTheirDoubtsAsNotes(t *testing.T) {
	dir := layouttest.WriteLayout(t, "{class}/{i}.png\nresults/{class}/{i}.png\ntest/t{i}.png=other\nunlabelled_images/u{i}.png=another")
	wantInSummary(t, layouttest.OpenWithAnswers(t, dir, "--ignore folder1"),
		"the folder results would be a class", "the folder test would be a class", "the folder unlabelled_images would be a class")
}

func TestAllSimilarClassesAreNoted(t *testing.T) {
	dir := layouttest.WriteLayout(t, "{class}/{i}.png\nCat/a{i}.png=other\nsea lion/b{i}.png=another\nsea_lion/c{i}.png=third one\ndogs/d{i}.png=the fourth")
	wantInSummary(t, layouttest.OpenWithAnswers(t, dir), "Cat and cat are two classes", "dog and dogs", "sea lion and sea_lion")
}

func TestTablesBeyondLimitsAreReported(t *testing.T) {
	var titles, keys strings.Builder
	for i := range tables.MaxColumns {
		fmt.Fprintf(&titles, ",x%d", i)
		fmt.Fprintf(&keys, `,"x%d":0`, i)
	}
	dir := layouttest.WriteLayout(t, "{i}.png\nlabels.csv:file,label"+titles.String()+":{i}.png,{class}"+strings.Repeat(",0", tables.MaxColumns))
	wantInSummary(t, layouttest.OpenWithAnswers(t, dir), "only the first 1000 columns of labels.csv")

	dir = layouttest.WriteLayout(t, "{bit}.png")
	datatest.WriteFile(t, dir, "labels.jsonl", fmt.Appendf(nil, `{"file":"0.png","label":"cat"%s}`+"\n"+`{"file":"1.png","label":"dog"}`, &keys))
	wantInSummary(t, layouttest.OpenWithAnswers(t, dir), "only the first 1000 columns of labels.jsonl")

	dir = layouttest.WriteLayout(t, "{class}/{i}.png\npatients.json::[]") // detection does not read it
	if err := os.Truncate(filepath.Join(dir, "patients.json"), tables.MaxJoined+1); err != nil {
		t.Fatal(err)
	}
	wantInSummary(t, layouttest.OpenWithAnswers(t, dir), "patients.json is not checked for labels or splits")
}

func TestSplitAndGroupFieldsMayMarkMasksAndCopies(t *testing.T) {
	const photos = "{class}/{split}_{i}.png\n"
	for name, c := range map[string]struct {
		layout  string
		choices reading.Choices
		filter  string
	}{
		"masks among splits": {photos + "{class}/mask_{split}_{i}.png=mask", reading.Choices{SplitColumn: "prefix"}, "prefix!=mask"},
		"masks among groups": {"{class}/p{group}_{i}.png\n{class}/mask_p{group}_{i}.png=mask", reading.Choices{GroupColumn: "prefix"}, "prefix!=mask"},
		"copies":             {photos + "{class}/thumb_{split}_{i}.png", reading.Choices{SplitColumn: "prefix"}, "prefix!=thumb"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := layouttest.WriteLayout(t, c.layout)
			root, err := layout.Open(t.Context(), dir, reading.Options{Choices: c.choices})
			if err != nil {
				t.Fatalf("a command line that worked fails: %v", err)
			}
			wantInSummary(t, root, c.filter)

			if _, err := layout.Open(t.Context(), dir, reading.Options{Choices: c.choices, Mode: reading.Recorded}); err != nil {
				t.Errorf("an earlier run fails: %v", err)
			}
			for _, answer := range []reading.Flag{{Name: "filter", Value: c.filter}, {Name: "ignore", Value: "prefix,keyword"}} {
				if _, err := layout.Open(t.Context(), dir, reading.Options{Choices: c.choices.With(answer)}); err != nil {
					t.Errorf("after %v: %v", answer, err)
				}
			}
		})
	}
}
