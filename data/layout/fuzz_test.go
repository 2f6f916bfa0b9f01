package layout

import (
	"errors"
	"fmt"
	"reflect"
	"testing"

	"mp/data"
	"mp/data/datatest"
)

// A run records its filter as text, which must select the same images when it is read again.
func FuzzFilter(f *testing.F) {
	for _, text := range []string{"suffix!=mask;site=a,b", `meta.csv:a\=b=x\,y,\\;c=`, " a != b , c ", "ok! =1", "\r="} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		filter, err := parseFilter(text)
		if err != nil {
			return
		}
		if again, err := parseFilter(formatFilter(filter)); err != nil || !reflect.DeepEqual(again, filter) {
			t.Errorf("%#v is read again as %#v, %v", filter, again, err)
		}
	})
}

// Sidecars and a joined table may stop detection with a question, but never change the labels of class folders.
func FuzzSideFiles(f *testing.F) {
	f.Add(`{"site": "a", "meta": {"split": "train", "n": [1, 2.5, null]}}`, "a caption\nmore", "patient,age\np1,30\np2,41\n")
	f.Add(`{"label": "dog"}`, "val", "id;fold\np1_1;0\np2_2;1\np3_3;1\n")
	f.Add("[", "\xff\xfe1\x00", "p1_1.jpg\n")
	dir := writeEmptyFiles(f, "cat/p1_1.jpg", "cat/p2_2.jpg", "dog/p1_3.jpg", "dog/p3_4.jpg")
	f.Fuzz(func(t *testing.T, object, caption, table string) {
		for name, content := range map[string]string{"cat/p1_1.json": object, "dog/p1_3.json": object, "cat/p2_2.txt": caption, "dog/meta.csv": table} {
			datatest.WriteFile(t, dir, name, []byte(content))
		}
		for _, o := range []Options{{}, {Mode: Recorded}} {
			r, err := Open(t.Context(), dir, o)
			if err != nil {
				if !errors.Is(err, data.ErrData) {
					t.Errorf("error %v is not ErrData", err)
				}
				continue
			}
			if got := fmt.Sprint(r.Classes()); got != "[cat dog]" {
				t.Errorf("the classes are %s:\n%s", got, r.Description())
			}
		}
	})
}
