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
	"mp/internal/textfile"
)

// findTables collects the tables in the enclosing folders (chain), in the split folders, and in
// those of the other folders that cannot be classes. An explicit label table replaces the other
// candidates.
func (g *detector) findTables(chain, others []filetree.Node) error {
	// The search continues after an error, so that offerOtherTables knows all tables.
	var err error
	collect := func(p filetree.Node, split data.Split, depth int) {
		collectErr := g.collectTables(p, split, depth)
		err = cmp.Or(err, collectErr)
	}

	for _, p := range chain {
		collect(p, "", 0)
		for _, f := range p.Folders {
			inner := p.Child(f)
			cannotBeClass := slices.Contains(others, inner) && (len(others) == 1 || naming.StructuralName.MatchString(f.Name))
			if f.Total == 0 || cannotBeClass {
				collect(inner, "", 2)
			}
		}
	}

	for _, split := range naming.SplitNames() {
		mayBeClass := split == data.Train && len(others) > 0 && len(g.splitDirs) == 1
		if p, ok := g.splitDirs[split]; ok && !mayBeClass {
			collect(p, split, 2)
		}
	}

	if name := g.Overrides.Labels; reading.IsTable(name) && err == nil {
		t, err := g.OpenImageList(name, &g.Overrides)
		if err != nil {
			return err
		}
		if t.Split, _ = naming.SplitFromName(naming.Stem(name)); t.Split != data.Train {
			t.Split = ""
		}
		for role, located := range g.tablesBySplit {
			g.tablesBySplit[role] = slices.DeleteFunc(located, func(other *tables.Table) bool {
				if other.File == t.File {
					return true
				}
				mayLabelTrain := role == "" || role == data.Train
				return mayLabelTrain && len(other.SplitColumns()) == 0 && len(other.OtherColumns(&reading.Source{})) > 0
			})
		}
		g.tablesBySplit[t.Split] = append(g.tablesBySplit[t.Split], t)
	}

	g.dropRivalTables()
	return g.offerOtherTables(err)
}

// collectTables adds the tables in p and in up to depth levels of its subfolders, except class
// folders. A table belongs to the split in its name, or else to defaultSplit.
func (g *detector) collectTables(p filetree.Node, defaultSplit data.Split, depth int) error {
	byExtension := map[string]int{}
	for _, name := range p.TextFiles {
		byExtension[path.Ext(name)]++
	}

	for _, name := range p.TextFiles {
		file := path.Join(p.RelPath, name)
		if g.IsIgnored(file) {
			continue
		}

		// Annotations of each image do not hide a table in another format.
		isAmongAnnotations := len(p.TextFiles) > tables.MaxTextFiles && byExtension[path.Ext(name)] <= tables.MaxTextFiles &&
			tables.IsImageListName(name) && !tables.IsDocument(name) && !tables.HasTextVersion(p, name)
		if tables.IsIgnoredTextFile(p, name) && !(isAmongAnnotations && g.AppliesRevisedRule()) {
			if !tables.IsOtherJSON(p, name) {
				continue
			}
			if !g.IsExport(g.DescriptionPath(file)) {
				g.OtherTables = append(g.OtherTables, g.DescriptionPath(file))
				continue
			}
		}
		if err := g.addTable(p, name, defaultSplit); err != nil {
			return err
		}
	}

	for _, f := range p.Folders {
		if depth > 0 && (f.Total == 0 || f.Total == p.Total) {
			if err := g.collectTables(p.Child(f), defaultSplit, depth-1); err != nil {
				return err
			}
		}
	}
	return nil
}

