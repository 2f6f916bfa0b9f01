package inventory

import (
	"errors"
	"path"
	"slices"
	"strings"
	"sync"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
)

// This file adds the columns of containers to the inventory.

// errSampled ends the sampling of a column.
var errSampled = errors.New("the sample is complete")

// addContainerFields adds the columns of m.Containers to the inventory.
func (m *Labeler) addContainerFields() {
	if m.Containers == nil {
		return
	}
	columns := m.Containers.Columns()
	for _, name := range columns {
		forEach := func(wanted func(int) bool, visit func(int, string) error) error {
			for _, s := range m.Description.Sources() {
				if e := s.Embedded; e.Split != "" {
					visitRow := func(i int, value string) error { return visit(e.First+i, value) }
					if err := m.Containers.ForEachValue(name, e.Split, func(i int) bool { return wanted(e.First + i) }, visitRow); err != nil {
						return err
					}
				}
			}
			return nil
		}

		f := &Field{Name: name, Title: naming.NormalizeTitle(strings.TrimSuffix(name, ".npy")), Kind: ColumnKind}
		f.ForEach = func(visit func(int, string) error) error { return forEach(func(int) bool { return true }, visit) }
		f.Sample = sync.OnceValues(func() (spans []dataset.Span, err error) {
			indices := dataset.SampleIndices(len(m.Finder.Images), dataset.SampleImages)
			distinct := map[string]bool{}
			err = forEach(func(i int) bool {
				for len(indices) > 0 && indices[0] < i {
					indices = indices[1:]
				}
				return len(indices) > 0 && indices[0] == i
			}, func(i int, value string) error {
				// Identifiers and captions are not worth reading to the end.
				spans = append(spans, dataset.Span{First: i, Count: 1, Value: value})
				distinct[value] = true
				if len(distinct) == len(spans) && len(spans) > 64 {
					return errSampled
				}
				return nil
			})
			if errors.Is(err, errSampled) {
				err = nil
			}
			return spans, err
		})

		m.Fields = append(m.Fields, f)
		if sample, _ := f.Sample(); len(sample) > 0 && naming.IsImageName(sample[0].Value) { // the check reports errors
			m.addNameFields(name, forEach)
		}
	}

	if len(m.Finder.Images) > 0 && naming.IsImageName(m.Finder.Images[0].Name) { // WebDataset, whose folders are a column
		m.addNameFields("name", func(wanted func(int) bool, visit func(int, string) error) (err error) {
			for i := 0; i < len(m.Finder.Images) && err == nil; i++ {
				if name := m.Finder.Images[i].Name; wanted(i) && !strings.HasPrefix(name, ValDataPrefix) {
					err = visit(i, path.Base(name))
				}
			}
			return err
		})
	}

	for _, name := range m.Containers.Labels {
		if !slices.Contains(columns, name) { // an array of labels
			m.Fields = append(m.Fields, m.newEmbeddedLabelField(name))
			break
		}
	}
}

// addNameFields adds the parts of the original file names in a container, such as image.path:folder1,
// if they have several values. forEach visits the wanted names.
func (m *Labeler) addNameFields(column string, forEach func(wanted func(int) bool, visit func(int, string) error) error) {
	var names []dataset.Span
	indices := dataset.SampleIndices(len(m.Finder.Images), dataset.SampleImages)
	isSampled := func(i int) bool {
		_, ok := slices.BinarySearch(indices, i)
		return ok
	}
	_ = forEach(isSampled, func(i int, name string) error { // the check reports errors
		names = append(names, dataset.Span{First: i, Count: 1, Value: filetree.NormalizePath(name)})
		return nil
	})

	parts := []string{reading.PrefixField, reading.KeywordField, reading.SuffixField}
	for level := 1; level <= dataset.MaxLevels; level++ {
		parts = append(parts, reading.FolderLevelName(level))
	}
	for _, part := range parts {
		var sample []dataset.Span
		for _, s := range names {
			sample = append(sample, dataset.Span{First: s.First, Count: 1, Value: reading.PathValue(part, s.Value)})
		}
		if len(dataset.DistinctValues(sample)) < 2 {
			continue
		}

		f := &Field{Name: column + ":" + part, Title: part, Kind: NameKind, Sample: func() ([]dataset.Span, error) { return sample, nil }}
		f.ForEach = func(visit func(int, string) error) error {
			return forEach(func(int) bool { return true }, func(i int, name string) error { return visit(i, reading.PathValue(part, filetree.NormalizePath(name))) })
		}
		m.Fields = append(m.Fields, f)
	}
}

// newEmbeddedLabelField returns the labels of m.Containers as a field.
func (m *Labeler) newEmbeddedLabelField(name string) *Field {
	classes := m.Description.Primary().Embedded.Classes
	rows := 0
	for _, s := range m.Description.Sources() {
		if s.Embedded.Split != "" {
			rows += s.Embedded.Total
		}
	}

	f := &Field{Name: name, Title: naming.NormalizeTitle(name), Kind: ColumnKind}
	f.Sample = func() (spans []dataset.Span, _ error) {
		for _, i := range dataset.SampleIndices(rows, dataset.SampleImages) {
			spans = append(spans, dataset.Span{First: i, Count: 1, Value: tables.CellAt(classes, int(m.Finder.Images[i].Label))})
		}
		return spans, nil
	}

	f.ForEach = func(visit func(int, string) error) (err error) {
		for i := 0; i < rows && err == nil; i++ {
			err = visit(i, tables.CellAt(classes, int(m.Finder.Images[i].Label)))
		}
		return err
	}
	return f
}

// findContainerSplit sets the split column of the training images in containers, if one has only the names of splits.
func (m *Labeler) findContainerSplit() error {
	s := m.Description.Splits[data.Train]
	if m.Containers == nil || s == nil || s.SplitColumn != "" || m.Summary.FromFile {
		return nil
	}

	var found []string
	for _, f := range m.Fields {
		if m.IgnoresField(f) || f.IsJoined || f.Kind != ColumnKind || slices.Contains(m.Containers.Labels, f.Name) {
			continue
		}

		sample, err := f.Sample()
		if err != nil {
			return err
		}

		splits := map[data.Split]bool{}
		for _, row := range sample {
			if s.Embedded.ContainsImage(row.First) {
				splits[tables.ParseSplitValue(row.Value, f.Title, m.Overrides.SplitValues)] = true
			}
		}
		divides := splits[data.Train] && len(splits) > 1
		if !splits[""] && (divides || f.Title == "split" && len(splits) > 0) {
			found = append(found, f.Name)
		}
	}

	if len(found) != 1 { // the check asks about several
		return nil
	}

	s.SplitColumn = found[0]
	s.SetRule(reading.SplitRole, reading.SplitColumnRule)
	if m.Options.ValData != "" {
		s.DropValidationRows()
	}
	return nil
}
