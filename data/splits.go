package data

import (
	"cmp"
	"slices"
)

// All stands for the labelled images of every split.
const All Split = "all"

// HasValidation reports whether the data set names its validation images itself. If not, they are a sample of its training images.
func (r *Root) HasValidation() bool {
	l, ok := r.layout.(*listed)
	return !ok || !l.sampledVal
}

// NumbersClasses reports whether the data set assigns the class indices. If not, they follow from sorting the names.
func (r *Root) NumbersClasses() bool {
	_, ok := r.layout.(*miniPlaces)
	return ok
}

// Select is Entries for evaluation. It also takes All, which lists each image once, by class and name, and it returns test images that
// serve for validation under both names.
func (r *Root) Select(split Split) ([]Entry, error) {
	if l, ok := r.layout.(*listed); ok && split == Test && l.testIsVal {
		split = Val
	}
	if split != All {
		return r.Entries(split)
	}
	var all []Entry
	for _, s := range r.Splits() {
		entries, err := r.Entries(s)
		if err != nil {
			return nil, err
		}
		all = append(all, entries...)
	}
	all = slices.DeleteFunc(all, func(e Entry) bool { return e.Label < 0 })
	slices.SortFunc(all, func(a, b Entry) int { return cmp.Or(cmp.Compare(a.Label, b.Label), cmp.Compare(a.Name, b.Name)) })
	return slices.Compact(all), nil
}

// Paths returns the files of a split, or nil if it cannot be listed.
func (r *Root) Paths(split Split) []string {
	entries, _ := r.Entries(split)
	var paths []string
	for _, e := range entries {
		paths = append(paths, r.Path(e.Name))
	}
	return paths
}
