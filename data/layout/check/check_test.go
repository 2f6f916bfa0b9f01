package check_test

import (
	"fmt"
	"strings"
	"testing"

	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/layouttest"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
)

// Each layout needs one answer.
func TestUnusualNamesAreAskedAbout(t *testing.T) {
	const flat, folders, pets = "{i}.png\n", "{class}/{i}.png\n", "[cat dog ox] "
	twoParts := func(first, second string) string {
		return flat + "m{i}.png=other\nlabels.csv:file,label,cohort:{i}.png,{class}," + first + "\nlabels.csv::m{i}.png,{class}," + second
	}
	for _, c := range []struct{ layout, want string }{
		{"train/{class}/{i}.png\ntest/{class}/t{i}.png\nvaildation/{class}/{i}.png\nvaildation/cat/v{i}.png", pets + "24 48"},
		{folders + "{class}/v{i}.png=other\ntrain.txt::{class}/{i}.png\nvalidaton.txt::{class}/v{i}.png", pets + "24 24"},
		{
			"训练集/{class}/{i}.png\n测试集/{class}/t{i}.png=other", pets + "24 24",
		},
		{"trian/{class}/{i}.png\nval/{class}/v{i}.png=other", pets + "24 24"},
		{twoParts("trainig", "vaildation"), pets + "24 24"},
		{twoParts("development", "external"), pets + "24 24"},
		{twoParts("derivation", "external validation"), pets + "24 24"},
		{twoParts("ok", "excluded"), pets + "24"},
		{flat + "labels.csv:file,label,usable:{i}.png,{class},{bit}", pets + "12"},
		{folders + "{class}/excluded/x{i}.png=other", pets + "24"},
		{folders + "to_delete/x{i}.png=other", pets + "24"},
		{folders + "New folder (2)/x{i}.png=other", pets + "24"},
		{folders + "ｃａｔ/x{i}.png=other", "[cat dog ox ｃａｔ] 48"},
		{folders + "cat./x{i}.png=other", pets + "48"},
		{folders + "{class}_2/x{i}.png=other", pets + "48"},
		{"甲/猫/a{i}.png\n甲/狗/b{i}.png\n乙/猫/c{i}.png=other\n乙/狗/d{i}.png=other", "[狗 猫] 96"},
		{"data/{class}/{i}.png\nsite/lib/{bit}.png=other", pets + "24"},
		{folders + "runs/exp/{bit}.png=other", pets + "24"},
		{"10{group}/{i}.png\ntrain.csv:patient_id,image_id,cancer,biopsy:10{group},{i},{bit},{style}", "[0 1] 24"},
		{"10{bit}CANON/{i}.png\nseen.csv:photo,animal:{i}.png,{class}", pets + "24"},
		{"2024-05-1{bit}/{class}_{i}.png", pets + "24"},
		{"9af0{i}/s.png\ninfo.csv:folder,finding:9af0{i},{class}", pets + "24"},
		{"HEPG2-0{bit}/w{i}.png\ntrain.csv:code,sirna:HEPG2_B{i},{class}", "[HEPG2-00 HEPG2-01] 24"},
		{"train/{class}/{i}.png\nval/CAT/v{i}.png=other", pets + "24 24"},
		{strings.Replace(twoParts("N", "Y"), "cohort", "Test?", 1), pets + "24 24"},
		{"IMD10{i}/a/IMD10{i}.png\ncases.csv:Name,Clinical Diagnosis:IMD10{i},{class}", pets + "24"},
	} {
		t.Run(c.layout, func(t *testing.T) {
			layouttest.OpenWithOutcome(t, layouttest.WriteLayout(t, c.layout), c.want)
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
		if got := layouttest.DescribeCounts(r); got != "[cat dog ox] 24 24" {
			t.Errorf("got %s from\n%s", got, r.Description())
		}
	}
}

func TestLetteredSplitFolders(t *testing.T) {
	dir := layouttest.WriteLayout(t, "a. Training Set/{i}.png\nb. Testing Set/{i}.png=other\n"+
		"truth/a. Training Labels.csv:name,grade:{i},{class}\ntruth/b. Testing Labels.csv:name,grade:{i},{wrong}")
	layouttest.OpenWithOutcome(t, dir, "[cat dog ox] 24 24")
}

func TestSimilarNamesNeedNoAnswer(t *testing.T) {
	for _, layout := range []string{
		"{class}/{i}.png\ncat 2/x{i}.png=other",
		"{class}/{i}.png\ntrash/x{i}.png=other\nrejected/y{i}.png=another",
		"{class}/{i}.png\nnesting/x{i}.png=other\ntext/y{i}.png=another",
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
	wantInSummary(t, layouttest.OpenWithAnswers(t, dir, "--labels folders"),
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

			if _, err := layout.Open(t.Context(), dir, reading.Options{Choices: c.choices, IsRecorded: true}); err != nil {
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
