package layout_test

import (
	"archive/zip"
	"bytes"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/inventory"
	"mp/data/layout/layouttest"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
)

// npzBytes returns an .npz file of 24 images in three classes, and further arrays of bytes or of
// strings with up to five characters.
func npzBytes(arrays map[string]any) []byte {
	var b bytes.Buffer
	z := zip.NewWriter(&b)
	write := func(name, descr, shape string, elements []byte) {
		w, _ := z.CreateHeader(&zip.FileHeader{Name: name + ".npy"}) // a buffer does not fail
		fmt.Fprintf(w, "\x93NUMPY\x01\x00\x76\x00%-118s%s", fmt.Sprintf("{'descr': '%s', 'fortran_order': False, 'shape': (%s)}", descr, shape), elements)
	}
	write("images", "|u1", "24, 8, 8", make([]byte, 24*64))
	write("labels", "|u1", "24,", bytes.Repeat([]byte{0, 1, 2}, 8))
	for name, values := range arrays {
		switch v := values.(type) {
		case []byte:
			write(name, "|u1", fmt.Sprint(len(v), ","), v)
		case string:
			var elements []byte
			for word := range strings.FieldsSeq(v) {
				elements = append(elements, (word + "\x00\x00\x00\x00")[:5]...)
			}
			write(name, "|S5", fmt.Sprint(len(elements)/5, ","), elements)
		}
	}
	z.Close()
	return b.Bytes()
}

func TestUnlabeledRowsCanBeLeftOut(t *testing.T) {
	dir, signed := t.TempDir(), "{'descr': '|i1', 'fortran_order': False, 'shape': (24,)}"
	datatest.WriteFile(t, dir, "images.npy", fmt.Appendf(nil, "\x93NUMPY\x01\x00\x76\x00%-118s%s",
		"{'descr': '|u1', 'fortran_order': False, 'shape': (24, 8, 8)}", make([]byte, 24*64)))
	datatest.WriteFile(t, dir, "labels.npy", fmt.Appendf(nil, "\x93NUMPY\x01\x00\x76\x00%-118s%s", signed, bytes.Repeat([]byte{0, 1, 255}, 8)))
	if got := layouttest.DescribeCounts(layouttest.OpenWithAnswers(t, dir, "--filter 'labels.npy!='")); got != "[0 1] 16" {
		t.Errorf("got %s", got)
	}
}

func TestArraysHaveRoles(t *testing.T) {
	for _, c := range []struct {
		arrays  map[string]any
		answers []string
		want    string
	}{
		{map[string]any{"split": strings.Repeat("train train val test ", 6)}, nil, "12 6"},
		{map[string]any{"is_test": bytes.Repeat([]byte{0, 0, 0, 1}, 6)}, nil, "18 6"},
		{map[string]any{"train_idx": []byte{0, 1, 2, 3}, "val_idx": []byte{9, 10, 11}}, nil, "4 3"},
		{map[string]any{"site": strings.Repeat("a b ", 12)}, nil, "24"},
		{map[string]any{"fold": bytes.Repeat([]byte{0, 1, 2, 3}, 6)}, []string{"--split-column fold --split-values '*=train,2=val'"}, "18 6"},
	} {
		dir := t.TempDir()
		datatest.WriteFile(t, dir, "data.npz", npzBytes(c.arrays))
		r := layouttest.OpenWithAnswers(t, dir, c.answers...)
		if got := layouttest.DescribeCounts(r); got != "[0 1 2] "+c.want {
			t.Errorf("%v: got %s, want %s", c.arrays, got, c.want)
		}
		datatest.WriteFile(t, dir, naming.DescriptionFile, []byte(r.Description()))
		if again := layouttest.MustOpen(t, dir, ""); layouttest.DescribeCounts(again) != layouttest.DescribeCounts(r) {
			t.Errorf("the description\n%sgives %s", r.Description(), layouttest.DescribeCounts(again))
		}
	}
}

func TestContainersAndFoldersCombine(t *testing.T) {
	parts := t.TempDir()
	for _, name := range []string{"50m_part1.npz", "50m_part2.npz"} {
		datatest.WriteFile(t, parts, name, npzBytes(nil))
	}
	datatest.WriteFile(t, parts, "README.md", nil)
	if r := layouttest.MustOpen(t, parts, ""); layouttest.DescribeCounts(r) != "[0 1 2] 48" || !strings.Contains(strings.Join(r.Summary(), "\n"), "1 other file, such as README.md") {
		t.Errorf("numbered parts: %q", r.Summary())
	}
	dir := layouttest.WriteLayout(t, "{class}/{i}.png")
	datatest.WriteFile(t, dir, naming.DescriptionFile, []byte("classes: [cat, dog, ox]\n"))
	r, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{ValData: filepath.Join(parts, "50m_part1.npz")}})
	if err != nil || layouttest.DescribeCounts(r) != "[cat dog ox] 24 24" {
		t.Fatalf("got %+v, %v", r, err)
	}
	datatest.WriteFile(t, dir, naming.DescriptionFile, []byte(r.Description()))
	if _, err := layouttest.MustOpen(t, dir, "").Source(inventory.ValDataPrefix + "50m_part1.npz/images/23").Read(); err != nil {
		t.Error(err)
	}
}

func TestTablesDescribeContainers(t *testing.T) {
	rows := strings.Repeat("cat,train\ndog,train\ncat,val\ndog,val\ndog,train\ncat,train\n", 4)
	for _, c := range []struct {
		files map[string]string
		want  string
	}{
		{map[string]string{"meta.csv": "kind,set\n" + rows}, "[0 1 2] 16 8"},
		{map[string]string{"splits.json": `{"val": [0, 1, 2], "train": [3, 4, 23]}`}, "[0 1 2] 21 3"},
		{map[string]string{"val_idx.txt": "0\n1\n2\n23\n"}, "[0 1 2] 20 4"},
		{map[string]string{"splits.csv": "id,set\n1,train\n24,val\n"}, "[0 1 2] 24"},
		{
			map[string]string{"meta.csv": "diagnosis,set\n" + rows},
			"[cat dog] 16 8",
		},
	} {
		dir := t.TempDir()
		datatest.WriteFile(t, dir, "data.npz", npzBytes(nil))
		for name, text := range c.files {
			datatest.WriteFile(t, dir, name, []byte(text))
		}
		r := layouttest.OpenWithOutcome(t, dir, c.want)
		datatest.WriteFile(t, dir, naming.DescriptionFile, []byte(r.Description()))
		if again := layouttest.MustOpen(t, dir, ""); layouttest.DescribeCounts(again) != c.want {
			t.Errorf("the description\n%sgives %s", r.Description(), layouttest.DescribeCounts(again))
		}
	}
}
