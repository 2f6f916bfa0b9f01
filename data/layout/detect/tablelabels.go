package detect

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/plain"
)

// This file decides whether a table provides labels, or only the names of numeric ones.

// isSingleColumn reports whether choices consists of exactly one column, which is not one-hot.
func isSingleColumn(choices [][]int) bool { return len(choices) == 1 && len(choices[0]) == 1 }

// providesLabels reports whether t provides the labels of the images in p. It returns an ambiguity
// error if class folders are an equally plausible source.
func (g *detector) providesLabels(t *tables.Table, p filetree.Node, train *reading.Source) (bool, error) {
	if t.Name == g.Overrides.Labels {
		return true, nil
	}
	hasExplicitColumn := g.Overrides.LabelColumn != nil && t.ColumnIndex(g.Overrides.LabelColumn[0]) >= 0
	if hasExplicitColumn && (g.Overrides.Labels == "" || train != nil) {
		return true, nil
	}

	choices, titled := t.LabelColumns(&reading.Source{GroupColumn: g.Overrides.GroupColumn, SplitColumn: g.Overrides.SplitColumn})
	if len(choices) == 0 {
		return false, nil
	}
	if g.Overrides.Labels != "" {
		isLevel := reading.ParseFolderLevel(g.Overrides.Labels) > 0
		isTooShallow := (isLevel || g.Overrides.Labels == reading.ByParent) && isFlat(p)
		lacksLevel := isLevel && len(p.Images) > 0 || isTooShallow
		labelsFromPaths := !reading.IsTable(g.Overrides.Labels) && len(p.ImageFolders()) > 0 && !lacksLevel
		if train == nil || labelsFromPaths {
			return false, nil
		}
	}

	if train != nil && t.Name == g.Options.ValData {
		return true, nil
	}
	if t.Split == data.Test {
		hasOnlyFeatures := t.Header != nil && !titled && !g.hasLabelTitle(t, train)
		hasPlaceholders := isSingleColumn(choices) && len(t.ValueCounts(choices[0][0])) < 2 && len(t.Sample) > 3
		if hasOnlyFeatures || hasPlaceholders {
			return false, nil
		}
	}

	if p != g.root {
		p = p.SkipAllWrappers()
	}
	classes := g.classesIn(p)
	names := dataset.ClassNames(classes)
	folderOf := func(row []string) string {
		at := t.FindImage(g.Reader, row, t.ImageColumns()[0], filetree.Query{Scope: p.ContainsImage})
		i, _ := slices.BinarySearchFunc(classes, at, func(c dataset.Class, at int) int { return cmp.Compare(c.First+c.Total-1, at) })
		if i == len(classes) || !classes[i].ContainsImage(at) {
			return ""
		}
		return classes[i].Name
	}

	hasOnlyMetadata := len(choices) > 1 && !titled && !slices.ContainsFunc(choices, func(c []int) bool { return !naming.IsMetadataTitle(t.Title(c[0])) })
	if hasOnlyMetadata && len(classes) > 1 && g.areStructural(classes) && len(classes[0].Images) == 0 {
		return false, nil // the classes may be further down
	}
	if len(classes) < 2 || g.areStructural(classes) || 2*len(p.Images) >= p.Total {
		return true, nil
	}

	// The images are in folders that may be classes.
	agrees := slices.ContainsFunc(choices, func(c []int) bool { return len(c) == 1 && t.IsEquivalent(c[0], folderOf) })
	looksLikeLabels := titled || t.Header == nil || tables.IsLabelFileName(t.Name)
	certain := len(choices) == 1 && (looksLikeLabels || agrees)
	labelOf := func(row []string) string {
		text, _ := t.RowLabel(row, choices[0], nil)
		return naming.NormalizeName(text)
	}
	conflicts := t.FilterSample(func(row []string) bool {
		_, isFolder := slices.BinarySearch(names, labelOf(row))
		return isFolder && folderOf(row) != "" && folderOf(row) != labelOf(row)
	})

	perFolder := map[string]string{}
	constant := true
	for _, row := range t.Sample {
		folder := folderOf(row)
		label := labelOf(row)
		if folder != "" && !tables.IsMissing(label) {
			perFolder[folder] = cmp.Or(perFolder[folder], label)
			constant = constant && perFolder[folder] == label
		}
	}

	numbered := naming.ParseIndices(names) != nil // such folders may be numbered chunks, or count from another base
	contradicts := len(conflicts) > 0 && !numbered
	if train != nil {
		labelsFromPaths := !reading.IsTable(train.Labels)
		isSplitLabelTable := certain && t.Split != ""
		if contradicts && labelsFromPaths && isSplitLabelTable {
			example := tables.CellAt(conflicts[0], t.ImageColumns()[0])
			return false, g.AmbiguityError(fmt.Sprintf("%s contradicts the class folders, for example on %s", t.Name, example), []reading.Alternative{
				reading.Choose("val-data", t.Name, "validate with the labels in this file"),
				reading.Choose("labels", reading.ByFolders, "take all labels from the folders"),
			})
		}
		return !labelsFromPaths, nil
	}

	isLabelTable := certain && tables.IsImageListName(t.Name)
	hasUniqueValues := isSingleColumn(choices) && t.CheckLabelCardinality(choices[0][0]) != nil
	if hasUniqueValues || agrees && !isLabelTable {
		return false, nil
	}
	foldersAddNothing := constant || naming.DifferOnlyInNumbering(names)
	if isLabelTable && !contradicts && foldersAddNothing {
		return true, nil
	}

	if !titled && !tables.IsLabelFileName(t.Name) {
		mayBeLabels := func(c []int) bool {
			return !naming.IsMetadataTitle(t.Title(c[0])) && (len(choices) == 1 || t.IsCategorical(c[0]))
		}
		isMetadata := !slices.ContainsFunc(choices, mayBeLabels)
		if !tables.IsImageListName(t.Name) || isMetadata {
			return false, nil
		}
	}
	if len(choices) == 1 && !slices.ContainsFunc(names, func(name string) bool { return !naming.NumberedRecording.MatchString(name) }) {
		return true, nil
	}

	options := t.ColumnAlternatives("label-column", choices)
	if len(choices) == 1 {
		options = []reading.Alternative{reading.Choose("labels", t.Name, "the labels in this file: "+options[0].Meaning)}
	}
	for _, other := range g.SideTables {
		if other != t && len(other.OtherColumns(&reading.Source{})) > 0 && other.Split == t.Split {
			options = append(options, reading.Choose("labels", other.Name, "the labels in this file"))
		}
	}
	useFolders := reading.Choose("labels", reading.ByFolders, "the classes are "+plain.JoinTruncated(names, naming.MaxListedNames))
	reason := fmt.Sprintf("both the folders and %s may provide the labels", t.Name)
	if i := t.EmptyLabelColumn(); i >= 0 {
		reason = fmt.Sprintf("the column %s of %s is empty; fill it in, unless the folders or another column provide the labels", t.ColumnName(i), t.Name)
	}
	return false, g.AmbiguityError(reason, slices.Concat([]reading.Alternative{useFolders}, options, dataset.SuggestLevels(p)))
}

