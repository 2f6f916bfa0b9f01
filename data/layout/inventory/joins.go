package inventory

import (
	"cmp"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/lists"
	"mp/internal/textfile"
)

// A table that names no image files may still describe the images: its rows may be patients, videos
// or the rows of a container. This file joins such a table, so that its columns are fields like any other.

// joinOnSharedTitle joins a table on the only title that it shares with the description's tables or containers.
func (m *Labeler) joinOnSharedTitle(file string) error {
	t := m.ReadJoinedTable(file)
	if t == nil {
		return data.Errorf("read %s: it is no table of at most %d MiB", m.Path(file), tables.MaxJoined>>20)
	}

	var joins []reading.Join
	for _, f := range m.Fields {
		isOwnColumn := f.Kind == ColumnKind && (f.InDescription || m.Containers != nil) && !f.IsJoined
		if isOwnColumn && f.Title != "" && t.Header != nil && t.HasColumns(f.Title) {
			joins = append(joins, reading.Join{File: file, Column: f.Title, Key: f.Name})
		}
	}
	if title := m.Description.Primary().ImageColumn; m.Containers == nil && !naming.IsDigits(title) && t.HasColumns(title) {
		joins = append(joins, reading.Join{File: file, Column: title, Key: reading.NameKey})
	}
	if len(joins) == 1 {
		return m.joinTable(joins[0])
	}

	reason := fmt.Sprintf("%s has neither the file names of the images nor exactly one title in common with their table, so its key must be named", file)
	return m.AmbiguityError(reason, m.ListJoins(file))
}

// ListJoins returns an alternative for each key that matches any row of a table, and of those for the other splits.
func (m *Labeler) ListJoins(file string) (alternatives []reading.Alternative) {
	t := m.ReadJoinedTable(file)
	if t == nil {
		return nil
	}

	keys := []string{reading.NameKey}
	var joins []reading.Join
	if m.Containers != nil {
		keys = append(keys, reading.PositionKey, reading.PositionFromOneKey)
		joins = append(joins, reading.Join{Key: reading.PositionKey})
	}
	for _, f := range m.Fields {
		if !f.IsJoined && !reading.IsSidecarField(f.Name) {
			keys = append(keys, f.Name)
		}
	}
	for _, key := range keys {
		values := map[string]bool{}
		_ = m.forEachKey(reading.Join{File: file, Key: key}, func(_ int, value string) error { // the join reports errors
			values[normalizeKey(value)] = true
			return nil
		})
		for i := range min(t.NumColumns(), tables.MaxColumns) {
			matches := slices.ContainsFunc(t.Sample, func(row []string) bool { return values[normalizeKey(tables.CellAt(row, i))] })
			if matches && len(t.ValueCounts(i)) == len(t.Sample) {
				joins = append(joins, reading.Join{Column: t.ColumnName(i), Key: key})
			}
		}
	}

	files := []string{file}
	for _, other := range m.listNeighbors(file) {
		if other != file && tables.SplitOfTable(other) != "" && tables.VariantName(other) == tables.VariantName(file) {
			files = append(files, other)
		}
	}
	for _, j := range joins {
		texts := lists.Map(files, func(file string) string { return reading.Join{File: file, Column: j.Column, Key: j.Key}.String() })
		meaning := fmt.Sprintf("the column %s is the %s of the images", j.Column, j.Key)
		if j.Column == "" {
			meaning = "the rows are in the order of the images"
		}
		alternatives = append(alternatives, reading.ChooseKey("join", texts, meaning))
	}
	return alternatives
}

// listNeighbors returns the text files in the folder of a file.
func (m *Labeler) listNeighbors(file string) (names []string) {
	entries, _ := os.ReadDir(filepath.Dir(m.Path(file))) // the file has been read
	for _, e := range entries {
		if naming.KindOf(e.Name()) == naming.TextFile {
			names = append(names, path.Join(path.Dir(file), e.Name()))
		}
	}
	return names
}

// normalizeKey ignores letter case, leading zeros, a fraction of zero, and the extension of a file.
func normalizeKey(text string) string {
	text = textfile.Fold(strings.TrimRight(filetree.NormalizePath(text), "/"))
	if tables.HasFileExtension(text) {
		text = strings.TrimSuffix(text, path.Ext(text))
	}
	if n, ok := textfile.ParseIndex(text); ok {
		return strconv.Itoa(n)
	}
	return text
}

// forEachKey visits the key of each image that has one.
func (m *Labeler) forEachKey(j reading.Join, visit func(image int, key string) error) (err error) {
	switch j.Key {
	case reading.NameKey:
		for i := 0; i < len(m.Finder.Images) && err == nil; i++ {
			err = visit(i, path.Base(m.Finder.Images[i].Name))
		}
		return err
	case reading.PositionKey, reading.PositionFromOneKey:
		images := m.findNumberedImages(j.File)
		if images == nil {
			return data.Errorf("open dataset %s: join %s: only images in containers have a position", m.Dir, j)
		}
		first := strings.Count(j.Key, "+1")
		for i := 0; i < images.Total && err == nil; i++ {
			err = visit(images.First+i, strconv.Itoa(first+i))
		}
		return err
	}

	f, err := m.findField("join", j.Key)
	if err != nil {
		return err
	}
	return f.ForEach(visit)
}

