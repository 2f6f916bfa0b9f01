package detect_test

import (
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/data"
	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/layouttest"
	"mp/data/layout/reading"
)

// project is a dataset set, a table for --val-data, and other folders whose images have the same names.
type project struct {
	images     string // the folder of the training images
	valImages  string // that of the validation images; if it is the same, their rows were held out
	train, val string // the tables
	others     string // a folder of unrelated images; may be empty
	style      string // of the cells
}

// write returns the project's folder.
func (p project) write(t *testing.T) string {
	dir := t.TempDir()
	files := 0
	writeImages := func(folder string, first, count int) {
		for i := first; i < first+count; i++ {
			files++
			datatest.WriteFile(t, dir, fmt.Sprintf("%s/%d.png", folder, i), layouttest.DrawImage(nil, files, ""))
		}
	}
	writeTable := func(table, folder string, first, count, shift int) {
		export, _, _ := strings.Cut(folder, "/")
		prefix := map[string]string{
			"relative to the export": strings.TrimPrefix(folder, export+"/") + "/", "relative to the project": folder + "/",
			"absolute": filepath.Join(dir, folder) + "/", "foreign": "/home/me/" + path.Base(folder) + "/",
		}[p.style]
		if p.style == "relative to the export" && export == folder {
			prefix = ""
		}
		text := "image,label\n"
		for i := first; i < first+count; i++ {
			text += fmt.Sprintf("%s%d.png,%s\n", prefix, i, []string{"cat", "dog", "ox"}[(i+shift*(i/2))%3])
		}
		datatest.WriteFile(t, dir, table, []byte(text))
	}

	firstTrained := 1
	if p.valImages == p.images {
		firstTrained = 10
	}
	writeImages(p.images, firstTrained, 18)
	writeTable(p.train, p.images, firstTrained, 18, 0)
	writeImages(p.valImages, 1, 9)
	writeTable(p.val, p.valImages, 1, 9, 2)
	if p.others != "" {
		writeImages(p.others, 1, 12)
	}
	return dir
}

// check returns "right", "refused" or "wrong".
func (p project) check(t *testing.T) string {
	dir := p.write(t)
	choices := reading.Choices{ValData: filepath.Join(dir, p.val)}
	if !strings.HasPrefix(p.train, "set/") {
		choices.Labels = filepath.Join(dir, p.train)
	}
	root, err := layout.Open(t.Context(), filepath.Join(dir, "set"), reading.Options{Choices: choices})
	if err != nil {
		return "refused"
	}

	for split, want := range map[data.Split]struct {
		folder string
		images int
	}{data.Train: {p.images, 18}, data.Val: {p.valImages, 9}} {
		sources := root.Sources(split)
		isElsewhere := func(s layout.Source) bool { return filepath.Dir(s.Path) != filepath.Join(dir, want.folder) }
		if len(sources) != want.images || slices.ContainsFunc(sources, isElsewhere) {
			return "wrong"
		}
	}
	return "right"
}

func listProjects() (projects []project) {
	for _, p := range []project{
		{"set/images", "set/images", "set/train.csv", "set/val.csv", "", ""},
		{"set/images", "set/images", "set/labels.csv", "val.csv", "", ""},
		{"set/images", "set/images", "train.csv", "val.csv", "", ""},
		{"set/images", "set/images", "work/train.csv", "work/val.csv", "", ""},
		{"set/train", "set/train", "work/train.csv", "work/test.csv", "", ""},
		{"set/train", "set/test", "set/train.csv", "set/solution.csv", "", ""},
		{"set/train", "set/test", "set/train.csv", "test_labels.csv", "", ""},
		{"set/images", "b/images", "set/labels.csv", "b/labels.csv", "", ""},
		{"set/images", "b/images", "set/labels.csv", "b/annotations/val.csv", "", ""},
		{"set/train", "b/val", "set/train.csv", "b/val.csv", "", ""},
		{"set", "batch2", "set/labels.csv", "labels_batch2.csv", "", ""},
		{"set", "val", "train.csv", "val.csv", "", ""},
		{"set/images", "val/images", "train.csv", "val.csv", "", ""},
	} {
		for _, p.others = range []string{"", "test", "work/new", "set/test"} {
			for _, p.style = range []string{"name", "relative to the export", "relative to the project", "absolute", "foreign"} {
				isAmbiguous := p.others == "test" && p.val == "test_labels.csv" // the table is named after both
				if p.others != p.valImages && !isAmbiguous {
					projects = append(projects, p)
				}
			}
		}
	}
	return append(projects, project{"set", "clinic", "splits/train.csv", "splits/val.csv", "", "relative to the project"})
}

func TestTableOfValDataNeverLabelsNamesakes(t *testing.T) {
	counts := map[string]int{}
	for _, p := range listProjects() {
		outcome := p.check(t)
		counts[outcome]++
		t.Logf("%v: %s", p, outcome)
		if outcome == "wrong" {
			t.Errorf("%+v has other images", p)
		}
	}
	if 10*counts["refused"] > counts["right"] {
		t.Errorf("got %v, want fewer refusals", counts)
	}
}
