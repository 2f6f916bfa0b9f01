package detect_test

import (
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"mp/data"
	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/layouttest"
	"mp/data/layout/reading"
	"mp/internal/fspath"
)

// project is a dataset set, a table for --val-data, and other folders whose images have the same names.
type project struct {
	images     string // the folder of the training images
	valImages  string // that of the validation images; if it is the same, their rows were held out
	train, val string // the tables
	others     string // a folder of unrelated images; may be empty
	style      string // of the cells
	lacksFirst bool   // the first validation image was deleted
}

// labelImage returns the class of an image's number. Each shift gives other labels.
func labelImage(number, shift int) string {
	return []string{"cat", "dog", "ox"}[(number+shift*(number/2))%3]
}

func countFrom(first, count int) (numbers []int) {
	for i := range count {
		numbers = append(numbers, first+i)
	}
	return numbers
}

// listImages returns the numbers of the image files of a split.
func (p project) listImages(split data.Split) []int {
	switch {
	case split == data.Val && p.lacksFirst:
		return countFrom(2, 8)
	case split == data.Val:
		return countFrom(1, 9)
	case p.valImages == p.images:
		return countFrom(10, 18)
	}
	return countFrom(1, 18)
}

// write returns the project's folder.
func (p project) write(t *testing.T) string {
	dir := t.TempDir()
	files := 0
	writeImages := func(folder string, numbers []int) {
		for _, i := range numbers {
			files++
			datatest.WriteFile(t, dir, fmt.Sprintf("%s/%d.png", folder, i), layouttest.DrawImage(nil, files, ""))
		}
	}
	writeTable := func(table, folder string, numbers []int, shift int) {
		export, _, _ := strings.Cut(folder, "/")
		prefix := map[string]string{
			"relative to the export": strings.TrimPrefix(folder, export+"/") + "/", "relative to the project": folder + "/",
			"absolute": filepath.Join(dir, folder) + "/", "foreign": "/home/me/" + path.Base(folder) + "/",
		}[p.style]
		if p.style == "relative to the export" && export == folder {
			prefix = ""
		}
		text := "image,label\n"
		for _, i := range numbers {
			text += fmt.Sprintf("%s%d.png,%s\n", prefix, i, labelImage(i, shift))
		}
		datatest.WriteFile(t, dir, table, []byte(text))
	}

	writeImages(p.images, p.listImages(data.Train))
	writeTable(p.train, p.images, p.listImages(data.Train), 0)
	writeImages(p.valImages, p.listImages(data.Val))
	writeTable(p.val, p.valImages, countFrom(1, 9), 2)
	if p.others != "" {
		writeImages(p.others, countFrom(1, 12))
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
		shift  int
	}{data.Train: {p.images, 0}, data.Val: {p.valImages, 2}} {
		wanted := map[string]string{}
		for _, number := range p.listImages(split) {
			wanted[fmt.Sprintf("%s/%s/%d.png", dir, want.folder, number)] = labelImage(number, want.shift)
		}

		got := map[string]string{}
		entries, _ := root.Entries(split) // an absent split differs from wanted
		for _, e := range entries {
			if file := root.Source(e.Name).Path; fspath.Exists(file) { // packing reports the others
				got[file] += root.Classes()[e.Label]
			}
		}
		if !maps.Equal(got, wanted) {
			return "wrong"
		}
	}
	return "right"
}

func listProjects() (projects []project) {
	for _, p := range []project{
		{"set/images", "set/images", "set/train.csv", "set/val.csv", "", "", false},
		{"set/images", "set/images", "set/labels.csv", "val.csv", "", "", false},
		{"set/images", "set/images", "train.csv", "val.csv", "", "", false},
		{"set/images", "set/images", "work/train.csv", "work/val.csv", "", "", false},
		{"set/train", "set/train", "work/train.csv", "work/test.csv", "", "", false},
		{"set/train", "set/test", "set/train.csv", "set/solution.csv", "", "", false},
		{"set/train", "set/test", "set/train.csv", "test_labels.csv", "", "", false},
		{"set/images", "b/images", "set/labels.csv", "b/labels.csv", "", "", false},
		{"set/images", "b/images", "set/labels.csv", "b/annotations/val.csv", "", "", false},
		{"set/train", "b/val", "set/train.csv", "b/val.csv", "", "", false},
		{"set", "batch2", "set/labels.csv", "labels_batch2.csv", "", "", false},
		{"set", "val", "train.csv", "val.csv", "", "", false},
		{"set/images", "val/images", "train.csv", "val.csv", "", "", false},
	} {
		for _, p.others = range []string{"", "test", "work/new", "set/test"} {
			for _, p.style = range []string{"name", "relative to the export", "relative to the project", "absolute", "foreign"} {
				isAmbiguous := strings.HasSuffix(p.others, "test") && strings.Contains(p.val, "test") // the table is named after both
				if p.others != p.valImages && !isAmbiguous {
					projects = append(projects, p)
				}
			}
		}
	}
	projects = append(projects, project{"set", "clinic", "splits/train.csv", "splits/val.csv", "", "relative to the project", false})

	for _, p := range projects {
		p.lacksFirst = true
		projects = append(projects, p)
	}
	return projects
}

func TestTableOfValDataNeverLabelsNamesakes(t *testing.T) {
	counts := map[string]int{}
	for _, p := range listProjects() {
		outcome := p.check(t)
		counts[outcome]++
		if outcome == "wrong" {
			t.Errorf("%+v has other images", p)
		}
	}
	if 2*counts["refused"] > counts["right"] {
		t.Errorf("got %v, want fewer refusals", counts)
	}
}
