package reading_test

import (
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/data"
	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/layouttest"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
)

func TestDescriptionFiles(t *testing.T) {
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	m, dir := layouttest.BuildFixture(t, func(m *layouttest.Fixture, s layouttest.Sample) {
		m.AddImage(s.TwoWay, s.Class, "007/%d.jpg", s.I)
		m.AddRow("sheet.dat", "photo;fold;kind;sex", "%d;%d;%d;f", s.I, s.I%4, s.C)
	})
	const columns = "label-column: kind\nsplit-column: fold\nsplit-values: {0: train, 1: val, 2: train, 3: train}\nclasses: [cat, dog, ox]\n"
	for _, text := range []string{
		"images: 007\nlabels: sheet.dat\n" + columns,
		"labels: sheet.dat # as flags\n" + columns,
		"---\ntrain: '0*'\nlabels: .\\sheet.dat\n" + columns,
		layouttest.UTF16LE("images: .\nlabels: sheet.dat\n" + columns),
	} {
		datatest.WriteFile(t, dir, naming.DescriptionFile, []byte(text))
		m.Check(t, dir)
	}
	for text, want := range map[string]string{
		"images: 007\nlables: x":               `line 2: unknown key "lables": did you mean "labels"?`,
		"train:\n  images:\n":                  "line 2: images has no value",
		"- a\n":                                "expected one document",
		"images: gone":                         "no images in gone",
		"images: .\nlabels: no.csv":            "no.csv: no such file",
		"images: .\nlabels: '(['":              "invalid label pattern",
		"images: .\nlabels: '^(x)'":            "does not match the label pattern",
		"label-column: kind":                   "no label file",
		"labels: sheet.dat\nlabel-column: age": `no column "age", only photo, fold, kind, sex`,
		strings.Repeat("[", 100_000):           "nest",
		strings.Repeat(" ", 1<<20+1):           "the limit is",
	} {
		datatest.WriteFile(t, dir, naming.DescriptionFile, []byte(text))
		_, err := layout.Open(t.Context(), dir, reading.Options{})
		datatest.WantError(t, err, want)
	}
	dir = t.TempDir()
	escaping := datatest.Member{Name: naming.DescriptionFile, Content: "images: " + layouttest.WriteEmptyFiles(t, "cat/1.jpg", "dog/1.jpg")}
	datatest.WriteFile(t, dir, "a.zip", layouttest.ZipBytes(t, escaping, datatest.Member{Name: "1.jpg", Content: "1"}))
	_, err := layout.Open(t.Context(), dir, reading.Options{})
	datatest.WantError(t, err, "comes from an archive")
}

// FuzzDescription checks that any dataset.yaml, class names and JSON table give either ErrData or a
// dataset whose description round-trips.
func FuzzDescription(f *testing.F) {
	f.Add("images: .\nlabels: t.json\nclasses: classes.txt", "0 cat\n1 dog", `{"1.jpg": 0, "2.jpg": 1}`)
	f.Add("train: {images: [a, .], labels: t.json, label-column: [x, y]}\ntest: a", "id,name\n1,a",
		`[{"f": "1.jpg", "x": 1, "y": 0}, {"f": "2.jpg", "x": 0, "y": 1}]`)
	f.Add("labels: '^(\\d)'\nlist: t.json\nsplit-values: {a: val}", "a\nb\nc\nd",
		`{"train": [["1.jpg", 1], ["2", 2]], "val": [["a/3.jpg", 1]]}`)
	f.Add("val: a\nlabels: parent\nids: classes.txt\ndelimiter: spaces", "x 1.jpg", `[[`)
	f.Add("labels: t.json\nclasses: t.json", "1,id", `[[], {}, ["1.jpg", 0], ["2.jpg", 1]]`)
	f.Add("", "1,id", "")
	dir := layouttest.WriteEmptyFiles(f, "1.jpg", "2.jpg", "a/3.jpg")
	f.Fuzz(func(t *testing.T, text, names, table string) {
		d, common, _ := reading.ParseDescription(text)
		for _, s := range append(slices.Collect(maps.Values(d.Splits)), &common) {
			for _, name := range slices.Concat(s.Images, d.Classes, []string{s.ColumnsFile(), s.List, s.IDs}) {
				if name != "" && !filepath.IsLocal(reading.JoinPath("", name)) {
					return // stay in the test's folder
				}
			}
		}
		for name, content := range map[string]string{naming.DescriptionFile: text, "classes.txt": names, "t.json": table} {
			datatest.WriteFile(t, dir, name, []byte(content))
		}
		r, err := layout.Open(t.Context(), dir, reading.Options{})
		if err != nil && !errors.Is(err, data.ErrData) {
			t.Fatalf("error %v is not ErrData", err)
		} else if err != nil {
			return
		}
		if again, _, err := reading.ParseDescription(r.Description()); err != nil || again.String() != r.Description() || len(r.Summary()) < 3 {
			t.Errorf("%q is read again as %q, %v", r.Description(), again, err)
		}
	})
}
