package packs

import (
	"mp/data/datatest"
	"mp/test/testutil"
	"slices"
	"testing"
)

func TestEvictionKeepsUserFiles(t *testing.T) {
	c := Cache{Dir: t.TempDir(), Limit: 10}
	want := []string{"0123456789ab/notes.txt", "photos/in-use", "photos/train.pack"}
	for _, name := range append(want, "0123456789ab/in-use", "0123456789ab/train-32.pack", "0123456789ab/val.pack.part") {
		datatest.WriteFile(t, c.Dir, name, []byte("1"))
	}
	if err := c.evictFor("ba9876543210", c.Limit); err != nil {
		t.Fatal(err)
	}
	if err := c.Remove("photos"); err == nil {
		t.Error("Remove accepted a user's folder")
	}
	if got := testutil.Files(t, c.Dir); !slices.Equal(got, want) {
		t.Errorf("got files %v, want %v", got, want)
	}
}
