package layout_test

import (
	"fmt"
	"maps"
	"path/filepath"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"

	"mp/data"
	"mp/data/datatest"
	"mp/data/imagenet"
	"mp/data/layout"
	"mp/data/layout/layouttest"
	"mp/data/layout/reading"
)

const (
	trainTar    = "ILSVRC2012_img_train.tar"
	valTar      = "ILSVRC2012_img_val.tar"
	devkitTar   = "ILSVRC2012_devkit_t12.tar.gz"
	groundTruth = "ILSVRC2012_devkit_t12/data/ILSVRC2012_validation_ground_truth.txt"
)

// buildImageNetArchives returns the official files by name. Each image's content is its class.
func buildImageNetArchives(t testing.TB) map[string][]byte {
	const fox, setter = "n02119789", "n02100735" // the devkit's labels 1 and 2
	var classes []datatest.Member
	for _, id := range []string{fox, setter} {
		inner := datatest.Tar(t, datatest.Member{Name: id + "_7.JPEG", Content: id}, datatest.Member{Name: id + "_31.JPEG", Content: id})
		classes = append(classes, datatest.Member{Name: id + ".tar", Content: string(inner)})
	}
	return map[string][]byte{
		trainTar: datatest.Tar(t, classes...),
		valTar: datatest.Tar(t, datatest.Member{Name: "ILSVRC2012_val_00000003.JPEG", Content: setter},
			datatest.Member{Name: "ILSVRC2012_val_00000001.JPEG", Content: fox}),
		devkitTar: datatest.Gzip(t, datatest.Tar(t, datatest.Member{Name: groundTruth, Content: "1\n1\n2\n"})),
	}
}

// writeImageNetArchives writes the official files with changes, in which nil removes a file.
func writeImageNetArchives(t testing.TB, changes map[string][]byte) string {
	dir, files := t.TempDir(), buildImageNetArchives(t)
	maps.Copy(files, changes)
	for name, content := range files {
		if content != nil {
			datatest.WriteFile(t, dir, name, content)
		}
	}
	return dir
}

func TestImageNetArchivesAreReadInPlace(t *testing.T) {
	train := buildImageNetArchives(t)[trainTar]
	for name, c := range map[string]struct {
		changes       map[string][]byte
		file, problem string
		images        int
	}{
		"folder":          {images: 6},
		"training file":   {file: trainTar, images: 4},
		"validation file": {file: valTar, images: 2},
		"other downloads": {changes: map[string][]byte{"ILSVRC2012_img_train_t3.tar": train}, images: 6},
		"unpacked devkit": {changes: map[string][]byte{devkitTar: nil, groundTruth: []byte("1\r\n1\r\n2")}, images: 6},
		"no devkit":       {changes: map[string][]byte{devkitTar: nil}, problem: devkitTar},
		"too few labels":  {changes: map[string][]byte{devkitTar: nil, groundTruth: []byte("1\n")}, problem: "has no label"},
		"truncated":       {changes: map[string][]byte{trainTar: train[:len(train)-2500]}, problem: "truncated"},
	} {
		t.Run(name, func(t *testing.T) {
			root, err := layout.Open(t.Context(), filepath.Join(writeImageNetArchives(t, c.changes), c.file), reading.Options{ReadOnly: true})
			if c.problem != "" {
				datatest.WantError(t, err, c.problem)
				return
			} else if err != nil {
				t.Fatal(err)
			}
			entries, err := root.Select(data.All)
			if len(entries) != c.images {
				t.Fatalf("got %d images, %v; want %d", len(entries), err, c.images)
			}
			for _, e := range entries {
				if content, err := root.Source(e.Name).Read(); string(content) != root.Classes()[e.Label] {
					t.Errorf("%s has class %s, but content %q, %v", e.Name, root.Classes()[e.Label], content, err)
				}
			}
		})
	}
}

func FuzzImageNetArchives(f *testing.F) {
	names := []string{trainTar, valTar, devkitTar}
	for i, name := range names {
		f.Add(uint8(i), buildImageNetArchives(f)[name])
	}
	f.Fuzz(func(t *testing.T, which uint8, content []byte) {
		dir := writeImageNetArchives(t, map[string][]byte{names[int(which)%len(names)]: content})
		if _, err := layout.Open(t.Context(), dir, reading.Options{ReadOnly: true}); err != nil && !datatest.IsDataError(err) {
			t.Errorf("got %v, want bad input", err)
		}
	})
}

func TestImageNetOpensWithoutAQuestion(t *testing.T) {
	t.Run("validation folder", func(t *testing.T) {
		var names []string
		for i := range 24 {
			names = append(names, fmt.Sprintf("%s/ILSVRC2012_val_%08d.JPEG", imagenet.IDs()[i%3], i+1))
		}
		layouttest.MustOpen(t, layouttest.WriteEmptyFiles(t, names...), "")
	})
	t.Run("English class names", func(t *testing.T) {
		type row struct {
			Image []byte `parquet:"image"`
			Label int64  `parquet:"label"`
		}
		rows, image := make([]row, imagenet.Classes), layouttest.DrawImage(nil, 1, "")
		for i := range rows {
			rows[i] = row{image, int64(i)}
		}
		features := `{"info":{"features":{"image":{"_type":"Image"},"label":{"_type":"ClassLabel","names":["` + strings.Join(imagenet.Names(), `","`) + `"]}}}}`
		file := filepath.Join(t.TempDir(), "validation.parquet")
		if err := parquet.WriteFile(file, rows, parquet.KeyValueMetadata("huggingface", features)); err != nil {
			t.Fatal(err)
		}
		layouttest.WantStrings(t, "classes", layouttest.MustOpen(t, file, "").Classes(), imagenet.Names()...)
	})
}
