package layout_test

import (
	"errors"
	"fmt"
	"testing"

	"mp/data"
	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/layouttest"
	"mp/data/layout/reading"
)

// Sidecars and a joined table may stop detection with a question, but never change the labels of class folders.
func FuzzSideFiles(f *testing.F) {
	f.Add(`{"site": "a", "meta": {"split": "train", "n": [1, 2.5, null]}}`, "a caption\nmore", "patient,age\np1,30\np2,41\n")
	f.Add(`{"label": "dog"}`, "val", "id;fold\np1_1;0\np2_2;1\np3_3;1\n")
	f.Add("[", "\xff\xfe1\x00", "p1_1.jpg\n")
	dir := layouttest.WriteEmptyFiles(f, "cat/p1_1.jpg", "cat/p2_2.jpg", "dog/p1_3.jpg", "dog/p3_4.jpg")
	f.Fuzz(func(t *testing.T, object, caption, table string) {
		for name, content := range map[string]string{"cat/p1_1.json": object, "dog/p1_3.json": object, "cat/p2_2.txt": caption, "dog/meta.csv": table} {
			datatest.WriteFile(t, dir, name, []byte(content))
		}
		for _, o := range []reading.Options{{}, {IsRecorded: true}} {
			r, err := layout.Open(t.Context(), dir, o)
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
