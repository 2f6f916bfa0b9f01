package layout_test

import (
	"strings"
	"testing"

	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/layouttest"
	"mp/data/layout/reading"
)

// writeClassFolders returns a dataset that also opens without the file that it adds.
func writeClassFolders(t *testing.T, file, content string) string {
	dir := layouttest.WriteEmptyFiles(t, "a/p1.jpg", "a/p2.jpg", "a/é.jpg", "b/p3.jpg", "b/p4.jpg", "b/è.jpg")
	datatest.WriteFile(t, dir, file, []byte(content))
	return dir
}

func TestTableInAnotherEncodingIsRejected(t *testing.T) {
	for name, c := range map[string]struct{ file, content, line string }{
		"Windows-1252":         {"labels.csv", "file,label\np1.jpg,tea\np2.jpg,caf\xe9\np3.jpg,tea\np4.jpg,caf\xe9\n", "line 3"},
		"GBK, any name":        {"sheet1.csv", "file,label\np1.jpg,\xc3\xa8\np2.jpg,\xb9\xb7\np3.jpg,\xc3\xa8\np4.jpg,\xb9\xb7\n", "line 3"},
		"no path matches":      {"sheet1.csv", "file,label\n\xe9.jpg,cat\n\xe8.jpg,dog\n", "line 2"},
		"no stem matches":      {"labels.csv", "id,label\n\xe9,cat\n\xe8,dog\n", "line 2"},
		"UTF-16 without a BOM": {"labels.csv", layouttest.UTF16LE("p1.jpg,cat\np2.jpg,dog\n")[2:], "line 1"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := writeClassFolders(t, c.file, c.content)
			_, err := layout.Open(t.Context(), dir, reading.Options{})
			datatest.WantError(t, err, c.file, c.line, "CSV UTF-8")

			if _, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{Ignore: c.file}}); err != nil {
				t.Errorf("with --ignore: %v", err)
			}
		})
	}
}

func TestClassFileInAnotherEncodingIsRejected(t *testing.T) {
	dir := layouttest.WriteEmptyFiles(t, "p1.jpg", "p2.jpg", "p3.jpg", "p4.jpg")
	datatest.WriteFile(t, dir, "labels.csv", []byte("p1.jpg,0\np2.jpg,1\np3.jpg,0\np4.jpg,1\n"))
	datatest.WriteFile(t, dir, "classes.txt", []byte("tea\ncaf\xe9\n"))
	_, err := layout.Open(t.Context(), dir, reading.Options{})
	datatest.WantError(t, err, "classes.txt", "line 2", "UTF-8")
}

func TestStrayFileInAnotherEncodingIsIgnored(t *testing.T) {
	for file, isNoted := range map[string]bool{"README.txt": false, "costs.csv": true} {
		t.Run(file, func(t *testing.T) {
			r := layouttest.MustOpen(t, writeClassFolders(t, file, "item,price\ncaf\xe9,2.50\ntea,1.80\n"), "none")
			layouttest.WantStrings(t, "classes", r.Classes(), "a", "b")
			summary := strings.Join(r.Summary(), "\n")
			if n := strings.Count(summary, "line 2 is not UTF-8"); isNoted && n != 1 {
				t.Errorf("got %d notes, want 1:\n%s", n, summary)
			}
		})
	}
}

func TestClassFoldersInAnotherEncodingAreRejected(t *testing.T) {
	dir := layouttest.WriteEmptyFiles(t, "caf\xe9/1.jpg", "caf\xe9/2.jpg", "tea/3.jpg", "tea/4.jpg")
	_, err := layout.Open(t.Context(), dir, reading.Options{})
	datatest.WantError(t, err, `caf\xe9`, "convmv")

}
