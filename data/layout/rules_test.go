package layout

import (
	"bytes"
	"errors"
	"fmt"
	"image"
	"image/png"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"mp/data"
	"mp/data/datatest"
)

// writeLayout writes 24 images for each line of a layout. A line is a path, or FILE:HEADER:ROW for
// a table. Words in braces stand for properties of an image. A path that ends in =mask is a mask,
// and one that ends in =other a different picture than the other paths of the image.
func writeLayout(t *testing.T, layout string) string {
	dir, tables := t.TempDir(), map[string]string{}
	for i := range 24 {
		pick := func(n int, values ...string) string { return values[n%len(values)] }
		fill := strings.NewReplacer("{i}", strconv.Itoa(i), "{class}", pick(i, "cat", "dog", "ox"), "{wrong}", pick(i/2, "cat", "dog", "ox"),
			"{split}", pick(i/3, "train", "train", "train", "val"), "{bit}", pick(i/3, "0", "1"), "{style}", pick(i/3, "sketch", "painting"),
			"{hot}", pick(i, "1,0,0", "0,1,0", "0,0,1"), "{tags}", pick(i, "cat", "dog", "cat dog"),
			"{letter}", pick(i, "A", "B", "C"), "{group}", strconv.Itoa(i/2)).Replace
		for line := range strings.SplitSeq(layout, "\n") {
			if parts := strings.Split(fill(line), ":"); len(parts) == 3 {
				if tables[parts[0]] == "" && parts[1] != "" {
					tables[parts[0]] = parts[1] + "\n"
				}
				tables[parts[0]] += parts[2] + "\n"
			} else {
				name, kind, _ := strings.Cut(parts[0], "=")
				datatest.WriteFile(t, dir, name, drawImage(i, kind))
			}
		}
	}
	for name, text := range tables {
		datatest.WriteFile(t, dir, name, []byte(text))
	}
	return dir
}

// drawImage returns a PNG file of noise, or of two colours for a mask.
func drawImage(seed int, kind string) []byte {
	m, random := image.NewGray(image.Rect(0, 0, 8, 8)), rand.New(rand.NewPCG(uint64(seed), uint64(len(kind))))
	for i := range m.Pix {
		if m.Pix[i] = byte(random.Uint32()); kind == "mask" {
			m.Pix[i] = m.Pix[i] % 2 * 255
		}
	}
	var b bytes.Buffer
	_ = (&png.Encoder{CompressionLevel: png.NoCompression, BufferPool: &encoderPool}).Encode(&b, m) // a buffer does not fail
	return b.Bytes()
}

// onePool reuses the encoder's large buffers. The tests that draw images do not run in parallel.
type onePool struct{ buffer *png.EncoderBuffer }

func (p *onePool) Get() *png.EncoderBuffer  { return p.buffer }
func (p *onePool) Put(b *png.EncoderBuffer) { p.buffer = b }

var encoderPool onePool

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
		onlyColumnRule:              {flat + "labels.csv:file,kind:{i}.png,{class}", flat + "labels.csv:file,label:{i}.png,{class}"},
		splitColumnRule:             {flat + "labels.csv:file,label,x:{i}.png,{class},{split}", flat + "labels.csv:file,label,x:{i}.png,{class},{style}"},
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
		for i, layout := range layouts {
			// In this mode, suspicions are notes.
			r, err := Open(t.Context(), writeLayout(t, layout), Options{Mode: Recorded})
			if err != nil {
				t.Errorf("%s: %q: %v", name, layout, err)
			} else if slices.Contains(r.summary.rules, name) != (i == 0) {
				t.Errorf("%s: %q matches the rules %q", name, layout, r.summary.rules)
			}
		}
	}
	names := slices.Concat(ruleNames(layoutRules()), ruleNames(splitFolderRules()), ruleNames(primaryLabelRules()),
		ruleNames(otherLabelRules()), ruleNames(labelColumnRules()))
	for _, s := range suspicions() {
		names = append(names, s.name)
	}
	docs := string(datatest.ReadFile(t, "RULES.md"))
	for _, name := range names {
		if _, isKnown := knownDescriptions()[name]; isKnown || name == explicitRule {
			continue
		}
		if _, ok := cases[name]; !ok || !strings.Contains(docs, "`"+name+"`") {
			t.Errorf("the rule %s needs a test case and a row in RULES.md", name)
		}
	}
}

func ruleNames[F any](rules []rule[F]) (names []string) {
	for _, r := range rules {
		names = append(names, r.name)
	}
	return names
}

