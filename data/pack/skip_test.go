package pack

import (
	"strings"
	"testing"

	"mp/data"
	"mp/data/datatest"
	"mp/internal/fraction"
)

func TestSkipBadIsNotSuggestedForAWholeSplit(t *testing.T) {
	dir := datatest.MiniPlaces(t, 4, 0)
	s := newTestPacks(t, dir)
	for _, e := range must(s.Root.Entries(data.Train)) {
		datatest.WriteFile(t, dir, "images/"+e.Name, []byte("no JPEG"))
	}
	s.SkipBad = must(fraction.ParseAllowance("4"))

	_, err := s.Open(t.Context(), data.Train)
	datatest.WantError(t, err, "4 of 4 files", "replace these files")
	if strings.Contains(err.Error(), "--skip-bad") {
		t.Errorf("got %q, want no suggestion of the flag that is already set", err)
	}
}
