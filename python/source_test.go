package python

import (
	"io/fs"
	"os"
	"path"
	"slices"
	"testing"
)

func listModules(t *testing.T, files fs.FS) []string {
	t.Helper()
	var names []string
	err := fs.WalkDir(files, "mp_trainer", func(name string, _ fs.DirEntry, err error) error {
		if path.Ext(name) == ".py" {
			names = append(names, name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}

func TestEveryModuleIsEmbedded(t *testing.T) {
	embedded := listModules(t, Modules)
	for _, name := range listModules(t, os.DirFS(".")) {
		if !slices.Contains(embedded, name) {
			t.Errorf("%s is not embedded: extend the patterns in source.go", name)
		}
	}
}