// addTable opens a text file in p, and adds it to the tables of its split if it lists existing
// images. An unusable file that is named like a label file causes an error or sets g.TableErr.
func (g *detector) addTable(p filetree.Node, name string, defaultSplit data.Split) error {
	split, rest := naming.SplitFromName(naming.Stem(name))
	hasSplitInName := split != ""
	split = cmp.Or(split, defaultSplit)
	t, err := g.OpenTable(g.DescriptionPath(path.Join(p.RelPath, name)), &reading.Source{Delimiter: g.Overrides.Delimiter})
	if err == nil && !t.ListsExisting {
		// A file that is clearly meant to provide labels must list existing images.
		isLabelFile := split != data.Test && tables.IsLabelFileName(name)
		isOnlyValSource := split == data.Val && rest == "" && g.splitDirs[data.Val].Folder == nil
		hasRows := len(t.ImageCandidates) > 0 || isOnlyValSource && t.Text != "" && !t.ListsGroups
		if isLabelFile && hasRows {
			_, err = g.OpenImageList(t.Name, &reading.Source{Delimiter: g.Overrides.Delimiter})
		}
	}
	if err != nil {
		return g.handleTableError(err, name, split, defaultSplit)
	}

	if t.ListsExisting {
		if joined := tables.SplitOfTable(name); split == "" && joined != "" && g.AppliesRevisedRule() {
			split = joined
		}
		mayNameValClasses := split == data.Val && !hasSplitInName && tables.IsClassFile(name) && naming.Stem(name) != "labels"
		if mayNameValClasses && g.isClassNameTable(t) && t.ResolvesColumns() {
			return nil
		}
		if split != "" || !g.isClassNameTable(t) {
			t.Split = split
			g.tablesBySplit[split] = append(g.tablesBySplit[split], t)
			g.SideTables = append(g.SideTables, t)
		}
		return nil
	}

	if tables.MayJoin(name) {
		g.OtherTables = append(g.OtherTables, t.Name)
	}
	mayBeLabelFile := tables.IsImageListName(name) && (!tables.IsClassFile(name) || naming.Stem(name) == "labels")
	if mayBeLabelFile && g.TableErr == nil {
		_, g.TableErr = g.OpenImageList(t.Name, &reading.Source{Delimiter: g.Overrides.Delimiter})
	}
	return nil
}

// handleTableError returns an error for an invalid table that the dataset seems to need. For any
// other table, it adds a note to the summary and returns nil.
func (g *detector) handleTableError(err error, name string, split, defaultSplit data.Split) error {
	labelsAreExplicit := g.Overrides.Labels != "" && split != data.Val
	valIsExplicit := g.Options.ValData != "" && split == data.Val && defaultSplit == ""
	isOverridden := labelsAreExplicit || valIsExplicit
	isNamedLikeTable := tables.IsLabelFileName(name) || tables.IsImageListName(name) && !naming.IsSpreadsheet(name)
	isTestSpreadsheet := split == data.Test && naming.IsSpreadsheet(name)
	if isOverridden || !isNamedLikeTable || isTestSpreadsheet {
		g.Summary.AddNote("ignored a file: %v", err)
		return nil
	}

	flag := reading.Choose("labels", reading.ByFolders, "ignore it, and take the classes from the folders")
	if split == data.Val {
		flag = reading.Choose("val-data", reading.None, "ignore it, and hold out training images for validation")
	} else if len(cmp.Or(g.splitDirs[data.Train], g.root).ImageFolders()) < 2 {
		return err
	}
	return g.AmbiguityError(strings.TrimPrefix(err.Error(), "read "+g.Dir+"/"), []reading.Alternative{flag})
}

// isClassNameTable reports whether t is a list of class names whose numbers happen to match image names.
func (g *detector) isClassNameTable(t *tables.Table) bool {
	if naming.IsImageName(tables.CellAt(t.Sample[0], t.ImageCandidates[0])) {
		return false
	}
	isNamedLikeClassFile := tables.IsClassFile(t.Name) && naming.Stem(t.Name) != "labels"
	isShort := 2*len(t.Sample) <= g.root.Total
	others := t.OtherColumns(&reading.Source{})
	hasUniqueNames := len(others) > 0 && len(t.ValueCounts(others[0])) == len(t.Sample)

	// The unique values may be URLs or captions next to the labels.
	_, isNumbered := textfile.ParseIndex(tables.CellAt(t.Sample[0], t.ImageCandidates[0]))
	repeats := func(column int) bool { return 2*len(t.ValueCounts(column)) <= len(t.Sample) }
	mayLabelImages := slices.ContainsFunc(others, repeats) && (!isNumbered || naming.IsMetadataTitle(t.Title(others[0])))
	if !hasUniqueNames {
		return false
	}
	if isNamedLikeClassFile {
		return true
	}
	if !isShort || mayLabelImages && g.AppliesRevisedRule() {
		return false
	}
	if 2*t.Rows > g.root.Total && t.Rows > len(t.Sample) && t.ResolvesColumns() { // only its sample is short
		return false
	}
	listsFiles := t.HasImageTitle() && slices.ContainsFunc(others, repeats)
	return !(listsFiles && t.ResolvesColumns())
}

