package layout

import (
	"cmp"
	"fmt"
	"slices"

	"mp/data"
	"mp/data/layout/filetree"
	"mp/data/layout/miniplaces"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
)

// HasValidation reports whether the dataset defines a validation split. If not, the validation
// images are a sample of its training images.
func (r *Root) HasValidation() bool {
	l, ok := r.layout.(*listedLayout)
	return !ok || !l.sampledVal
}

// HasExplicitClassIndices reports whether the dataset assigns the class indices. If not, they follow from
// sorting the names.
func (r *Root) HasExplicitClassIndices() bool {
	_, ok := r.layout.(*miniPlaces)
	return ok
}

// Count returns the number of a split's Entries, or their error. It does not load them from an index.
func (r *Root) Count(split data.Split) (int, error) {
	if l, ok := r.layout.(*listedLayout); ok && l.indexed[split].count > 0 {
		return l.indexed[split].count, nil
	}
	images, err := r.List(split)
	return images.Len, err
}

// FolderNames returns the names that the folders of MiniPlaces give to numeric classes, or nil.
func (r *Root) FolderNames() miniplaces.FolderNames {
	if naming.ParseIndices(r.classes) == nil {
		return nil
	}

	names, _ := Remember(r, "folder names", func() (miniplaces.FolderNames, error) { // nil without a training split
		entries, err := r.Entries(data.Train)
		return miniplaces.FindFolderNames(r.classes, len(entries), func(i int) data.Entry { return entries[i] }), err
	})
	return names
}

// ClassNames returns Classes with the FolderNames.
func (r *Root) ClassNames() []string { return r.FolderNames().ToNames(r.classes) }

// CountTrainingClasses returns the number of training images of each class.
func (r *Root) CountTrainingClasses() ([]int, error) {
	return Remember(r, "class sizes", func() ([]int, error) {
		entries, err := r.Entries(data.Train)
		counts := make([]int, len(r.classes))
		for _, e := range entries {
			counts[e.Label]++
		}
		return counts, err
	})
}

// Select is like Entries, for evaluation. It also accepts data.All, which lists each labelled image
// once, sorted by class and name. A test split that is used for validation is available under both
// names.
func (r *Root) Select(split data.Split) ([]data.Entry, error) {
	if l, ok := r.layout.(*listedLayout); ok && split == data.Test && l.testIsVal {
		split = data.Val
	}
	if split != data.All {
		return r.Entries(split)
	}

	var all []data.Entry
	for _, s := range r.Splits() {
		entries, err := r.Entries(s)
		if err != nil {
			return nil, err
		}
		all = append(all, entries...)
	}

	all = slices.DeleteFunc(all, func(e data.Entry) bool { return e.Label < 0 })
	slices.SortFunc(all, func(a, b data.Entry) int { return cmp.Or(cmp.Compare(a.Label, b.Label), cmp.Compare(a.Name, b.Name)) })
	return slices.Compact(all), nil
}

// Origin returns the list or folder that defines a split.
func (r *Root) Origin(split data.Split) string { return r.layout.origin(split) }

// ValidEntries is like Entries, for verification: it reports each invalid or repeated line of a
// list to problem, and returns the other entries.
func (r *Root) ValidEntries(split data.Split, problem func(format string, args ...any)) ([]data.Entry, error) {
	list := r.Origin(split)
	if _, lists := r.layout.(*miniPlaces); !lists || split == data.Test && !filetree.IsFile(list) {
		return r.Entries(split)
	}

	file, err := openList(list)
	if err != nil {
		return nil, data.Errorf("verify list: %w", err)
	}

	var entries []data.Entry
	labels := make(map[string]int32)
	err = miniplaces.ScanList(file, len(r.classes), split != data.Test, func(e data.Entry) error {
		if old, twice := labels[e.Name]; twice {
			problem("%s is listed twice, with labels %d and %d", e.Name, old, e.Label)
			return nil
		}
		labels[e.Name] = e.Label
		entries = append(entries, e)
		return nil
	}, func(err error) error {
		problem("%v", err)
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("verify list %s: %w", list, err)
	}
	if len(entries) == 0 {
		problem("the list has no images")
	}
	return entries, nil
}

// ValidatesOnTest reports whether the test split is used for validation.
func (r *Root) ValidatesOnTest() bool {
	l, ok := r.layout.(*listedLayout)
	return ok && l.testIsVal
}

// ListWarnings explains the flags in o, with which r was opened, that do not have the expected effect.
func (r *Root) ListWarnings(o reading.Options) (warnings []string) {
	warnOfGivenSplit := func(flag string) {
		if r.HasValidation() {
			warnings = append(warnings, fmt.Sprintf("%s does not choose the validation images, because they come from %s; "+
				"--val-data none takes them from the training images instead", flag, r.Origin(data.Val)))
		}
	}

	if o.ReservesTest() && !o.IsSplitDefault {
		warnOfGivenSplit("--val-split " + o.ValSplit)
	}

	if o.IsRecorded {
		return warnings
	}
	if o.GroupColumn != "" && o.GroupColumn != reading.None {
		warnOfGivenSplit("--group-column " + o.GroupColumn)
	}
	return append(warnings, r.summary.Warnings...)
}

// WithHeldOut returns r with another automatic split: of its training and validation images, those with
// these names are held out. r must not have a validation split of its own.
func (r *Root) WithHeldOut(names map[string]bool) *Root {
	train, _ := r.Entries(data.Train) // an absent split has no entries
	val, _ := r.Entries(data.Val)
	test, _ := r.Entries(data.Test)
	if len(val) == len(names) && !slices.ContainsFunc(val, func(e data.Entry) bool { return !names[e.Name] }) {
		return r
	}

	all := slices.Concat(train, val)
	slices.SortFunc(all, func(a, b data.Entry) int { return cmp.Compare(a.Name, b.Name) })
	train, val = partition(all, func(i int) bool { return names[all[i].Name] })

	root := *r
	l := *r.layout.(*listedLayout)
	l.indexed = nil
	l.bySplit = map[data.Split][]data.Entry{data.Train: train, data.Val: val, data.Test: test}
	root.layout = &l
	root.facts = nil
	return &root
}
