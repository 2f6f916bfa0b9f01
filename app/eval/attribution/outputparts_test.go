package attribution

import (
	"maps"
	"slices"
	"testing"

	"mp/data/datatest"
	"mp/run/result"
)

func TestEarlierSheetsAreThoseThatWereWritten(t *testing.T) {
	dir := t.TempDir()
	datatest.WriteFile(t, dir, result.ExplainFile, []byte(`{"sheets": ["sheet-001.png", "sheet-002.png"]}`))
	for _, name := range []string{"sheet-002.png", "sheet-003.png", "sheet-100.png", "sheet-20270104.png"} {
		datatest.WriteFile(t, dir, name, nil)
	}
	got := slices.Sorted(maps.Keys(listEarlierParts(dir)))
	if want := []string{result.ExplainFile, "sheet-001.png", "sheet-002.png", "sheet-003.png"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
