package network

import (
	"strings"
	"testing"
)

func TestNumericLabelsAreMatchedByPosition(t *testing.T) {
	for _, c := range []struct{ dataset, network, want string }{
		{"0 1 2", "bird cat dog", "bird cat dog"},
		{"0 2 1", "bird cat dog", "bird dog cat"},
		{"1 2 3", "bird cat dog", "1 2 3"},
		{"0 1", "bird cat dog", "0 1"},
		{"0 1 2", "1 2 3", "0 1 2"},
	} {
		var n Network
		n.Classes = strings.Fields(c.network)
		n, classes := n.MatchClasses(strings.Fields(c.dataset))
		got := strings.Join(classes, " ")
		if got != c.want || (len(n.Warnings) > 0) != (c.want != c.dataset) {
			t.Errorf("%+v: got %s with the warnings %q", c, got, n.Warnings)
		}
	}
}
