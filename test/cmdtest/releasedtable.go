package cmdtest

import (
	"slices"
	"strings"

	"mp/run/experiment"
)

// RemoveTableAdditions removes what release b4f0a12 did not print of a table: the epoch and selection of the weights, and
// the notes on that and on shared initial weights.
func RemoveTableAdditions(t *experiment.Table) {
	for i := range t.Rows {
		t.Rows[i].Selection = ""
		for k := range t.Rows[i].Runs {
			t.Rows[i].Runs[k].Epoch = 0
		}
	}
	t.Notes = slices.DeleteFunc(t.Notes, func(n experiment.Note) bool {
		return strings.Contains(n.Text, "also selected the best weights") || strings.Contains(n.Text, "share the initial weights")
	})
}
