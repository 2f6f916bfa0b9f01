package miniplaces

import (
	"strings"
	"testing"

	"mp/data"
)

func TestClassesAreNamedAfterFolders(t *testing.T) {
	const (
		bus    = "images/train/b/bus_interior/1.jpg "
		temple = "images/train/t/temple/east_asia/1.jpg "
	)
	for name, c := range map[string]struct {
		classes string
		list    []string
		want    string
	}{
		"nested folders":         {classes: "0 1", list: []string{bus + "1", temple + "0"}, want: "temple/east_asia bus_interior"},
		"subset of the labels":   {classes: "24 94", list: []string{bus + "0", temple + "1"}, want: "bus_interior temple/east_asia"},
		"class without images":   {classes: "0 1 2", list: []string{bus + "0", temple + "2"}, want: "bus_interior 1 temple/east_asia"},
		"corrected label":        {classes: "0 1", list: []string{bus + "0", bus + "1", temple + "1", temple + "1"}, want: "bus_interior temple/east_asia"},
		"merged folders":         {classes: "0 1", list: []string{"train/a/abbey/1.jpg 0", bus + "1", temple + "1"}, want: "0 1"},
		"divided folder":         {classes: "0 1", list: []string{bus + "0", bus + "1"}, want: "0 1"},
		"named classes":          {classes: "in out", list: []string{bus + "0", temple + "1"}, want: "in out"},
		"letters as other names": {classes: "0 1", list: []string{"train/a/day1/1.jpg 0", "train/b/day2/1.jpg 1"}, want: "0 1"},
	} {
		t.Run(name, func(t *testing.T) {
			classes := strings.Fields(c.classes)
			entries, err := ParseList(strings.NewReader(strings.Join(c.list, "\n")), len(classes), true)
			if err != nil {
				t.Fatal(err)
			}

			names := FindFolderNames(classes, len(entries), func(i int) data.Entry { return entries[i] })
			if got := strings.Join(names.ToNames(classes), " "); got != c.want {
				t.Errorf("got the names %s, want %s", got, c.want)
			}
			if got := strings.Join(names.ToNumbers(strings.Fields(c.want)), " "); got != c.classes {
				t.Errorf("got the numbers %s, want %s", got, c.classes)
			}
		})
	}
}
