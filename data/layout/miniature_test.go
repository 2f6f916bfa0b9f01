package layout

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"mp/data"
	"mp/data/datatest"
)

// miniature is a small dataset and its correct reading.
type miniature struct {
	choices Choices
	files   map[string]string
	want    map[string]string // "split label" by image; the split "any" is train or held out, and "" is not used
}

// image adds a file with its split and label. A labelled test split without a validation split is val.
func (m *miniature) image(split, label, format string, args ...any) {
	name := fmt.Sprintf(format, args...)
	if m.files[name] = ""; split != "" {
		m.want[name] = split + " " + label
	}
}

// row appends a line to a file, which starts with header.
func (m *miniature) row(file, header, format string, args ...any) {
	if m.files[file] == "" && header != "" {
		m.files[file] = header + "\n"
	}
	m.files[file] += fmt.Sprintf(format, args...) + "\n"
}

// sample is one image of a miniature: its number from 1, its class, and its split among two or three.
type sample struct {
	i, c         int
	class        string
	two, three   string // train or val; train, val or test
	trainOrTest  string // the official name of two
	cat, dog, ox int    // one-hot
}

func build(t testing.TB, add func(m *miniature, s sample)) (*miniature, string) {
	m := &miniature{files: map[string]string{}, want: map[string]string{}}
	for i := 1; i <= 36; i++ {
		s := sample{i: i, c: i % 3, class: []string{"cat", "dog", "ox"}[i%3], two: "train", trainOrTest: "train", three: []string{"train", "val", "train", "test"}[i%4]}
		if i%4 == 1 {
			s.two, s.trainOrTest = "val", "test"
		}
		*[]*int{&s.cat, &s.dog, &s.ox}[s.c] = 1
		add(m, s)
	}
	dir := t.TempDir()
	for name, text := range m.files {
		datatest.Put(t, dir, name, []byte(text))
	}
	return m, dir
}

// check compares every image's label and split, and that the printed description reads the same.
func (m *miniature) check(t *testing.T, dir string) *Root {
	t.Helper()
	r, err := Open(t.Context(), dir, Options{Choices: m.choices})
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]string{}
	for _, split := range r.Splits() {
		for _, line := range labelled(t, r, split) {
			class, name, _ := strings.Cut(line, ": ")
			if got[name] = string(split) + " " + class; !r.HasValidation() && split != data.Test {
				got[name] = "any " + class
			}
		}
	}
	if !maps.Equal(got, m.want) {
		for _, name := range slices.Sorted(maps.Keys(m.files)) {
			if got[name] != m.want[name] {
				t.Fatalf("%s: got %q, want %q\n%s", name, got[name], m.want[name], r.Description())
			}
		}
		t.Fatalf("got %v, want %v", got, m.want)
	}
	datatest.Put(t, dir, DescriptionFile, []byte(r.Description()))
	again := understand(t, dir, "")
	if again.Description() != r.Description() || !slices.Equal(again.Classes(), r.Classes()) || !reflect.DeepEqual(again.layout.(*listed).of, r.layout.(*listed).of) {
		t.Errorf("the description\n%sis read as\n%s", r.Description(), again.Description())
	}
	return r
}
