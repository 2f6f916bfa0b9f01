package detect

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
)

// CompleteColumns sets the columns that s does not specify, preferring those of the primary source. It stops if the
// table leaves one open.
func CompleteColumns(r *dataset.Reader, s, primary *reading.Source) error {
	if s.ColumnsFile() == "" {
		return nil
	}
	t, err := r.OpenImageList(s.ColumnsFile(), s)
	if err != nil {
		return err
	}

	if s.ImageColumn == "" && t.ImageColumn < 0 && t.HasColumns(primary.ImageColumn) {
		s.ImageColumn = primary.ImageColumn
	}
	if t, err = r.OpenIdentifyingTable(s.ColumnsFile(), s); err != nil {
		return err
	}
	s.ImageColumn = cmp.Or(s.ImageColumn, t.ColumnName(t.ImageColumn))

	// Mirrors of a known dataset may omit its group column.
	if r.KnownName != "" && r.Overrides.GroupColumn == "" && t.ColumnIndex(s.GroupColumn) < 0 {
		s.GroupColumn = ""
	}
	if err := completeSplitColumn(r, s); err != nil {
		return err
	}
	if reading.IsTable(s.Labels) && s.LabelColumn == nil {
		return completeLabelColumn(r, t, s, primary)
	}
	return nil
}

func completeSplitColumn(r *dataset.Reader, s *reading.Source) error {
	rows, err := r.OpenIdentifyingTable(s.RowsFile(), s)
	if err != nil || s.SplitColumn != "" {
		return err
	}

	found := slices.DeleteFunc(rows.SplitColumns(), func(i int) bool { return slices.Contains(s.LabelColumn, rows.ColumnName(i)) })
	if len(found) > 1 {
		return r.AmbiguityError("several columns of "+rows.Name+" may assign the splits", rows.ColumnAlternatives("split-column", found))
	}
	if len(found) == 1 {
		s.SplitColumn = rows.ColumnName(found[0])
		s.SetRule(reading.SplitRole, reading.SplitColumnRule)
	}
	return nil
}

// completeLabelColumn sets the label column of s, whose table is t.
func completeLabelColumn(r *dataset.Reader, t *tables.Table, s, primary *reading.Source) error {
	columns := t.FindLabelColumns(s)
	hasPrimaryTitle := len(primary.LabelColumn) == 1 && t.Header != nil && !naming.IsDigits(primary.LabelColumn[0])
	if t.HasColumns(primary.LabelColumn...) && (hasPrimaryTitle || columns == nil) {
		s.LabelColumn = primary.LabelColumn
		return nil
	}

	reason := explainDoubt(t, columns, s == primary && !r.Options.IsForEvaluation())
	if reason == "" {
		s.LabelColumn = t.ColumnNames(columns)
		return nil
	}
	others := t.OtherColumns(s)
	if len(others) == 0 {
		return data.Errorf("read %s: it lists images without labels; add or fill in a column `label`", t.File)
	}
	var alternatives []reading.Alternative
	if oneHot := t.FindOneHotColumns(others); oneHot != nil {
		alternatives = append(alternatives, reading.Choose("label-column", strings.Join(t.ColumnNames(oneHot), ","), "one column for each class"))
		others = slices.DeleteFunc(others, func(i int) bool { return slices.Contains(oneHot, i) })
	}
	return r.AskForLayout(reason, append(alternatives, t.ColumnAlternatives("label-column", others)...)...)
}

// explainDoubt returns why the result of FindLabelColumns cannot be used unless the user names it, or "".
func explainDoubt(t *tables.Table, columns []int, isForTraining bool) string {
	const minRows = 20 // a shorter table may have one image of each class
	switch {
	case columns == nil:
		return fmt.Sprintf("%s needs exactly one column titled label, class, category or target that is not empty, or only one other column", t.Name)
	case len(columns) > 1:
	case naming.OriginTitle.MatchString(t.Title(columns[0])):
		return fmt.Sprintf("the only other column of %s, %s, seems to describe where the images come from", t.Name, t.ColumnName(columns[0]))
	case isForTraining && t.Rows > minRows && t.HasSeveralValues(columns[0]) && !t.IsCategorical(columns[0]):
		return fmt.Sprintf("the column %s of %s has too many distinct values to be classes", t.ColumnName(columns[0]), t.Name)
	}
	return ""
}
