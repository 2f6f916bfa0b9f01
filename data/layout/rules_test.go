package layout_test

import (
	"slices"
	"strings"
	"testing"

	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/check"
	"mp/data/layout/detect"
	"mp/data/layout/layouttest"
	"mp/data/layout/reading"
)

// Each rule matches one layout, and not a similar one. Known datasets have their own fixtures.
func TestRulesMatchAndMiss(t *testing.T) {
	const flat, folders, splits = "{i}.png\n", "{class}/{i}.png\n", "{split}/{class}/{i}.png"
	const boxes = flat + "boxes.csv:file,class:{i}.png,{class}\n"
	cases := map[string][2]string{
		"splits-in-classes":         {"{class}/{split}/{i}.png", "{class}/{split}/{style}/{i}.png"},
		"splits-and-labels":         {splits, "{class}/{split}/{i}.png"},
		"split-folders":             {splits, "train/{i}.png\nbus/b{i}.png=other"},
		"listed-train-folder":       {"train/{i}.png\nmore/m{i}.png\ntrain.csv::{i}.png,{class}", "train/{i}.png\ntrain.csv::{i}.png,{class}"},
		"train-folder-of-classes":   {"train/{class}/{i}.png\na{bit}/{i}.png=other\nb{bit}/b{i}.png=other", "train/{i}.png\nbus/b{i}.png=other"},
		"table-for-each-folder":     {"images/{i}.png\ntest/{i}.png=other\nlabels.csv::{i}.png,{class}\ntest.csv::{i}.png,{wrong}", "images/{i}.png\ntest/t{i}.png=other\nlabels.csv::{i}.png,{class}\ntest.csv::t{i}.png,{wrong}"},
		"evaluation-folders":        {"val/{class}/{i}.png", "val/{class}/{i}.png\n{class}/m{i}.png=other"},
		"classes-named-like-splits": {"train/{i}.png\nbus/b{i}.png=other", splits},
		"label-table":               {flat + "labels.csv::{i}.png,{class}", folders + "captions.csv:file,text:{i}.png,photo {i}"},
		"listed-class-folders":      {"train/{class}/{i}.png\nsplits.csv:file,split:{i}.png,{split}\ntrain.txt::{i}.png\ntest/t{i}.png\ntrain.txt::t{i}.png", splits},
		"class-folders":             {splits, flat + "labels.csv::{i}.png,{class}"},
		"labelled-like-training":    {folders + "val.txt::0.png", splits},
		"unlabelled":                {splits + "\ntest/{i}.png", splits + "\ntest/{class}/{i}.png"},
		"one-hot-columns":           {flat + "labels.csv:file,a,b,c,is_blurry:{i}.png,{hot},{bit}", flat + "labels.csv:file,a:{i}.png,{bit}"},
		"training-column":           {flat + "{split}.csv:file,label:{i}.png,{class}", flat + "train.csv:file,label:{i}.png,{class}"},
		"label-title":               {flat + "labels.csv:file,sex,label:{i}.png,{bit},{class}", flat + "labels.csv:file,kind:{i}.png,{class}"},
		reading.OnlyColumnRule:      {flat + "labels.csv:file,kind:{i}.png,{class}", flat + "labels.csv:file,label:{i}.png,{class}"},
		reading.SplitColumnRule:     {flat + "labels.csv:file,label,x:{i}.png,{class},{split}", flat + "labels.csv:file,label,x:{i}.png,{class},{style}"},
		"nested-dataset":            {folders + "again/{class}/{i}.png", "{class}/{class}/{i}.png"},
		"folder-is-no-class":        {folders + "all/{i}.png", folders + "owl/{i}.png=other"},
		"masks":                     {folders + "{class}/{i}_m.png=mask", "{class}/{i}_left.png\n{class}/{i}_right.png=other"},
		"copies":                    {"{class}/a/{i}.png\n{class}/a2/{i}.png", "{class}/day1/{i}.png\n{class}/day2/{i}.png=other"},
		"exclusion-list":            {folders + "exclude.txt::0.png", folders + "favourites.txt::0.png"},
		"split-names":               {"{class}/{split}_{i}.png", "{split}/{class}/{split}_{i}.png"},
		"split-title":               {flat + "labels.csv:file,label,fold:{i}.png,{class},{bit}", flat + "labels.csv:file,label,sex:{i}.png,{class},{bit}"},
		"unmatched-splits":          {folders + "cohort.csv:id,part:x{i},{split}", folders + "cohort.csv:id,part:x{i},{style}"},
		"unmatched-labels":          {"0{bit}/{i}.png\nlabels.csv::x{i},{class}", folders + "labels.csv::x{i},{class}"},
		"larger-table":              {boxes + "m{i}.png\nn{i}.png\nall.csv:file,my_label,x:m{i}.png,{class},{bit}\nall.csv::n{i}.png,{class},0", boxes + "all.csv:file,my_label,x:{i}.png,{class},{bit}"},
		"groups-as-classes":         {"patient{group}/{i}.png", "person{group}/{i}.png"},
		"marked-rows":               {flat + "labels.csv:file,label,is_augmented:{i}.png,{class},{bit}", flat + "labels.csv:file,label,is_rotated:{i}.png,{class},{bit}"},
		"placeholder-label":         {flat + "m{i}.png\nlabels.csv::{i}.png,{bit}\nlabels.csv::m{i}.png,-1", flat + "m{i}.png\nlabels.csv::{i}.png,1\nlabels.csv::m{i}.png,-1"},
		"metadata-label":            {flat + "labels.csv:file,site:{i}.png,{style}", flat + "labels.csv:file,gender:{i}.png,{bit}"},
		"empty-label":               {flat + "labels.csv:file,dx,site:{i}.png,,{style}", flat + "labels.csv:file,notes,kind:{i}.png,,{style}"},
		"contradicts-label":         {flat + "labels.csv:file,label,x:{i}.png,{class},{wrong}", flat + "labels.csv:file,label,x:{i}.png,{class},{class}"},
		"rival-column":              {flat + "labels.csv:file,label,target:{i}.png,{class},{bit}", flat + "labels.csv:file,label,target:{i}.png,{class},x{class}"},
		"rival-folders":             {"{style}/{class}/{i}.png", "{letter}/session{bit}/{i}.png"},
		"several-labels":            {flat + "labels.csv:file,label:{i}.png,{tags}", flat + "labels.csv:file,label:{i}.png,hot {class}"},
	}
	for name, layouts := range cases {
		for i, files := range layouts {
			// In this mode, suspicions are notes.
			r, err := layout.Open(t.Context(), layouttest.WriteLayout(t, files), reading.Options{Mode: reading.Recorded})
			if err != nil {
				t.Errorf("%s: %q: %v", name, files, err)
			} else if slices.Contains(r.Rules(), name) != (i == 0) {
				t.Errorf("%s: %q matches the rules %q", name, files, r.Rules())
			}
		}
	}
	names := append(detect.RuleNames(), check.RuleNames()...)
	docs := string(datatest.ReadFile(t, "RULES.md"))
	for _, name := range names {
		if slices.Contains(detect.KnownNames(), name) || name == reading.ExplicitRule {
			continue
		}
		if _, ok := cases[name]; !ok || !strings.Contains(docs, "`"+name+"`") {
			t.Errorf("the rule %s needs a test case and a row in RULES.md", name)
		}
	}
}
