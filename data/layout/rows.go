package layout

import (
	"slices"

	"mp/data"
)

// expandRows replaces the layout of r, which was read from a sample of container.Rows, with all rows.
// It returns false if reading did more than renumber the classes of the sample.
func (r *Root) expandRows(sample []data.Entry) bool {
	train, _ := r.Entries(data.Train) // an absent split has no entries
	if !slices.EqualFunc(sample, train, func(a, b data.Entry) bool { return a.Name == b.Name }) {
		return false
	}

	classOfLabel := make([]int32, len(r.containers.Classes))
	for i, e := range sample {
		classOfLabel[e.Label] = train[i].Label
	}

	rows := r.containers.Rows
	images := List{Len: rows.Len()}
	images.Entry = func(i int) data.Entry {
		e := rows.Entry(i)
		e.Label = classOfLabel[e.Label]
		return e
	}
	images.Source = func(i int) Source { return r.Source(rows.Entry(i).Name) }

	r.layout = &computedLayout{dir: r.containers.Dir, train: images, opaque8Bit: r.containers.Opaque8Bit}
	return true
}

// mayJoinTables reports whether a table next to the containers may describe rows outside their sample.
func (r *opener) mayJoinTables() bool { return len(r.OtherFiles)+len(r.Joins) > 0 }