// coverage counts the rows of a table whose image is only in p, both in p and elsewhere, and only elsewhere.
func coverage(t *tables.Table, r *dataset.Reader, p filetree.Node) (only, shared, elsewhere int) {
	if p.Total == len(r.Finder.Images) {
		return len(t.Sample), 0, 0
	}

	image := t.ImageColumns()[0]
	if i := t.ColumnIndex(r.Overrides.ImageColumn); i >= 0 {
		image = i
	}

	in := filetree.Query{Scope: p.ContainsImage}
	out := filetree.Query{Scope: func(i int) bool { return !p.ContainsImage(i) }}
	_ = t.ForEachRow(func(line int, cells []string) error { // inspect has reported errors
		found := func(q filetree.Query) bool {
			at := t.FindImage(r, cells, image, q)
			return at >= 0 || at == filetree.Ambiguous
		}
		matchesInside := line >= t.Start && found(in)
		matchesOutside := line >= t.Start && found(out)
		if cell := tables.CellAt(cells, image); matchesInside && matchesOutside && t.Split == "" && strings.ContainsAny(cell, `/\`) {
			// An exact path is not shared with a copy whose path only ends in it.
			if at := t.FindImage(r, cells, image, filetree.Query{}); at >= 0 && r.AppliesRevisedRule() {
				matchesInside = p.ContainsImage(at)
				matchesOutside = !p.ContainsImage(at)
			}
		}

		switch {
		case matchesInside && matchesOutside:
			shared++
		case matchesInside:
			only++
		case matchesOutside:
			elsewhere++
		}
		return nil
	})
	return only, shared, elsewhere
}

// refersOnlyTo reports whether all rows of t refer to images in p. If names repeat in other
// folders, a match elsewhere is taken for a coincidence.
func refersOnlyTo(t *tables.Table, r *dataset.Reader, p filetree.Node) bool {
	_, shared, elsewhere := coverage(t, r, p)
	return elsewhere == 0 || shared > 0
}

// selectTables chooses the table that labels a split's images, which are in p, and the table that
// selects them. Either may be nil. train is the source of the training split, or nil if that is not
// known yet.
func (g *detector) selectTables(split data.Split, p filetree.Node, train *reading.Source) (labels, list *tables.Table, err error) {
	var labeled, lists, shared []*tables.Table
	for _, t := range g.tablesBySplit[split] {
		if ok, err := g.providesLabels(t, p, train); err != nil {
			return nil, nil, err
		} else if ok {
			labeled = append(labeled, t)
		} else if g.isSplitList(t, split) {
			lists = append(lists, t)
			if train == nil && t.EmptyLabelColumn() >= 0 {
				g.TableErr = missingLabelsError(g.Reader, t)
			}
		}
	}

	if train != nil && reading.IsTable(train.Labels) && labeled == nil {
		t, err := g.OpenTable(train.Labels, train)
		if err != nil {
			return nil, nil, err
		}
		if g.trainTableCovers(t, split, p, lists) {
			shared = append(shared, t)
		}
	}

	hasEvalTables := len(g.tablesBySplit[data.Val])+len(g.tablesBySplit[data.Test]) > 0
	if train == nil && labeled != nil && !hasEvalTables {
		// A table of all images competes with the training table.
		for _, t := range g.tablesBySplit[""] {
			if _, titled := t.LabelColumns(&reading.Source{}); titled || naming.HasWord(naming.Stem(t.Name), "labels") {
				if only, _, _ := coverage(t, g.Reader, p); only > 0 {
					labeled = append(labeled, t)
				}
			}
		}
	} else if labeled == nil && shared == nil {
		for _, t := range g.tablesBySplit[""] {
			only, both, _ := coverage(t, g.Reader, p)
			applies := only > 0 || both > 0
			if train != nil {
				applies = only > 0 && p != g.root && !g.hasOnlyNamesakes(t, only, both)
			}
			if !applies {
				continue
			}

			if train == nil && lists != nil {
				g.warnOfOtherSplitTable(lists[0], t)
			}
			if ok, err := g.providesLabels(t, p, train); err != nil {
				return nil, nil, err
			} else if ok {
				shared = append(shared, t)
			} else if train == nil && lists == nil && g.assignsSplitsOrGroups(t, p) {
				lists = append(lists, t)
				if t.EmptyLabelColumn() >= 0 {
					g.TableErr = missingLabelsError(g.Reader, t)
				}
			} else if tables.IsLabelFileName(t.Name) || t.EmptyLabelColumn() >= 0 {
				g.TableErr = missingLabelsError(g.Reader, t)
			}
		}
	}

	if labeled == nil {
		labeled = shared
	}
	if labels, err = g.chooseTable(labeled, split); err == nil {
		list, err = g.chooseTable(lists, split)
	}
	if labels != nil && list != nil {
		sameSplit := labels.Split == list.Split && labels.Split != ""
		if sameSplit && len(list.SplitColumns()) == 0 {
			list = nil // redundant
		}
	}
	return labels, list, err
}

// isSplitList reports whether t, a table of a split that provides no labels, selects its images.
func (g *detector) isSplitList(t *tables.Table, split data.Split) bool {
	isValData := split == data.Val && naming.KindOfExtension(g.Options.ValData) == naming.TextFile // then it is the only table
	isNamed := isValData || tables.SplitOfTable(t.Name) == split
	if tables.IsLabelFileName(t.Name) || len(t.SplitColumns()) > 0 {
		return true
	}
	return isNamed && g.AppliesRevisedRule()
}

// trainTableCovers reports whether t, the label table of the training split, also labels another
// split. That split's images are in p, and lists are the tables that select them.
func (g *detector) trainTableCovers(t *tables.Table, split data.Split, p filetree.Node, lists []*tables.Table) bool {
	if p == g.root {
		return lists != nil && (split == data.Val || g.labelsTestList(t, lists[0]))
	}

	only, both, _ := coverage(t, g.Reader, p)
	if g.hasOnlyNamesakes(t, only, both) {
		return false
	}
	if only > 0 || both > 0 && len(t.SplitColumns()) > 0 {
		return true
	}

	train, hasTrain := g.splitDirs[data.Train]
	if both == 0 || !hasTrain {
		return false
	}
	// The rows may be shared with a copy of p instead of with the training folder.
	_, _, notInTrain := coverage(t, g.Reader, train)
	return 2*notInTrain > both && g.AppliesRevisedRule()
}

// hasOnlyNamesakes reports whether the rows of t that match only in another split's folder are those of deleted
// training images, because the two folders use the same names. only and both are the coverage of that folder.
func (g *detector) hasOnlyNamesakes(t *tables.Table, only, both int) bool {
	train, hasTrain := g.splitDirs[data.Train]
	if !hasTrain || only == 0 || both == 0 || len(t.SplitColumns()) > 0 {
		return false
	}

	_, _, notInTrain := coverage(t, g.Reader, train)
	sharesWithTrain := notInTrain < only+both
	isForTraining := t.Split == data.Train || only < both
	return sharesWithTrain && isForTraining && t.ResolvesColumns()
}

// assignsSplitsOrGroups reports whether t, a table without labels, has a split or group column that
// applies to the images in p.
func (g *detector) assignsSplitsOrGroups(t *tables.Table, p filetree.Node) bool {
	if t.ColumnIndex(g.Overrides.SplitColumn) >= 0 || t.ColumnIndex(g.Overrides.GroupColumn) >= 0 {
		return true
	}
	hasSplitColumn := len(t.SplitColumns()) > 0 && g.Overrides.SplitColumn != reading.None
	foldersAssignSplits := len(g.splitDirs) >= 2 && len(p.ImageFolders()) > 0
	return hasSplitColumn && !foldersAssignSplits
}

// labelsTestList reports whether t labels the images of list. The first one may be deleted, or have no label.
func (g *detector) labelsTestList(t, list *tables.Table) bool {
	if g.listsMostOf(t, list, list.Sample[:1]) {
		return true
	}
	return g.listsMostOf(t, list, list.Sample) && g.AppliesRevision(reading.ResolvedColumns)
}

// listsMostOf reports whether t has a row for most of the existing images in some rows of list.
func (g *detector) listsMostOf(t, list *tables.Table, rows [][]string) bool {
	unlisted := map[int]bool{}
	column := list.ImageColumns()[0]
	for _, row := range rows {
		if at := list.FindImage(g.Reader, row, column, filetree.Query{}); at >= 0 {
			unlisted[at] = true
		}
	}

	existing := len(unlisted)
	column = t.ImageColumns()[0]
	_ = t.ForEachRow(func(_ int, cells []string) error { // inspect has reported errors
		if len(unlisted) > 0 {
			delete(unlisted, t.FindImage(g.Reader, cells, column, filetree.Query{}))
		}
		return nil
	})
	return 2*len(unlisted) < existing
}

// chooseTable returns the explicit or only table among tables, nil if there is none, or an
// ambiguity error. Combined trainval lists and tables of plain metadata are chosen only as a last
// resort.
func (g *detector) chooseTable(located []*tables.Table, split data.Split) (*tables.Table, error) {
	if i := slices.IndexFunc(located, func(t *tables.Table) bool { return t.Name == g.Overrides.Labels }); i >= 0 {
		return located[i], nil
	}

	// Of identical tables, the one with the shortest name is the original.
	all := slices.Clone(located)
	located = slices.DeleteFunc(slices.Clone(located), func(t *tables.Table) bool {
		return slices.ContainsFunc(all, func(o *tables.Table) bool {
			return len(o.Name) < len(t.Name) && path.Dir(o.Name) == path.Dir(t.Name) && o.Text == t.Text
		})
	})

	for _, isLastResort := range []func(*tables.Table) bool{
		func(t *tables.Table) bool { return naming.HasWord(naming.Stem(t.Name), "trainval") },
		func(t *tables.Table) bool {
			choices, titled := t.LabelColumns(&reading.Source{})
			return len(choices) > 1 && !titled && g.Overrides.LabelColumn == nil
		},
	} {
		if kept := slices.DeleteFunc(slices.Clone(located), isLastResort); len(kept) > 0 {
			located = kept
		}
	}

	if len(located) == 1 {
		return located[0], nil
	}
	hasExplicitSource := g.Overrides.Labels != "" || g.Options.ValData != ""
	if len(located) == 0 || split == data.Test && hasExplicitSource {
		return nil, nil
	}

	flag := "val-data"
	if split == data.Train {
		flag = "labels"
	}
	var options []reading.Alternative
	for _, t := range located {
		if split == data.Train && len(t.OtherColumns(&reading.Source{})) == 0 {
			options = append(options, g.chooseList(t, located))
		} else {
			options = append(options, reading.Choose(flag, t.Name, fmt.Sprintf("its first row is %.60s", strings.Join(t.Sample[0], ", "))))
		}
	}

	if split == data.Train && g.Overrides.Labels != "" && !reading.IsTable(g.Overrides.Labels) {
		ignored := slices.Clone(g.Ignored)
		for _, t := range slices.Concat(located, g.tablesBySplit[data.Val], g.tablesBySplit[data.Test]) {
			ignored = append(ignored, t.Name)
		}
		options = append(options, reading.Choose("ignore", reading.JoinEscaped(ignored), "ignore the lists, and use all images"))
	}

	reason := fmt.Sprintf("%s and %s both list %s images", located[0].Name, located[1].Name, split)
	if slices.Equal(located[0].Header, located[1].Header) && !g.listsMostOf(located[0], located[1], located[1].Sample) {
		reason += " (to use both, merge their rows into one file)"
	}
	return nil, g.AmbiguityError(reason, options)
}

// chooseList returns the alternative that ignores the other training lists than t, and the lists of
// the other splits that belong to them.
func (g *detector) chooseList(t *tables.Table, lists []*tables.Table) reading.Alternative {
	ignored := slices.Clone(g.Ignored)
	for _, other := range slices.Concat(lists, g.tablesBySplit[data.Val], g.tablesBySplit[data.Test]) {
		belongsToRival := slices.ContainsFunc(lists, func(rival *tables.Table) bool {
			return tables.VariantName(rival.Name) == tables.VariantName(other.Name)
		})
		isCounterpart := other.Split != t.Split && tables.VariantName(other.Name) == tables.VariantName(t.Name)
		if other != t && belongsToRival && !isCounterpart {
			ignored = append(ignored, other.Name)
		}
	}
	return reading.Choose("ignore", reading.JoinEscaped(ignored), "use "+t.Name)
}