// hasLabelTitle reports whether t has every column of the training table that may hold the labels.
// Without a training table, it looks for a typical title.
func (g *detector) hasLabelTitle(t *tables.Table, train *reading.Source) bool {
	if train == nil || !reading.IsTable(train.Labels) {
		return len(t.OtherColumns(&reading.Source{})) > 0 && slices.ContainsFunc(t.Header, tables.IsNameTitle)
	}
	trainTable, err := g.OpenTable(train.Labels, train)
	lacksColumn := func(i int) bool { return t.ColumnIndex(trainTable.ColumnName(i)) < 0 }
	return err == nil && !slices.ContainsFunc(trainTable.OtherColumns(train), lacksColumn)
}

// FindClassFile returns a value for d.Classes: the file that names the numeric labels, or nil if
// there is none.
func FindClassFile(r *dataset.Reader, d reading.Description, chain []filetree.Node) []string {
	for _, split := range naming.SplitNames() {
		s := d.Splits[split]
		if s == nil || !reading.IsTable(s.Labels) || len(s.LabelColumn) != 1 {
			continue
		}

		t, err := r.OpenTable(s.Labels, s)
		if err != nil {
			continue
		}
		numeric := t.FilterSample(func(row []string) bool {
			return naming.ParseIndices([]string{tables.CellAt(row, t.ColumnIndex(s.LabelColumn[0]))}) != nil
		})
		if 2*len(numeric) <= len(t.Sample) {
			continue
		}

		for _, p := range append(r.Match(path.Dir(s.Labels)), chain...) {
			for _, name := range p.TextFiles {
				name = path.Join(p.RelPath, name)
				// A model may have been trained without the synsets, so evaluation reads them only if they are its classes.
				areSynsets := tables.IsSynsetFile(name) && !r.Options.IsForEvaluation() && r.AppliesRevision(reading.ResolvedColumns)
				if !tables.IsClassFile(name) && !areSynsets {
					continue
				}
				other, err := r.OpenTable(name, &reading.Source{})
				inUse := slices.ContainsFunc(naming.SplitNames(), func(split data.Split) bool {
					o := d.Splits[split]
					return o != nil && (o.Labels == name || o.List == name)
				})
				isEmpty := err == nil && strings.TrimSpace(other.Text) == ""
				listsImages := err == nil && len(other.ImageCandidates) > 0 && naming.IsImageName(tables.CellAt(other.Sample[0], other.ImageCandidates[0]))
				if inUse || isEmpty || listsImages {
					continue
				}
				if err == nil && other.RepeatsLabels(t) && r.AppliesRevisedRule() {
					continue
				}
				return []string{name}
			}
		}
	}
	return nil
}
