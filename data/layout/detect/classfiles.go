package detect

import (
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
)

// FindClassFiles sets the files that name the numeric labels of d, where they have a standard name. The columns must be complete.
func FindClassFiles(r *dataset.Reader, d *reading.Description) error {
	primary := d.Primary()
	o := r.Options
	isNamedElsewhere := o.ClassOfNumber != nil || o.ModelClasses != nil && naming.ParseIndices(o.ModelClasses) == nil
	isOpen := !r.Summary.FromFile || o.IsEmbedded

	hasNames := !hasNumericLabels(r, primary)
	if d.Classes == nil && isOpen && !hasNames && (reading.IsTable(primary.Labels) || isNamedElsewhere) {
		name, err := findClassFile(r, primary)
		if err != nil {
			return err
		}
		if name != "" && (filepath.IsLocal(name) || isNamedElsewhere || o.IsEmbedded) {
			d.Classes = []string{name}
		}
	}

	for split, s := range d.Splits {
		isValData := split == data.Val && o.ValData != ""
		mayHaveFile := isValData || isOpen && reading.IsTable(s.Labels)
		if s == primary || s.ClassFile != "" || !mayHaveFile || !hasNames && d.Classes == nil || !hasNumericLabels(r, s) {
			continue
		}
		name, err := findClassFile(r, s)
		if err != nil {
			return err
		}
		if name != "" && (hasNames && d.Classes == nil || !isSameFile(r, name, d.Classes)) && (isValData || !r.DeclaresClasses) {
			s.ClassFile = name
		}
	}
	return nil
}

// hasNumericLabels reports whether the labels of s are numbers in a table or the names of folders.
func hasNumericLabels(r *dataset.Reader, s *reading.Source) bool {
	switch {
	case s.Embedded != nil:
		return naming.ParseIndices(s.Embedded.Classes) != nil && s.Embedded.Split != ""
	case s.Labels == reading.ByFolders:
		return naming.ParseIndices(dataset.ClassNames(dataset.ClassesIn(r.ImageNodes(s)[0]))) != nil
	case !reading.IsTable(s.Labels) || len(s.LabelColumn) != 1:
		return false
	}
	t, err := r.OpenTable(s.Labels, s)
	if err != nil {
		return false // reading its rows reports that
	}
	column := t.ColumnIndex(s.LabelColumn[0])
	return t.HasNumbers(column) || naming.ParseIndices(slices.Collect(maps.Keys(t.ValueCounts(column)))) != nil
}

// findClassFile returns the nearest file with a standard name, or "". It stops if its folder has two that differ.
func findClassFile(r *dataset.Reader, s *reading.Source) (string, error) {
	names := slices.DeleteFunc(r.ListFilesAround(s), func(name string) bool { return !tables.IsClassFile(name) || name == s.Labels })
	if len(names) == 0 {
		return "", nil
	}
	if len(names) > 1 && path.Dir(names[0]) == path.Dir(names[1]) && !isSameFile(r, names[0], names[1:2]) {
		return "", r.AmbiguityError(fmt.Sprintf("both %s and %s may name the numeric labels", names[0], names[1]),
			[]reading.Alternative{r.ChooseIgnore(names[1], "use "+names[0]), r.ChooseIgnore(names[0], "use "+names[1])})
	}
	return names[0], nil
}

// isSameFile reports whether classes is a file with the same text as the named one.
func isSameFile(r *dataset.Reader, name string, classes []string) bool {
	if len(classes) != 1 {
		return false
	}
	a, errA := r.ReadTable(name)
	b, errB := r.ReadTable(classes[0])
	return errA == nil && errB == nil && a.Text == b.Text
}
