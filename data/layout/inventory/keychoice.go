package inventory

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/shell"
)

// This file chooses the column on which a table is joined. Small numbers match many keys by coincidence.

// keyColumn is a column of a joined table whose values are almost all distinct.
type keyColumn struct {
	index             int
	numbers           int  // cells that are integers
	smallest, largest int  // of those
	isCounter         bool // each cell is one more than the one above
}

func (c *keyColumn) add(text string) {
	n, err := strconv.Atoi(text)
	if err != nil {
		c.isCounter = false
		return
	}

	if c.numbers == 0 {
		c.smallest = n
		c.largest = n
	} else if n != c.largest+1 {
		c.isCounter = false
	}
	c.numbers++
	c.smallest = min(c.smallest, n)
	c.largest = max(c.largest, n)
}

// keyMatch is a column that has values of a key.
type keyMatch struct {
	column *keyColumn
	key    *joinKey
	hits   int // rows
}

func (c keyMatch) score() int {
	if c.key.numbered != nil { // a column of identifiers is better evidence
		return 1
	}
	return 2 * c.hits
}

// findKey counts the rows of t, and sets its key and key column if most of its rows match images.
func (m *Labeler) findKey(t *joinedTable) {
	columns, matches, err := m.matchColumns(t)
	if err != nil {
		return
	}

	matches = slices.DeleteFunc(matches, func(c keyMatch) bool { return !m.isSuitable(t, c) })
	if len(matches) > 0 {
		best := m.chooseMatch(t, matches)
		if best.key.numbered == nil {
			t.column = best.column.index
			t.Key = best.key
			return
		}
		if len(m.Description.Splits) == 1 {
			m.joinByPosition(t, best.column, best.key.numbered)
			return
		}
	}

	images := m.findOwnImages(t)
	switch {
	case images == nil:
	case images.Total == t.rows:
		m.joinByOrder(t, columns, images)
	case len(m.Description.Splits) > 1:
		m.joinSubset(t, columns, images)
	}
}

// findOwnImages returns the images in containers of the split after which t or its folder is named, or else of the training split.
func (m *Labeler) findOwnImages(t *joinedTable) *reading.EmbeddedImages {
	split := tables.SplitOfTable(t.Name)
	if folders := naming.ListFolderSplits(t.Name); split == "" && len(folders) > 0 {
		ofFolder := folders[len(folders)-1]
		if ofFolder != data.Train && m.Description.Splits[ofFolder] != nil && m.AppliesRevision(reading.ResolvedColumns) {
			split = ofFolder
		}
	}

	s := m.Description.Splits[cmp.Or(split, data.Train)]
	if s == nil || s.Embedded == nil || s.Embedded.Split == "" {
		return nil
	}
	return s.Embedded
}

// joinSubset matches t, from which rows were removed, by a column with the positions of images.
func (m *Labeler) joinSubset(t *joinedTable, columns []*keyColumn, images *reading.EmbeddedImages) {
	var best *keyColumn
	for _, c := range columns {
		rank := t.rankTitle(c.index)
		isInRange := c.smallest >= 0 && c.largest <= images.Total && c.largest-c.smallest < images.Total
		numbersMost := c.numbers == t.rows && t.rows < images.Total && 2*t.rows > images.Total
		isPosition := (rank == indexTitle || rank == idTitle) && isInRange && numbersMost
		if isPosition && (best == nil || best.isCounter) { // new row numbers have no gaps
			best = c
		}
	}
	if best != nil && m.AppliesRevision(reading.ResolvedColumns) {
		m.joinByPosition(t, best, images)
	}
}

// matchColumns counts the rows of t, and looks up the columns that may be keys.
func (m *Labeler) matchColumns(t *joinedTable) (columns []*keyColumn, matches []keyMatch, _ error) {
	for i := 0; i < min(t.NumColumns(), tables.MaxColumns) && len(columns) < maxKeyColumns; i++ {
		isDistinct := 10*len(t.ValueCounts(i)) >= 9*len(t.Sample)
		if isDistinct && !(m.IsIgnored(t.nameField(i)) && m.AppliesRevision(reading.ResolvedColumns)) {
			columns = append(columns, &keyColumn{index: i, isCounter: true})
		}
	}
	if m.keys == nil && columns != nil {
		m.keys = m.indexKeys()
	}

	for _, c := range columns {
		t.hasFloats[c.index] = m.hasFloatKeys(t, c.index)
	}

	hits := map[keyMatch]int{}
	err := t.forEachRecord(func(_ int, cells []string) {
		t.rows++
		for _, column := range columns {
			text := t.readKey(cells, column.index)
			column.add(text)
			for _, k := range m.keys.match(text) {
				c := keyMatch{column: column, key: k}
				hits[c]++
				if hits[c] == 1 {
					matches = append(matches, c)
				}
			}
		}
	})
	for i, c := range matches {
		matches[i].hits = hits[c]
	}
	return columns, matches, err
}

