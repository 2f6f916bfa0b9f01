package eval

import (
	"fmt"
	"strings"
	"testing"
)

func newTestFinder() imageFinder {
	s := Session{dataset: &sourceDataset{classes: []string{"cat", "dog"}}}
	for i, name := range []string{"val/cat/1.jpg", "val/dog/1.jpg", "val.tar/a b.JPEG", "val.tar/c_n01440764.JPEG"} {
		s.Images = append(s.Images, Image{Name: name, Label: i % 2, ID: int32(i)})
	}
	return s.newImageFinder()
}

func TestImageListSelectsByName(t *testing.T) {
	for name, c := range map[string]struct{ list, want string }{
		"order":       {"dog/1.jpg\ncat/1.jpg", "[1 0]"},
		"other copy":  {"/data/cat/a b.png\nc\n", "[2 3]"},
		"Windows":     {"\ufeff# dog/1.jpg\r\n\r\ndog\\1.jpg \r\n", "[1]"},
		"ambiguous":   {"1.jpg", "matches both"},
		"missing":     {"c\nd", "line 2: no image"},
		"other class": {"dog/a b.JPEG", "has class cat"},
		"repeated":    {"c\nc.jpg", "lines 1 and 2"},
		"empty":       {"\n", "no names"},
	} {
		t.Run(name, func(t *testing.T) {
			images, err := newTestFinder().findListed([]byte(c.list))
			var ids []int32
			for _, m := range images {
				ids = append(ids, m.ID)
			}
			if got := fmt.Sprint(ids, err); !strings.Contains(got, c.want) {
				t.Errorf("got %s, want %s", got, c.want)
			}
		})
	}
}

func FuzzImageList(f *testing.F) {
	f.Add([]byte("dog/1.jpg\n# comment\nc"))
	finder := newTestFinder()
	f.Fuzz(func(t *testing.T, content []byte) {
		if images, err := finder.findListed(content); (err == nil) != (len(images) > 0) {
			t.Errorf("got %d images and %v", len(images), err)
		}
	})
}