// describeCounts returns the classes and the sizes of the splits that a dataset defines.
func describeCounts(r *Root) string {
	train, _ := r.Entries(data.Train)
	val, _ := r.Entries(data.Val)
	if !r.HasValidation() {
		return fmt.Sprint(r.Classes(), len(train)+len(val))
	}
	return fmt.Sprint(r.Classes(), len(train), len(val))
}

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
		{flat + "m{i}.png=mask\nlabels.csv:mask_name,scan,label:m{i}.png,{i}.png,{class}", []string{"--image-column scan"}, pets + "24", pets + "24"},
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
			dir := writeLayout(t, c.layout)
			if c.legacy != "" {
				if r, err := Open(t.Context(), dir, Options{Mode: Legacy}); err != nil || describeCounts(r) != c.legacy {
					t.Errorf("an earlier run reads %+v, %v; want %s", r, err, c.legacy)
				}
			}
			r := openWithAnswers(t, dir, c.answers...)
			if got := describeCounts(r); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
			datatest.WriteFile(t, dir, DescriptionFile, []byte(r.Description()))
			if again := mustOpen(t, dir, ""); describeCounts(again) != c.want || again.Description() != r.Description() {
				t.Errorf("the description\n%sgives %s", r.Description(), describeCounts(again))
			}
		})
	}
}

// openWithAnswers requires one question for each answer, which must be among its alternatives.
func openWithAnswers(t *testing.T, dir string, answers ...string) *Root {
	t.Helper()
	var choices Choices
	for _, answer := range answers {
		_, err := Open(t.Context(), dir, Options{Choices: choices})
		question, ok := errors.AsType[*AmbiguityError](err)
		if !ok || !NeedsChoices(err) {
			t.Fatalf("got %v, want a question that suggests %s", err, answer)
		}
		i := slices.IndexFunc(question.Alternatives, func(a Alternative) bool { return a.String() == answer })
		if i < 0 || !strings.Contains(err.Error(), answer) {
			t.Fatalf("%v\ndoes not suggest %s", err, answer)
		}
		choices = choices.With(question.Alternatives[i].Flags...)
	}
	r, err := Open(t.Context(), dir, Options{Choices: choices})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// A flag that selects the class folders is not questioned about them.
func TestExplicitClassFoldersStand(t *testing.T) {
	for _, c := range []struct{ extra, labels, want string }{
		{"results/{class}/{i}.png", byFolders, "[cat dog ox results] 48"},
		{"unsorted/u{i}.png=other", byFolders, "[cat dog ox unsorted] 48"},
		{"test/t{i}.png=other", byFolders, "[cat dog ox test] 48"},
		{"unsorted/u{i}.png=other", byParent, "[cat dog ox unsorted] 48"},
	} {
		r, err := Open(t.Context(), writeLayout(t, "{class}/{i}.png\n"+c.extra), Options{Choices: Choices{Labels: c.labels}})
		if err != nil {
			t.Errorf("%s: %v", c.extra, err)
		} else if summary := strings.Join(r.Summary(), "\n"); describeCounts(r) != c.want || !strings.Contains(summary, "would be a class") {
			t.Errorf("%s: want %s with a note:\n%s", c.extra, c.want, summary)
		}
	}
}

func TestClassNamedTrainWithValData(t *testing.T) {
	dir := writeLayout(t, "train/day{bit}/{i}.png\nbus/b{i}.png=other\nlabels.csv:file,label:{i}.png,train\nlabels.csv::b{i}.png,bus")
	r, err := Open(t.Context(), dir, Options{Choices: Choices{ValData: writeLayout(t, "bus/{i}.png\ntrain/t{i}.png")}})
	if err != nil || describeCounts(r) != "[bus train] 48 48" {
		t.Errorf("got %+v, %v; want the classes bus and train", r, err)
	}
}

func TestUnsupportedFormatIsNamed(t *testing.T) {
	_, err := Open(t.Context(), writeLayout(t, "train_x.h5"), Options{})
	datatest.WantError(t, err, "HDF5 is not supported")
}

func TestClassLimitOfCategories(t *testing.T) {
	var text strings.Builder
	for i := range maxClasses + 1 {
		fmt.Fprintf(&text, "c%d %[1]d\n", i)
	}
	_, err := parseCategories(strings.NewReader(text.String()))
	datatest.WantError(t, err, "the limit is 100000 classes")
}

// --ignore confirms the class folders also if --labels names their level.
func TestIgnoreConfirmsNamedLevel(t *testing.T) {
	dir := writeLayout(t, "fold{bit}/{class}/{i}.png\nfold{bit}/unsorted/u{i}.png=other")
	choices := Choices{Labels: "folder2"}
	if _, err := Open(t.Context(), dir, Options{Choices: choices}); err == nil || !strings.Contains(err.Error(), "--ignore folder2") {
		t.Fatalf("got %v, want a question that suggests --ignore folder2", err)
	}
	r, err := Open(t.Context(), dir, Options{Choices: choices.With(Flag{"ignore", "folder2"})})
	if err != nil {
		t.Fatal(err)
	}
	if got := describeCounts(r); got != "[cat dog ox unsorted] 48" {
		t.Errorf("got %s", got)
	}
}
