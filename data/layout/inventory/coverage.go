package inventory

import (
	"cmp"
	"fmt"
	"path/filepath"

	"mp/data"
	"mp/data/layout/reading"
	"mp/internal/quantity"
)

// CheckCoverage stops if the user has not declared the labels, and the tables and images do not correspond one to one.
func (m *Labeler) CheckCoverage() error {
	// The rows of a table from elsewhere may match the dataset's images by coincidence.
	isForeign := reading.IsTable(m.Options.ValData) && !filepath.IsLocal(m.Options.ValData) && !m.Options.IsRecorded
	if example := cmp.Or(m.Relabeled.Example, m.Overlaps.Example); isForeign && example != "" {
		return data.Errorf("open dataset %s: --val-data %s names training images, such as %s; if it means other images of the same names, put it in their folder, "+
			"and otherwise in the dataset", m.Dir, m.Options.ValData, example)
	}

	if e := m.Relabeled; e.Count > 0 && m.Options.ValData == "" && m.AsksQuestions() {
		reason := fmt.Sprintf("the table of another split gives other labels to %s, such as %s; if it lists other images of the same names, restore their folder",
			quantity.Count(e.Count, "training image"), e.Example)
		return m.AmbiguityError(reason, m.listIgnoredSplitTables())
	}

	if !m.MustCoverImages {
		return nil
	}
	if m.Overlaps.Count > 0 && m.Options.ValData == "" {
		return m.AskForLayout(fmt.Sprintf("%s, such as %s, are listed for training and for another split", quantity.Count(m.Overlaps.Count, "image"), m.Overlaps.Example), m.listIgnoredSplitTables()...)
	}

	var unlisted FaultCounter
	for i, isInSplit := range m.ImageMask(m.Description.Sources()...)[:m.Tree.Top.Total] {
		name := m.Finder.Images[i].Name
		if isInSplit && m.Assignments[i].Split == "" && m.Exclusions[i] == Included && !m.IsInValData(name) {
			unlisted.Add("%s", name)
		}
	}
	if unlisted.Count > 0 {
		return m.AskForLayout(fmt.Sprintf("no table has a row for %s, such as %s", quantity.Count(unlisted.Count, "image"), unlisted.Example))
	}
	return nil
}

// listIgnoredSplitTables returns an alternative that ignores the table of each validation or test split.
func (m *Labeler) listIgnoredSplitTables() (alternatives []reading.Alternative) {
	for _, s := range m.Description.Sources()[1:] {
		if name := s.RowsFile(); name != "" {
			alternatives = append(alternatives, m.ChooseIgnore(name, "ignore the file"))
		}
	}
	return alternatives
}
