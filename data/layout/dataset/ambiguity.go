package dataset

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
)

// AmbiguityError returns an error that lists the plausible readings of the dataset.
func (r *Reader) AmbiguityError(reason string, alternatives []reading.Alternative) error {
	return &reading.AmbiguityError{Dir: r.Dir, Reason: reason, Alternatives: alternatives}
}

// AskForLayout returns the error for a dataset that no standard layout accounts for.
func (r *Reader) AskForLayout(reason string, alternatives ...reading.Alternative) error {
	return &reading.AmbiguityError{Dir: r.Dir, Reason: reason, Alternatives: alternatives, IsOpen: true}
}

// ChooseFilter returns the alternative that adds c to the filter.
func (r *Reader) ChooseFilter(c reading.Clause, meaning string) reading.Alternative {
	return reading.Choose("filter", reading.FormatFilter(append(r.Filter[:len(r.Filter):len(r.Filter)], c)), meaning)
}

// ChooseIgnore returns the alternative that adds a field to the ignored ones.
func (r *Reader) ChooseIgnore(name, meaning string) reading.Alternative {
	return r.ChooseIgnoreAll([]string{name}, meaning)
}

func (r *Reader) ChooseIgnoreAll(names []string, meaning string) reading.Alternative {
	return reading.Choose("ignore", reading.JoinEscaped(slices.Concat(r.Ignored, names)), meaning)
}

// ChooseToLeaveOut returns the alternative that filters out a folder.
func (r *Reader) ChooseToLeaveOut(p filetree.Node) reading.Alternative {
	return r.ChooseFilter(reading.Clause{Field: reading.FolderLevelName(p.Depth()), Values: []string{naming.NormalizeName(p.DisplayName())}, Excludes: true},
		"leave out "+p.RelPath)
}

// ChooseOnly returns the alternative that filters out the folders next to p.
func (r *Reader) ChooseOnly(p filetree.Node) reading.Alternative {
	return r.ChooseFilter(reading.Clause{Field: reading.FolderLevelName(p.Depth()), Values: []string{naming.NormalizeName(p.DisplayName())}}, "use only "+p.RelPath)
}

// Question is a finding that the user must resolve.
type Question struct {
	Reason       string
	Alternatives []reading.Alternative
	IsOpen       bool // see reading.AmbiguityError
}

// Offer adds an alternative among those that are printed, unless q has it.
func (q *Question) Offer(a reading.Alternative) {
	if !slices.ContainsFunc(q.Alternatives, func(other reading.Alternative) bool { return other.String() == a.String() }) {
		q.Alternatives = slices.Insert(q.Alternatives, min(len(q.Alternatives), reading.MaxAlternatives-1), a)
	}
}

// ChooseSplits returns the alternative that takes the splits from a field. mapping has the values
// that are not the names of splits.
func ChooseSplits(name string, mapping map[string]string) reading.Alternative {
	a := reading.Choose("split-column", name, "it assigns the splits")
	var pairs, meanings []string
	for _, value := range slices.Sorted(maps.Keys(mapping)) {
		pairs = append(pairs, reading.JoinEscaped([]string{value})+"="+mapping[value])
		if target := mapping[value]; target != string(data.Train) {
			use := map[string]string{string(data.Val): "for validation", string(data.Test): "for testing", reading.None: "left out"}[target]
			meanings = append(meanings, fmt.Sprintf("%s is %s", cmp.Or(value, "an empty value"), use))
		}
	}

	if pairs != nil {
		a.Flags = append(a.Flags, reading.Flag{Name: "split-values", Value: strings.Join(pairs, ",")})
		a.Meaning = cmp.Or(strings.Join(meanings, ", "), a.Meaning)
	}
	return a
}
