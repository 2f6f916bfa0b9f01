package detect_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/layouttest"
	"mp/data/layout/reading"
)

func TestLabelsOfATestListDoNotDependOnItsFirstRow(t *testing.T) {
	for name, c := range map[string]struct {
		deleted   string
		unlabeled []int
		want      string // in the summary
	}{
		"deleted":           {deleted: "v18.png", want: "5 images, 1 to 2 per class, median 2; from test.txt"},
		"first unlabelled":  {unlabeled: []int{18}, want: "5 images, 1 to 2 per class, median 2, and 1 without a label; from test.txt"},
		"second unlabelled": {unlabeled: []int{19}, want: "5 images, 1 to 2 per class, median 2, and 1 without a label; from test.txt"},
		"most unlabelled":   {unlabeled: []int{18, 19, 20, 21}, want: "median 1, and 4 without a label"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := layouttest.WriteLayout(t, "images/v{i}.png")
			files := map[string]string{"labels.csv": "image,label\n"}
			for i := range 24 {
				files[[]string{"train.txt", "train.txt", "train.txt", "test.txt"}[i/6]] += fmt.Sprintf("v%d.png\n", i)
				if !slices.Contains(c.unlabeled, i) {
					files["labels.csv"] += fmt.Sprintf("v%d.png,%s\n", i, labelImage(i, 0))
				}
			}
			for name, text := range files {
				datatest.WriteFile(t, dir, name, []byte(text))
			}
			if c.deleted != "" {
				if err := os.Remove(filepath.Join(dir, "images", c.deleted)); err != nil {
					t.Fatal(err)
				}
			}

			root, err := layout.Open(t.Context(), dir, reading.Options{})
			if err != nil {
				t.Fatal(err)
			}
			if got := strings.Join(root.Summary(), "\n"); !strings.Contains(got, c.want) {
				t.Errorf("got\n%s\nwant %q", got, c.want)
			}
		})
	}
}
