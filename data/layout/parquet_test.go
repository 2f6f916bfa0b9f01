package layout_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"

	"mp/data/layout/layouttest"
)

func TestExtraSplitOfParquetIsLeftOutAndCounted(t *testing.T) {
	type row struct {
		Image []byte `parquet:"image"`
		Label int32  `parquet:"label"`
	}
	dir := t.TempDir()
	for split, count := range map[string]int{"train": 12, "validation": 6, "extra": 30} {
		var rows []row
		for i := range count {
			rows = append(rows, row{layouttest.DrawImage(nil, count+i, ""), int32(i % 2)})
		}
		if err := parquet.WriteFile(filepath.Join(dir, fmt.Sprintf("%s-00000-of-00001.parquet", split)), rows); err != nil {
			t.Fatal(err)
		}
	}

	root := layouttest.MustOpen(t, dir, "")
	if got := layouttest.DescribeCounts(root); got != "[0 1] 12 6" || root.CountSkipped() != 30 {
		t.Errorf("got %s without %d images, want 12 and 6 without 30:\n%s", got, root.CountSkipped(), strings.Join(root.Summary(), "\n"))
	}
}

func TestParquetWithOnlyPathsFindsItsFiles(t *testing.T) {
	type image struct {
		Bytes []byte `parquet:"bytes,optional"`
		Path  string `parquet:"path"`
	}
	type row struct {
		Image image `parquet:"image"`
		Label int32 `parquet:"label"`
	}
	photos := layouttest.WriteLayout(t, "{i}.png")
	var rows []row
	for i := range 25 { // the last one does not exist
		rows = append(rows, row{image{Path: filepath.Join(photos, fmt.Sprint(i, ".png"))}, int32(i % 2)})
	}
	dir := t.TempDir()
	if err := parquet.WriteFile(filepath.Join(dir, "train.parquet"), rows); err != nil {
		t.Fatal(err)
	}

	summary := strings.Join(layouttest.MustOpen(t, dir, "none").Summary(), "\n")
	for _, want := range []string{"training    24 images", "1 listed image missing", "8 x 8 pixels"} {
		if !strings.Contains(summary, want) {
			t.Errorf("want %q in:\n%s", want, summary)
		}
	}
}
