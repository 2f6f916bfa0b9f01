package check

import (
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"mp/data"
	"mp/data/container"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/plain"
	"mp/internal/textfile"
)

// checkUnreadLabels stops if the classes are folders, although a table that names no images may have the labels.
func (c *checker) checkUnreadLabels() error {
	if !c.MustCoverImages || !c.AsksQuestions() || c.Description.Primary().Labels != reading.ByFolders {
		return nil
	}
	keepFolders := reading.Choose("labels", reading.ByFolders, "the folders are the classes")
	if name := c.findUnreadableLabels(); name != "" {
		return c.AskForLayout(name+" may have the labels, in a format that mp cannot read; if so, save them as CSV with the names of the images", keepFolders)
	}
	for _, name := range c.OtherFiles {
		if t := c.ReadJoinedTable(name); t != nil && !c.Used[t.File] && !tables.IsClassFile(name) && c.mayHaveLabels(t) {
			reason := name + " names no images, but may have the labels of the images or of their folders"
			return c.AskForLayout(reason, keepFolders)
		}
	}
	return nil
}

// findUnreadableLabels returns a file in a format in which spreadsheets and labelling tools save labels, or "".
func (c *checker) findUnreadableLabels() string {
	formats := []string{".xlsx", ".xls", ".ods", ".xml", ".ndjson", ".manifest"}
	for _, name := range c.ListFilesAround(c.Description.Primary()) {
		if filepath.IsLocal(name) && slices.Contains(formats, strings.ToLower(path.Ext(name))) {
			return name
		}
	}
	if strings.HasPrefix(c.Overrides.SplitColumn, reading.SidecarPrefix) { // then they have a role
		return ""
	}
	return c.FindJSONAnnotation(c.RootNode())
}

// mayHaveLabels reports whether t has a categorical column, and either the name of a table of labels or a row for each
// of several folders that may be cases.
func (c *checker) mayHaveLabels(t *tables.Table) bool {
	var isCategorical, isTitled, namesFolders, namesGroups bool
	for i := range min(t.NumColumns(), tables.MaxColumns) {
		named := t.FilterSample(func(row []string) bool { return c.classes[textfile.Fold(tables.CellAt(row, i))] })
		if len(t.ValueCounts(i)) == len(t.Sample) && len(named) > 1 {
			namesFolders = true
			namesGroups = namesGroups || naming.IsGroupTitle(t.Title(i))
		} else if t.IsCategorical(i) && len(t.ValueCounts(i)) < len(t.Sample) {
			isCategorical = true
			isTitled = isTitled || naming.HasMatchingWord(t.Title(i), naming.LabelWord)
		}
	}

	names := slices.Collect(maps.Keys(c.classes))
	mayBeCases := isTitled || namesGroups || naming.AreCodes(names) || naming.DifferOnlyInNumbering(names)
	isLabelTable := tables.HasStandardName(t.Name) && t.Delimiter != "json" && t.NumColumns() > 1 && tables.SplitOfTable(t.Name) != data.Test
	return isCategorical && (isLabelTable || namesFolders && mayBeCases)
}

// checkUnreadSplits stops if training images would be held out, although a file that names no images may assign the splits.
func (c *checker) checkUnreadSplits() error {
	isDecided := c.hasVal || c.Overrides.SplitColumn != "" || c.Options.ValData != "" || c.IsKnownLayout
	if isDecided || !c.AsksQuestions() || c.Options.IsForEvaluation() {
		return nil
	}

	var files []string
	for _, name := range slices.Concat(c.OtherFiles, c.Tree.SplitFiles) {
		if !c.Used[c.Path(name)] && !c.IsIgnored(name) && c.mayAssignSplits(name) {
			files = append(files, name)
		}
	}
	if files == nil {
		return nil
	}
	reason := files[0] + " seems to assign splits, but is no table of the images; save it as CSV with their file names, or name its key"
	return c.AskForLayout(reason, c.ChooseIgnoreAll(files, "ignore "+plain.JoinTruncated(files, naming.MaxListedNames)))
}

// mayAssignSplits reports whether the name of a file, a title or the values of a column suggest splits.
func (c *checker) mayAssignSplits(name string) bool {
	const minRows = 10 // shorter tables are statistics of the splits
	if naming.IsSplitFileName(name) {
		return true
	}
	if path.Ext(name) == ".parquet" {
		return slices.ContainsFunc(container.ReadParquetTitles(c.Path(name)), naming.SplitWord.MatchString)
	}

	t := c.ReadJoinedTable(name)
	if t == nil || t.Rows < minRows {
		return false
	}
	return t.SplitColumns() != nil || slices.ContainsFunc(t.Header, func(title string) bool { return naming.SplitWord.MatchString(naming.NormalizeTitle(title)) })
}
