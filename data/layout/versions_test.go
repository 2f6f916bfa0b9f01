package layout_test

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"mp/data"
	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/layouttest"
	"mp/data/layout/reading"
)

// countDividedPhotos returns the number of validation images whose photo, IMG_N, is also trained on.
func countDividedPhotos(t *testing.T, r *layout.Root) (divided int) {
	photo := regexp.MustCompile(`IMG_\d+`)
	trained := map[string]bool{}
	for _, name := range layouttest.LabeledNames(t, r, data.Train) {
		trained[photo.FindString(name)] = true
	}
	for _, name := range layouttest.LabeledNames(t, r, data.Val) {
		if trained[photo.FindString(name)] {
			divided++
		}
	}
	return divided
}

func TestVersionsOfAPhotoAreHeldOutTogether(t *testing.T) {
	for exporter, format := range map[string]string{
		"Roboflow":       "IMG_%d_jpg.rf.%032x.jpg",
		"Roboflow twice": "IMG_%d_jpg.rf.%032[2]x_jpg.rf.%032[2]x.jpg",
		"Augmentor":      "pets_original_IMG_%d.jpg_%08x-0000-4000-8000-0123456789ab.jpg",
	} {
		t.Run(exporter, func(t *testing.T) {
			var names []string
			for i := range 120 {
				folder := fmt.Sprintf("train/c%d/", i/3%2)
				names = append(names, folder+fmt.Sprintf(format, i/3, i), folder+fmt.Sprintf("IMG_%d.jpg", i/3))
			}
			dir := layouttest.WriteEmptyFiles(t, names...)

			for legacy, wantsDivided := range map[reading.Legacy]bool{0: false, reading.SeparateVersions: true} {
				r, err := layout.Open(t.Context(), dir, reading.Options{IsRecorded: true, Legacy: legacy})
				if err != nil {
					t.Fatal(err)
				}
				if got := countDividedPhotos(t, r); (got > 0) != wantsDivided {
					t.Errorf("without %q, %d validation images have a version in training", legacy, got)
				}
				layouttest.WantStrings(t, "sizes", []string{fmt.Sprint(len(r.Sources(data.Val)))}, "16")
			}
		})
	}
}

func TestGivenSplitsThatSharePhotosGetAWarning(t *testing.T) {
	name := func(folder string, photo, version int) string {
		return fmt.Sprintf("%s/%d_jpg.rf.%032x.jpg", folder, photo, version)
	}
	dir := layouttest.WriteEmptyFiles(t, name("train/cat", 1, 1), name("train/dog", 2, 2), name("valid/cat", 1, 3), name("valid/dog", 1, 4))

	warnings := layouttest.MustOpen(t, dir, "").ListWarnings(reading.Options{})
	if got := strings.Join(warnings, "\n"); !strings.HasPrefix(got, "1 of 2 val images are named as versions") {
		t.Errorf("got the warnings %q, want one about the cat", got)
	}
}

func TestWrongFolderGetsAPointer(t *testing.T) {
	t.Chdir(layouttest.WriteEmptyFiles(t, "pets/train/cat/a.jpg", "pets/train/cat/b.jpg", "pets/train/dog/c.jpg", "pets/val/cat/d.jpg", "pets/docs/a.doc",
		"work/job/images/x.jpg", "work/sheet/y.jpg", "work/sheet/Book1.xlsx", "scenes/images/val/v.jpg", "scenes/images/train/t.jpg"))
	datatest.WriteFile(t, ".", "scenes/val.txt", []byte("val/v.jpg 0\n"))
	datatest.WriteFile(t, ".", "work/job/export.csv", []byte("x.jpg,cat\n"))

	for dir, want := range map[string]string{
		"pets/train/cat":    "the dataset may be pets\n",
		"work/job/images":   "the dataset may be work/job\n",
		"scenes/images/val": "the dataset may be scenes",
		"work/sheet":        "no images are named in Book1.xlsx",
	} {
		t.Run(dir, func(t *testing.T) {
			_, err := layout.Open(t.Context(), dir, reading.Options{})
			datatest.WantError(t, err, want)
			if strings.Contains(err.Error(), "MiniPlaces") {
				t.Errorf("got %v, want no download", err)
			}
		})
	}
	t.Run("one split", func(t *testing.T) {
		summary := strings.Join(layouttest.MustOpen(t, filepath.Join("pets", "train"), "").Summary(), "\n")
		if !strings.Contains(summary, "pets/val is not used") {
			t.Errorf("the summary omits pets/val:\n%s", summary)
		}
	})
}