// hasFloatKeys reports whether a column has numbers such as 3.0, as pandas writes them next to a missing one, and no key has that form.
func (m *Labeler) hasFloatKeys(t *joinedTable, column int) bool {
	floats := 0
	for cell := range t.ValueCounts(column) {
		if len(m.keys.match(normalizeKey(cell))) > 0 {
			return false
		}
		if number, ok := strings.CutSuffix(cell, ".0"); ok && naming.IsDigits(number) {
			floats++
		}
	}
	isKey := t.rankTitle(column) > otherTitle
	return isKey && 2*floats > len(t.Sample) && m.AppliesRevision(reading.ResolvedColumns)
}

// isSuitable reports whether enough rows match, and whether the key may be meant.
func (m *Labeler) isSuitable(t *joinedTable, c keyMatch) bool {
	expected := min(t.rows*dataset.CountSpanned(c.key.sample)/len(m.Finder.Images), c.key.distinct)
	if c.hits < min(2, t.rows) || 2*c.hits < expected {
		return false
	}
	if images := c.key.numbered; images != nil && c.column.largest >= images.Total {
		all, isComplete := m.measureRange(t, c.column, images)
		countsFromOne := isComplete && all.smallest > 0 && all.largest == images.Total
		return countsFromOne && m.AppliesRevision(reading.ResolvedColumns)
	}

	column := c.column.index
	namesCases := c.key.distinct > dataset.MaxFewValues && !naming.HasMatchingWord(t.Title(column), naming.LabelWord) &&
		naming.AreCodes(slices.Collect(maps.Keys(t.ValueCounts(column)))) && len(tables.CellAt(t.Sample[0], column)) > 2
	namesGroups := naming.IsGroupTitle(t.Title(column)) || naming.GroupName.MatchString(strings.TrimSuffix(naming.Stem(t.Name), "s"))
	mayDescribeGroups := namesGroups || namesCases || tables.IsLabelFileName(t.Name)
	return !c.key.IsClassFolder || mayDescribeGroups
}

// measureRange returns c together with the same column in the tables of the other splits. isComplete
// reports that they identify most images, so that their range shows how the images are counted.
func (m *Labeler) measureRange(t *joinedTable, c *keyColumn, images *reading.EmbeddedImages) (all keyColumn, isComplete bool) {
	all = *c
	if t.rankTitle(c.index) == otherTitle || c.numbers < t.rows {
		return all, false
	}

	for _, name := range m.OtherTables[:min(len(m.OtherTables), tables.MaxTextFiles)] {
		sharesImages := len(m.Description.Splits) == 1 && tables.SplitOfTable(t.Name) != ""
		if name == t.Name || !sharesImages || tables.VariantName(name) != tables.VariantName(t.Name) {
			continue
		}
		if more := m.readNumbers(name, t.ColumnName(c.index)); more.numbers > 0 && more.largest <= images.Total { // otherwise it is about other images
			all.numbers += more.numbers
			all.smallest = min(all.smallest, more.smallest)
			all.largest = max(all.largest, more.largest)
		}
	}
	isSelection := t.NumColumns() == 1 && all.numbers == c.numbers
	return all, !isSelection && 2*all.numbers > images.Total
}

// readNumbers returns the range of a column in another table. It is empty if there is no such column.
func (m *Labeler) readNumbers(name, column string) (c keyColumn) {
	t := m.ReadJoinedTable(name)
	if t == nil {
		return c
	}

	index := t.ColumnIndex(column)
	_ = t.ForEachRow(func(line int, cells []string) error { // its own join reports errors
		if line >= t.Start {
			c.add(strings.TrimSuffix(tables.CellAt(cells, index), ".0"))
		}
		return nil
	})
	return c
}

// The ranks of the titles of key columns.
const (
	otherTitle = iota
	indexTitle
	idTitle
	groupTitle
)

func (t *joinedTable) rankTitle(column int) int {
	switch title := t.Title(column); {
	case t.Header == nil:
		return otherTitle
	case tables.IndexTitle.MatchString(title):
		return indexTitle
	case naming.IsGroupTitle(title):
		return groupTitle
	case tables.IsKeyTitle(title):
		return idTitle
	}
	return otherTitle
}

