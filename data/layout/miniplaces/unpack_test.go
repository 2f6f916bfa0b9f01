package miniplaces

import (
	"context"
	"errors"
	"path/filepath"
	"testing"

	"mp/data"
	"mp/data/archive"
	"mp/data/datatest"
)

func TestCopyLists(t *testing.T) {
	from, to := t.TempDir(), t.TempDir()
	datatest.WriteFile(t, from, "train.txt", []byte("new"))
	datatest.WriteFile(t, from, "categories.txt", []byte("classes"))
	datatest.WriteFile(t, to, "train.txt", []byte("old"))
	got, err := CopyLists(from, to)
	if err != nil || len(got) != 1 || got[0] != "categories.txt" {
		t.Errorf("got %v, %v", got, err)
	}
	datatest.WantFile(t, to, "categories.txt", "classes")
	datatest.WantFile(t, to, "train.txt", "old")
	datatest.WantDirEntries(t, to, "categories.txt", "train.txt")
}

// Archives are compared with the lists before anything in the folder changes.
func TestUnpackComparesWithTheLists(t *testing.T) {
	image := func(name string) datatest.Member { return datatest.Member{Name: "images/" + name, Content: "new"} }
	all := []datatest.Member{image("train/a/1.jpg"), image("train/a/2.jpg"), image("val/1.jpg")}
	for name, c := range map[string]struct {
		members []datatest.Member
		partial bool
		missing int
		want    string // in the error
	}{
		"all":                 {members: all},
		"other data":          {members: []datatest.Member{image("train/b/1.jpg"), image("train/b/2.jpg")}, want: "none of the 3 images"},
		"other data, partial": {members: []datatest.Member{{Name: "notes/x.txt", Content: "x"}}, partial: true, want: "none of the 3 images"},
		"a missing image":     {members: all[1:], want: "train.txt lists 2 images, and 1 of them are in no archive, such as train/a/1.jpg"},
		"an empty image":      {members: []datatest.Member{all[0], {Name: "images/train/a/2.jpg"}, all[2]}, want: "such as train/a/2.jpg"},
		"partial":             {members: all[1:], partial: true, missing: 1},
		"one of the lists":    {members: all[:2], missing: 1},
		"only test images":    {members: []datatest.Member{image("test/1.jpg")}, missing: 3},
		"with its own list": {
			members: []datatest.Member{
				{Name: "x/categories.txt", Content: "/b/bar 0\n"},
				{Name: "x/train.txt", Content: "train/b/1.jpg 0\n"},
				{Name: "x/images/train/b/1.jpg", Content: "new"},
			},
			missing: 1,
		},
		"an invalid list": {
			members: append([]datatest.Member{{Name: "train.txt", Content: "<html>\n\x01"}}, all...),
			want:    "train.txt line 2",
		},
	} {
		t.Run(name, func(t *testing.T) {
			from, to := t.TempDir(), t.TempDir()
			datatest.WriteFile(t, from, "data.tar.gz", datatest.Gzip(t, datatest.Tar(t, c.members...)))
			datatest.WriteFile(t, to, "train.txt", []byte("train/a/1.jpg 0\ntrain/a/2.jpg 0\n"))
			datatest.WriteFile(t, from, "val.txt", []byte("val/1.jpg 0\n"))
			datatest.WriteFile(t, to, "images/other.jpg", []byte("old"))
			got, err := Unpack(context.Background(), archive.Config{Archives: archive.List(from), Dir: to}, c.partial)
			if c.want == "" {
				if err != nil || got.Missing != c.missing || got.Listed < 2 {
					t.Errorf("got %+v, %v, want %d missing", got, err, c.missing)
				}
				return
			}
			datatest.WantError(t, err, c.want)
			if !errors.Is(err, data.ErrData) {
				t.Errorf("%v is not ErrData", err)
			}
			datatest.WantDirEntries(t, to, "images", "train.txt")
			datatest.WantDirEntries(t, filepath.Join(to, "images"), "other.jpg")
		})
	}

	// Images that are already in the folder need not be in an archive.
	from, to := t.TempDir(), t.TempDir()
	datatest.WriteFile(t, to, "train.txt", []byte("train/a/1.jpg 0\ntrain/a/2.jpg 0\n"))
	datatest.WriteFile(t, to, "train/a/1.jpg", []byte("old"))
	datatest.WriteFile(t, from, "more.tar", datatest.Tar(t, image("train/a/2.jpg")))
	got, err := Unpack(context.Background(), archive.Config{Archives: archive.List(from), Dir: to}, false)
	if err != nil || got.Missing != 0 || got.Listed != 2 {
		t.Errorf("got %+v, %v", got, err)
	}
}