// findNumberedImages returns the containers of the split after which a table or its folder is named, or else those of
// the training split. It returns nil for image files.
func (m *Labeler) findNumberedImages(file string) *reading.EmbeddedImages {
	split := cmp.Or(tables.SplitOfTable(file), naming.SplitOfPath(file))
	return cmp.Or(m.Description.Splits[split], m.Description.Primary()).Embedded
}

// joinTable adds the columns of a table as fields.
func (m *Labeler) joinTable(j reading.Join) error {
	t := m.ReadJoinedTable(j.File)
	if t == nil {
		return data.Errorf("read %s: it is missing, or no table of at most %d MiB", m.Path(j.File), tables.MaxJoined>>20)
	}
	m.inventoried[t.File] = true
	m.MarkUsed(t)

	columns, err := t.ColumnIndices(j.Column)
	if err != nil {
		return err
	}
	rows, err := m.matchRows(t, columns[0], j)
	if err != nil {
		return err
	}

	if t.NumColumns() == 1 || tables.SplitOfTable(t.Name) != "" {
		m.addJoinedField(t, -1, rows)
	}
	for i := range min(t.NumColumns(), tables.MaxColumns) {
		if i != columns[0] && !t.IsRowNumber(i) {
			m.addJoinedField(t, i, rows)
		}
	}
	return nil
}

// matchRows returns the row of each image, or nil if it has none. column has the keys, or is -1.
func (m *Labeler) matchRows(t *tables.Table, column int, j reading.Join) ([][]string, error) {
	byKey := map[string][]string{}
	err := t.ForEachRecord(func(line int, cells []string) error {
		key := strconv.Itoa(len(byKey))
		if column >= 0 {
			key = normalizeKey(tables.CellAt(cells, column))
		}
		if other, ok := byKey[key]; ok && !slices.Equal(other, cells) {
			return fmt.Errorf("line %d: it has two different rows for %s; remove one of them", line, tables.CellAt(cells, column))
		}
		byKey[key] = slices.Clone(cells)
		return nil
	})
	if err != nil {
		return nil, err
	}

	rows := make([][]string, len(m.Finder.Images))
	keys := 0
	matched := map[string]bool{}
	err = m.forEachKey(j, func(image int, key string) error {
		keys++
		key = normalizeKey(key)
		if rows[image] = byKey[key]; rows[image] != nil {
			matched[key] = true
		}
		return nil
	})

	isPosition := strings.HasPrefix(j.Key, reading.PositionKey)
	switch {
	case err != nil:
		return nil, err
	case len(matched) == 0:
		return nil, data.Errorf("read %s: its rows match no images by %s", t.File, j.Key)
	case column < 0 && len(byKey) != keys:
		return nil, data.Errorf("read %s: it has %d rows for %d images; it needs one for each, or a column of keys", t.File, len(byKey), keys)
	case isPosition && len(matched) < len(byKey):
		return nil, data.Errorf("read %s: not all values of its column %s are a %s among %d images", t.File, j.Column, j.Key, keys)
	}
	return rows, nil
}

// addJoinedField adds a column of t, or membership in t if column is -1. Tables that differ only in
// the split in their names share their fields: train_ids.txt and val_ids.txt become *_ids.txt, with
// the values train and val.
func (m *Labeler) addJoinedField(t *tables.Table, column int, rows [][]string) {
	f := &Field{Name: t.Name, Title: naming.NormalizeTitle(naming.Stem(t.Name)), Kind: ListKind, IsJoined: true}
	listValue := ListedValue
	if column >= 0 {
		f.Name = t.Name + ":" + t.ColumnName(column)
		f.Title = t.Title(column)
		f.Kind = ColumnKind
	} else if name, split := m.NameSplitList(t.Name); name != "" {
		f.Name = name
		f.Title = "split"
		f.Kind = ColumnKind
		listValue = string(split)
	}

	f.Sample = func() (spans []dataset.Span, _ error) {
		for _, i := range dataset.SampleIndices(len(rows), dataset.SampleImages) {
			if rows[i] != nil {
				spans = append(spans, dataset.Span{First: i, Count: 1, Value: cellValue(rows[i], column, listValue)})
			}
		}
		return spans, nil
	}
	f.ForEach = func(visit func(int, string) error) (err error) {
		for i := 0; i < len(rows) && err == nil; i++ {
			if rows[i] != nil {
				err = visit(i, cellValue(rows[i], column, listValue))
			}
		}
		return err
	}

	isCounterpart := func(other *Field) bool {
		return other.IsJoined && other.Kind == ColumnKind && tables.VariantName(other.Name) == tables.VariantName(f.Name)
	}
	if at := slices.IndexFunc(m.Fields, isCounterpart); at >= 0 {
		m.Fields[at].extend(f)
		m.Fields[at].counterparts = append(m.Fields[at].counterparts, f.Name)
	} else {
		m.Fields = append(m.Fields, f)
	}
}
