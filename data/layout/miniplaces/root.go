package miniplaces

import (
	"path/filepath"
	"slices"

	"mp/data"
	"mp/data/archive"
	"mp/data/layout/filetree"
	"mp/internal/glob"
	"mp/internal/shell"
)

// IsRoot reports whether dir has categories.txt and at least one list of images.
func IsRoot(dir string) bool {
	has := func(name string) bool { return filetree.IsFile(filepath.Join(dir, name)) }
	return has("categories.txt") && slices.ContainsFunc([]string{"train.txt", "val.txt", "test.txt"}, has)
}

// FindRoot returns dir or its only direct subfolder that contains categories.txt.
func FindRoot(dir string) (string, error) {
	if filetree.IsFile(filepath.Join(dir, "categories.txt")) {
		return dir, nil
	}
	nested, _ := glob.In(dir, "*/categories.txt") // an unreadable folder, such as lost+found, is not the root
	switch {
	case len(nested) == 1:
		return filepath.Dir(nested[0]), nil
	case len(nested) > 1:
		return "", data.Errorf("open dataset %s: %d folders in it are MiniPlaces roots, such as %s; specify one of them",
			dir, len(nested), filepath.Dir(nested[0]))
	case len(archive.List(dir)) > 0:
		return "", data.Errorf("open dataset %s: no categories.txt, train.txt, val.txt, but an archive; run `%s`",
			dir, shell.Command("mp data unpack {}", dir))
	}
	return "", data.Errorf("open dataset %s: no categories.txt, train.txt, val.txt in it; "+
		"`%s` downloads MiniPlaces, `%s` generates synthetic images", dir,
		shell.Command("mp data fetch {}", dir), shell.Command("mp data synth {}", dir))
}
