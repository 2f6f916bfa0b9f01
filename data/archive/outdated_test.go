package archive

import (
	"mp/data/datatest"
	"path/filepath"
	"strings"
	"testing"
)

func TestChangedArchiveKeepsUserFiles(t *testing.T) {
	for written, want := range map[string]int{"train.pack": 0, "cat/notes.txt": 1, "cat/1.txt": 1, listingName: 1} {
		t.Run(written, func(t *testing.T) {
			parent := t.TempDir()
			unpack := func(content string) string {
				datatest.WriteFile(t, parent, "a.tar", datatest.Tar(t, datatest.Member{Name: "cat/1.txt", Content: content}))
				dir, err := UnpackOnce(t.Context(), filepath.Join(parent, "a.tar"), Config{}, false)
				if err != nil {
					t.Fatal(err)
				}
				datatest.WantFile(t, dir, "cat/1.txt", content)
				return dir
			}
			datatest.WriteFile(t, unpack("old"), written, []byte("mine"))
			dir := unpack(strings.Repeat("new", 1000))
			if kept, _ := filepath.Glob(filepath.Join(parent, ".mp-kept-*", "*", written)); len(kept) != want {
				t.Errorf("kept %v, want %d files", kept, want)
			}
			if notes := Notes(dir); len(notes) != want {
				t.Errorf("got notes %q, want %d", notes, want)
			}
		})
	}
}