// chooseMatch returns the match with the highest score, unless the titles show that another is meant.
func (m *Labeler) chooseMatch(t *joinedTable, matches []keyMatch) keyMatch {
	best := slices.MaxFunc(matches, func(a, b keyMatch) int { return a.score() - b.score() })
	for _, c := range matches {
		isComparable := c.column != best.column && (c.key.numbered == nil) == (best.key.numbered == nil)
		if isComparable && t.outranks(c, best) && m.AppliesRevision(reading.ResolvedColumns) {
			best = c
		}
	}

	// The numbers of patients also match the names of numbered files.
	hasSameTitle := func(c keyMatch) bool {
		mayReplace := c.column == best.column || t.rankTitle(best.column.index) == indexTitle
		return mayReplace && slices.Contains(t.ListEntities(c.column.index), c.key.entity)
	}
	if i := slices.IndexFunc(matches, hasSameTitle); i >= 0 && best.key.entity == "" && m.AppliesRevision(reading.ResolvedColumns) {
		best = matches[i]
	}

	for _, c := range matches {
		isRival := c.column != best.column && c.key == best.key && c.score() >= best.score() && t.rankTitle(c.column.index) >= idTitle
		differs := func(row []string) bool {
			return tables.CellAt(row, c.column.index) != tables.CellAt(row, best.column.index)
		}
		if isRival && slices.ContainsFunc(t.Sample, differs) {
			t.doubts = append(t.doubts, fmt.Sprintf("%s is matched to the images by its column %s, but %s matches too: pass --ignore %s to use that column",
				t.Name, t.ColumnName(best.column.index), t.ColumnName(c.column.index), shell.Quote(t.nameField(best.column.index))))
		}
	}
	return best
}

// outranks reports whether c is a better key than other, which has row numbers that match by coincidence.
func (t *joinedTable) outranks(c, other keyMatch) bool {
	rank := t.rankTitle(c.column.index)
	otherRank := t.rankTitle(other.column.index)
	switch {
	case otherRank == indexTitle && rank == indexTitle: // a table that was saved again has new row numbers
		return other.column.isCounter && !c.column.isCounter
	case c.key.numbered != nil: // positions are distinct, unlike the numbers of patients
		mayBeDistinct := c.column.largest-c.column.smallest >= t.rows-1
		return otherRank == indexTitle && rank == idTitle && mayBeDistinct
	case otherRank == indexTitle:
		return rank >= idTitle || rank == otherTitle && c.hits >= other.hits
	}
	return other.column.isCounter && rank == groupTitle && otherRank < groupTitle && c.hits >= other.hits
}

// joinByPosition takes the numbers in c as the positions of images.
func (m *Labeler) joinByPosition(t *joinedTable, c *keyColumn, images *reading.EmbeddedImages) {
	all, isComplete := m.measureRange(t, c, images)
	first := 0
	countsFromOne := isComplete && all.smallest > 0 && all.largest == images.Total
	if c.largest == images.Total || countsFromOne && m.AppliesRevision(reading.ResolvedColumns) {
		first = 1
	}
	t.column = c.index
	t.Key = m.newPositionKey(images, first)

	field := shell.Quote(t.nameField(c.index))
	lacksBothEnds := isComplete && all.smallest > 0 && all.largest < images.Total
	isRenumbered := t.rankTitle(c.index) == indexTitle && c.isCounter && t.rows < images.Total
	switch {
	case lacksBothEnds && m.AppliesRevision(reading.ResolvedColumns):
		t.keyErr = data.Errorf("read %s: its column %s may count the %d images from 0 or from 1; add the row for 0 or %d, with empty cells if it was removed",
			t.File, t.ColumnName(c.index), images.Total, images.Total)
	case isRenumbered:
		t.doubts = append(t.doubts, fmt.Sprintf("the %d rows of %s are matched to the first of %d images, which is wrong unless the removed rows were the last ones",
			t.rows, t.Name, images.Total))
	case t.rows == images.Total && !c.isCounter:
		t.doubts = append(t.doubts, fmt.Sprintf("%s is matched to the images by the positions in its column %s; if its rows are in the order of the images, pass --ignore %s",
			t.Name, t.ColumnName(c.index), field))
	}
}

// joinByOrder matches t, which has one row for each of the images, in their order. If it was sorted, a column may still number them.
func (m *Labeler) joinByOrder(t *joinedTable, columns []*keyColumn, images *reading.EmbeddedImages) {
	for _, c := range columns {
		numbersAll := c.numbers == t.rows && c.largest-c.smallest == t.rows-1 && (c.smallest == 0 || c.smallest == 1)
		if numbersAll && !c.isCounter && t.rankTitle(c.index) > otherTitle && m.AppliesRevision(reading.ResolvedColumns) {
			m.joinByPosition(t, c, images)
			return
		}
	}
	t.column = -1
	t.Key = m.newPositionKey(images, 0)
}
