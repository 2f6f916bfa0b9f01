package layouts

import (
	"os"
	"path/filepath"
	"testing"

	"mp/data/layout"
	"mp/data/layout/reading"
)

// Tables list the samples in order, and a rule that looks only at their first row fails if its image is gone.
func TestFirstRowsDoNotDecideTheReading(t *testing.T) {
	var seeds []uint64
	for i := range *numLayouts {
		seeds = append(seeds, *firstSeed+uint64(i))
	}

	scratch := scratchDir(t)
	compared := 0
	for _, seed := range seeds {
		d := generate(seed, nil)
		if d.flags != nil {
			continue
		}

		dir := filepath.Join(scratch, "case")
		must(os.RemoveAll(dir))
		writeFiles(t, d, dir)
		before, err := layout.Open(t.Context(), filepath.Join(dir, d.path), reading.Options{})
		if err != nil || !d.deleteFirstImages(dir) {
			continue
		}

		compared++
		after, err := layout.Open(t.Context(), filepath.Join(dir, d.path), reading.Options{})
		switch {
		case err != nil && !layout.NeedsChoices(err):
			t.Errorf("seed %d with %v: %v", d.seed, d.made, err)
		case err == nil && after.Description() != before.Description():
			t.Errorf("seed %d with %v: got\n%swant\n%s", d.seed, d.made, after.Description(), before.Description())
		}
	}
	if *numLayouts >= 100 && 10*compared < *numLayouts {
		t.Errorf("only %d datasets were compared", compared)
	}
}

// deleteFirstImages removes the file of each split's first sample, and reports whether there was any.
func (d *dataset) deleteFirstImages(dir string) (hasDeleted bool) {
	for _, split := range d.splits {
		first := d.samplesOf(split)[0]
		if first.path != "" && os.Remove(filepath.Join(dir, d.path, first.path)) == nil {
			hasDeleted = true
		}
	}
	return hasDeleted
}
