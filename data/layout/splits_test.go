package layout_test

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
	"mp/data/layout/propose"
	"mp/data/layout/reading"
)

// writeFolds writes 60 images, and tables for three folds with 10, 20 and 30 validation images. In file and
// row, {k} is the fold.
func writeFolds(t *testing.T, file, header, row string) string {
	dir, tables := layouttest.WriteEmptyFiles(t, layouttest.ImageNames("images", 60)...), map[string]string{}
	for k, first := range []int{0, 10, 30} {
		for i := range 60 {
			split := "train"
			if i >= first && i < first+10*(k+1) {
				split = "val"
			}
			fill := strings.NewReplacer("{k}", fmt.Sprint(k), "{split}", split, "{class}", []string{"cat", "dog"}[i%2]).Replace
			tables[fill(file)] += fmt.Sprintf("%03d.jpg,%s\n", i, fill(row))
		}
	}
	for name, rows := range tables {
		datatest.WriteFile(t, dir, name, []byte("image,"+header+"\n"+rows))
	}
	return dir
}

func TestDetectionOnlyFillsInWhatFlagsLeaveOpen(t *testing.T) {
	columns, pairs := writeFolds(t, "fold{k}.csv", "label,split", "{class},{split}"), writeFolds(t, "{split}_{k}.csv", "label", "{class}")
	crowded := writeFolds(t, "fold{k}.csv", "label,split", "{class},{split}")
	datatest.WriteFile(t, crowded, "all.csv", datatest.ReadFile(t, columns+"/fold0.csv"))
	datatest.WriteFile(t, crowded, "val.csv", datatest.ReadFile(t, pairs+"/val_0.csv"))
	for name, c := range map[string]struct {
		dir     string
		choices reading.Choices
	}{
		"table and column": {columns, reading.Choices{Labels: "fold1.csv", SplitColumn: "split"}},
		"table":            {columns, reading.Choices{Labels: "fold1.csv"}},
		"another's column": {columns, reading.Choices{Labels: "fold2.csv", SplitColumn: "fold1.csv:split"}},
		"table elsewhere":  {crowded, reading.Choices{Labels: columns + "/fold1.csv"}},
		"other tables":     {crowded, reading.Choices{Labels: "fold1.csv"}},
		"training table":   {pairs, reading.Choices{Labels: "train_1.csv"}},
		"validation table": {pairs, reading.Choices{ValData: "val_1.csv"}},
	} {
		t.Run(name, func(t *testing.T) {
			root, err := layout.Open(t.Context(), c.dir, reading.Options{Choices: c.choices})
			if err != nil {
				t.Fatal(err)
			}
			if got, want := layouttest.DescribeCounts(root), "[cat dog] 40 20"; got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		})
	}
}

func TestAutomaticSplitIsStratified(t *testing.T) {
	var names []string
	for class, images := range []int{1, 2, 25, 25, 25, 400} {
		for i := range images {
			names = append(names, fmt.Sprintf("%c/p%dx%d_%d.jpg", 'a'+class, class, i/4, i))
		}
	}
	dir := layouttest.WriteEmptyFiles(t, names...)
	for group, want := range map[string][]int{"": {0, 1, 4, 4, 4, 64}, "prefix": {0, 0, 4, 4, 4, 64}} {
		root, err := layout.Open(t.Context(), dir, reading.Options{ValSplit: "16%", Choices: reading.Choices{GroupColumn: group}})
		if err != nil {
			t.Fatal(err)
		}
		val, _ := root.Entries(data.Val)
		got := make([]int, len(want))
		for _, e := range val {
			got[e.Label]++
		}
		// The last group of 25 images has one.
		if !slices.EqualFunc(got, want, func(a, b int) bool { return a == b || group != "" && a == 5 && b == 4 }) {
			t.Errorf("with the groups %q, held out %v, want %v", group, got, want)
		}
	}
}

func TestOneAnswerSettlesAllQuestions(t *testing.T) {
	for name, c := range map[string]struct {
		dir          string
		first, omits string
	}{
		"numbered tables": {
			writeFolds(t, "{split}_{k}.csv", "label", "{class}"),
			"--labels train_0.csv: 30 to 50 training, 10 to 30 validation images; 2 classes: cat, dog", "--labels train_1.csv",
		},
		"masks with another extension": {
			layouttest.WriteLayout(t, "{class}/exp{bit}_{i}.png\n{class}/exp{bit}_{i}.bmp=mask"),
			"--filter 'extension!=bmp': 21 training, 3 validation images; 3 classes: cat, dog, ox", "prefix",
		},
		"masks and a split": {
			layouttest.WriteLayout(t, "{class}/{split}_{i}.png\n{class}/{split}_{i}_mask.png=mask"),
			"--filter 'suffix!=mask' --split-column prefix: 18 training, 6 validation images; 3 classes: cat, dog, ox", "not tried",
		},
		"a split that lacks a class": {
			layouttest.WriteLayout(t, "images/{i}.png\nlabels.csv:image,label,split:{i}.png,{class},{letter}"),
			"--split-column none: 21 training, 3 validation images; 3 classes: cat, dog, ox", "--split-values",
		},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := layout.Open(t.Context(), c.dir, reading.Options{})
			propose.CompleteQuestion(t.Context(), c.dir, reading.Options{}, err)
			question, ok := errors.AsType[*reading.AmbiguityError](err)
			if !ok {
				t.Fatalf("got %v, want a question", err)
			}
			if a := question.Alternatives[0]; a.String()+": "+a.Outcome[0] != c.first || strings.Contains(err.Error(), c.omits) {
				t.Errorf("got %v\nwant %s first, and no %s", err, c.first, c.omits)
			}
			for _, a := range question.Alternatives {
				if _, err := layout.Open(t.Context(), c.dir, reading.Options{Choices: reading.Choices{}.With(a.Flags...)}); err != nil {
					t.Errorf("after %s: %v", a, err)
				}
			}
		})
	}
}
