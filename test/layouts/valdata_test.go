package layouts

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"mp/data"
	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/reading"
	"mp/internal/fspath"
)

// listValidation returns the class and the identity of each validation image, sorted.
func listValidation(root *layout.Root) (lines []string) {
	entries, _ := root.Entries(data.Val) // an absent split has no entries
	for _, e := range entries {
		source := root.Source(e.Name)
		if !fspath.Exists(source.File()) { // packing reports it
			continue
		}
		name := source.Path
		if content, err := os.ReadFile(name); err == nil {
			id, kind, _ := identify(content)
			name = fmt.Sprint(id, " ", kind)
		}
		lines = append(lines, root.Classes()[e.Label]+": "+name)
	}
	slices.Sort(lines)
	return lines
}

// As --val-data, a dataset gives the validation split that it has on its own, or an error.
func TestDatasetsKeepTheirValidationSplitAsValData(t *testing.T) {
	scratch := scratchDir(t)
	compared, refusals := 0, 0
	for i := range *numLayouts {
		d := generate(*firstSeed+uint64(i), nil)
		if !d.hasSplits() || d.flags != nil {
			continue
		}

		dir := filepath.Join(scratch, "case")
		must(os.RemoveAll(dir))
		writeFiles(t, d, dir)
		own, err := layout.Open(t.Context(), filepath.Join(dir, d.path), reading.Options{})
		if err != nil || !own.HasValidation() {
			continue
		}

		for _, class := range own.Classes() {
			datatest.WriteFile(t, dir, "main/"+class+"/first.png", nil)
		}
		choices := reading.Choices{ValData: filepath.Join(dir, d.path)}
		root, err := layout.Open(t.Context(), filepath.Join(dir, "main"), reading.Options{Choices: choices})
		if err != nil {
			t.Logf("seed %d: %v", d.seed, err)
			refusals++
			continue
		}

		compared++
		if got, want := listValidation(root), listValidation(own); !slices.Equal(got, want) {
			t.Errorf("seed %d with %v: got %d images, want %d others:\n%s", d.seed, d.made, len(got), len(want), root.Description())
		}
	}
	t.Logf("%d datasets were compared, and %d refused", compared, refusals)
	if *numLayouts >= 100 && 10*refusals >= compared {
		t.Error("too many datasets are refused as --val-data")
	}
}
