package layout

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"mp/data"
	"mp/internal/textfile"
)

// findTables collects the tables in the enclosing folders (chain), in the split folders, and in
// those of the other folders that cannot be classes. An explicit label table replaces the other
// candidates.
func (g *detector) findTables(chain, others []treeNode) error {
	var err error
	for _, p := range chain {
		err = cmp.Or(err, g.collectTables(p, "", 0))
		for _, f := range p.folders {
			inner := p.child(f)
			cannotBeClass := slices.Contains(others, inner) && (len(others) == 1 || structuralName.MatchString(f.name))
			if f.total == 0 || cannotBeClass {
				err = cmp.Or(err, g.collectTables(inner, "", 2))
			}
		}
	}
	for _, split := range splitNames() {
		mayBeClass := split == data.Train && len(others) > 0 && len(g.splitDirs) == 1
		if p, ok := g.splitDirs[split]; ok && !mayBeClass {
			err = cmp.Or(err, g.collectTables(p, split, 2))
		}
	}
	if name := g.overrides.labels; isTable(name) && err == nil {
		t, err := g.openImageList(name, &g.overrides)
		if err != nil {
			return err
		}
		if t.split, _ = splitFromName(stem(name)); t.split != data.Train {
			t.split = ""
		}
		for role, tables := range g.tablesBySplit {
			g.tablesBySplit[role] = slices.DeleteFunc(tables, func(other *imageTable) bool {
				if other.file == t.file {
					return true
				}
				mayLabelTrain := role == "" || role == data.Train
				return mayLabelTrain && len(other.splitColumns()) == 0 && len(other.otherColumns(&source{})) > 0
			})
		}
		g.tablesBySplit[t.split] = append(g.tablesBySplit[t.split], t)
	}
	return err
}

// collectTables adds the tables in p and in up to depth levels of its subfolders, except class
// folders. A table belongs to the split in its name, or else to defaultSplit.
func (g *detector) collectTables(p treeNode, defaultSplit data.Split, depth int) error {
	byExtension := map[string]int{}
	for _, name := range p.textFiles {
		byExtension[path.Ext(name)]++
	}
	for _, name := range p.textFiles {
		file := path.Join(p.relPath, name)
		if g.isIgnored(file) {
			continue
		}
		// Annotations of each image do not hide a table in another format.
		isAmongAnnotations := len(p.textFiles) > maxTextFiles && byExtension[path.Ext(name)] <= maxTextFiles &&
			isImageListName(name) && !isDocument(name) && !hasTextVersion(p, name)
		if isIgnoredTextFile(p, name) && !(isAmongAnnotations && g.appliesRevisedRule()) {
			if isOtherJSON(p, name) {
				g.otherTables = append(g.otherTables, g.descriptionPath(file))
			}
			continue
		}
		if err := g.addTable(p, name, defaultSplit); err != nil {
			return err
		}
	}
	for _, f := range p.folders {
		if depth > 0 && (f.total == 0 || f.total == p.total) {
			if err := g.collectTables(p.child(f), defaultSplit, depth-1); err != nil {
				return err
			}
		}
	}
	return nil
}

// addTable opens a text file in p, and adds it to the tables of its split if it lists existing
// images. An unusable file that is named like a label file causes an error or sets g.tableErr.
func (g *detector) addTable(p treeNode, name string, defaultSplit data.Split) error {
	split, rest := splitFromName(stem(name))
	split = cmp.Or(split, defaultSplit)
	t, err := g.openTable(g.descriptionPath(path.Join(p.relPath, name)), &source{delimiter: g.overrides.delimiter})
	if err == nil && !t.listsExisting {
		// A file that is clearly meant to provide labels must list existing images.
		isLabelFile := split != data.Test && isLabelFileName(name)
		isOnlyValSource := split == data.Val && rest == "" && g.splitDirs[data.Val].folder == nil
		hasRows := len(t.imageCandidates) > 0 || isOnlyValSource && t.text != ""
		if isLabelFile && hasRows {
			_, err = g.openImageList(t.name, &source{delimiter: g.overrides.delimiter})
		}
	}
	if err != nil {
		return g.handleTableError(err, name, split, defaultSplit)
	}
	if t.listsExisting {
		if joined := splitOfTable(name); split == "" && joined != "" && g.appliesRevisedRule() {
			split = joined
		}
		if split != "" || !g.isClassNameTable(t) {
			t.split, g.tablesBySplit[split] = split, append(g.tablesBySplit[split], t)
			g.sideTables = append(g.sideTables, t)
		}
		return nil
	}
	if mayJoin(name) {
		g.otherTables = append(g.otherTables, t.name)
	}
	mayBeLabelFile := isImageListName(name) && (!isClassFile(name) || stem(name) == "labels")
	if mayBeLabelFile && g.tableErr == nil {
		_, g.tableErr = g.openImageList(t.name, &source{delimiter: g.overrides.delimiter})
	}
	return nil
}

// handleTableError returns an error for an invalid table that the dataset seems to need. For any
// other table, it adds a note to the summary and returns nil.
func (g *detector) handleTableError(err error, name string, split, defaultSplit data.Split) error {
	labelsAreExplicit := g.overrides.labels != "" && split != data.Val
	valIsExplicit := g.options.ValData != "" && split == data.Val && defaultSplit == ""
	isOverridden := labelsAreExplicit || valIsExplicit
	isNamedLikeTable := isLabelFileName(name) || isImageListName(name) && !isSpreadsheet(name)
	isTestSpreadsheet := split == data.Test && isSpreadsheet(name)
	if isOverridden || !isNamedLikeTable || isTestSpreadsheet {
		g.summary.addNote("ignored a file: %v", err)
		return nil
	}
	flag := choose("labels", byFolders, "ignore it, and take the classes from the folders")
	if split == data.Val {
		flag = choose("val-data", none, "ignore it, and hold out training images for validation")
	} else if len(cmp.Or(g.splitDirs[data.Train], g.root).imageFolders()) < 2 {
		return err
	}
	return g.ambiguityError(strings.TrimPrefix(err.Error(), "read "+g.dir+"/"), []Alternative{flag})
}

// isClassNameTable reports whether t is a list of class names whose numbers happen to match image names.
func (g *detector) isClassNameTable(t *imageTable) bool {
	if isImageName(cellAt(t.sample[0], t.imageCandidates[0])) {
		return false
	}
	isNamedLikeClassFile := isClassFile(t.name) && stem(t.name) != "labels"
	isShort := 2*len(t.sample) <= g.root.total
	others := t.otherColumns(&source{})
	hasUniqueNames := len(others) > 0 && len(t.valueCounts(others[0])) == len(t.sample)
	// The unique values may be URLs or captions next to the labels.
	_, isNumbered := textfile.ParseIndex(cellAt(t.sample[0], t.imageCandidates[0]))
	repeats := func(column int) bool { return 2*len(t.valueCounts(column)) <= len(t.sample) }
	mayLabelImages := slices.ContainsFunc(others, repeats) && (!isNumbered || isMetadataTitle(t.title(others[0])))
	return hasUniqueNames && (isNamedLikeClassFile || isShort && !(mayLabelImages && g.appliesRevisedRule()))
}

// coverage counts the rows of a table whose image is only in p, both in p and elsewhere, and only elsewhere.
func (t *imageTable) coverage(r *datasetReader, p treeNode) (only, shared, elsewhere int) {
	if p.total == len(r.finder.images) {
		return len(t.sample), 0, 0
	}
	image := t.imageColumns()[0]
	if i := t.columnIndex(r.overrides.imageColumn); i >= 0 {
		image = i
	}
	in, out := query{scope: p.containsImage}, query{scope: func(i int) bool { return !p.containsImage(i) }}
	_ = t.forEachRow(func(line int, cells []string) error { // inspect has reported errors
		found := func(q query) bool { at := t.findImage(r, cellAt(cells, image), q); return at >= 0 || at == ambiguous }
		matchesInside, matchesOutside := line >= t.start && found(in), line >= t.start && found(out)
		if cell := cellAt(cells, image); matchesInside && matchesOutside && t.split == "" && strings.ContainsAny(cell, `/\`) {
			// An exact path is not shared with a copy whose path only ends in it.
			if at := t.findImage(r, cell, query{}); at >= 0 && r.appliesRevisedRule() {
				matchesInside, matchesOutside = p.containsImage(at), !p.containsImage(at)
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
func (t *imageTable) refersOnlyTo(r *datasetReader, p treeNode) bool {
	_, shared, elsewhere := t.coverage(r, p)
	return elsewhere == 0 || shared > 0
}

// selectTables chooses the table that labels a split's images, which are in p, and the table that
// selects them. Either may be nil. train is the source of the training split, or nil if that is not
// known yet.
func (g *detector) selectTables(split data.Split, p treeNode, train *source) (labels, list *imageTable, err error) {
	var labelled, lists, shared []*imageTable
	for _, t := range g.tablesBySplit[split] {
		if ok, err := g.providesLabels(t, p, train); err != nil {
			return nil, nil, err
		} else if ok {
			labelled = append(labelled, t)
		} else if g.isSplitList(t, split) {
			lists = append(lists, t)
			if train == nil && t.emptyLabelColumn() >= 0 {
				g.tableErr = g.missingLabelsError(t)
			}
		}
	}
	if train != nil && isTable(train.labels) && labelled == nil {
		t, err := g.openTable(train.labels, train)
		if err != nil {
			return nil, nil, err
		}
		if g.trainTableCovers(t, split, p, lists) {
			shared = append(shared, t)
		}
	}
	hasEvalTables := len(g.tablesBySplit[data.Val])+len(g.tablesBySplit[data.Test]) > 0
	if train == nil && labelled != nil && !hasEvalTables {
		// A table of all images competes with the training table.
		for _, t := range g.tablesBySplit[""] {
			if _, titled := t.labelColumns(&source{}); titled || hasWord(stem(t.name), "labels") {
				if only, _, _ := t.coverage(g.datasetReader, p); only > 0 {
					labelled = append(labelled, t)
				}
			}
		}
	} else if labelled == nil && shared == nil {
		for _, t := range g.tablesBySplit[""] {
			only, both, _ := t.coverage(g.datasetReader, p)
			applies := only > 0 || both > 0
			if train != nil {
				applies = only > 0 && p != g.root
			}
			if !applies {
				continue
			}
			if ok, err := g.providesLabels(t, p, train); err != nil {
				return nil, nil, err
			} else if ok {
				shared = append(shared, t)
			} else if train == nil && lists == nil && g.assignsSplitsOrGroups(t, p) {
				if lists = append(lists, t); t.emptyLabelColumn() >= 0 {
					g.tableErr = g.missingLabelsError(t)
				}
			} else if isLabelFileName(t.name) || t.emptyLabelColumn() >= 0 {
				g.tableErr = g.missingLabelsError(t)
			}
		}
	}
	if labelled == nil {
		labelled = shared
	}
	if labels, err = g.chooseTable(labelled, split); err == nil {
		list, err = g.chooseTable(lists, split)
	}
	if labels != nil && list != nil {
		sameSplit := labels.split == list.split && labels.split != ""
		if sameSplit && len(list.splitColumns()) == 0 {
			list = nil // redundant
		}
	}
	return labels, list, err
}

// isSplitList reports whether t, a table of a split that provides no labels, selects its images.
func (g *detector) isSplitList(t *imageTable, split data.Split) bool {
	isValData := split == data.Val && kindOfExtension(g.options.ValData) == textFile // then it is the only table
	isNamed := isValData || splitOfTable(t.name) == split
	return isLabelFileName(t.name) || len(t.splitColumns()) > 0 || isNamed && g.appliesRevisedRule()
}

// trainTableCovers reports whether t, the label table of the training split, also labels another
// split. That split's images are in p, and lists are the tables that select them.
func (g *detector) trainTableCovers(t *imageTable, split data.Split, p treeNode, lists []*imageTable) bool {
	if p == g.root {
		return lists != nil && (split == data.Val || t.hasFirstImageOf(g.datasetReader, lists[0]))
	}
	only, both, _ := t.coverage(g.datasetReader, p)
	if only > 0 || both > 0 && len(t.splitColumns()) > 0 {
		return true
	}
	train, hasTrain := g.splitDirs[data.Train]
	if both == 0 || !hasTrain {
		return false
	}
	// The rows may be shared with a copy of p instead of with the training folder.
	_, _, notInTrain := t.coverage(g.datasetReader, train)
	return 2*notInTrain > both && g.appliesRevisedRule()
}

// assignsSplitsOrGroups reports whether t, a table without labels, has a split or group column that
// applies to the images in p.
func (g *detector) assignsSplitsOrGroups(t *imageTable, p treeNode) bool {
	if t.columnIndex(g.overrides.splitColumn) >= 0 || t.columnIndex(g.overrides.groupColumn) >= 0 {
		return true
	}
	hasSplitColumn := len(t.splitColumns()) > 0 && g.overrides.splitColumn != none
	foldersAssignSplits := len(g.splitDirs) >= 2 && len(p.imageFolders()) > 0
	return hasSplitColumn && !foldersAssignSplits
}

// hasFirstImageOf reports whether t has a row for the first image of list.
func (t *imageTable) hasFirstImageOf(r *datasetReader, list *imageTable) (found bool) {
	wanted, image := list.findImage(r, cellAt(list.sample[0], list.imageColumns()[0]), query{}), t.imageColumns()[0]
	_ = t.forEachRow(func(_ int, cells []string) error { // inspect has reported errors
		found = found || wanted >= 0 && t.findImage(r, cellAt(cells, image), query{}) == wanted
		return nil
	})
	return found
}

// chooseTable returns the explicit or only table among tables, nil if there is none, or an
// ambiguity error. Combined trainval lists and tables of plain metadata are chosen only as a last
// resort.
func (g *detector) chooseTable(tables []*imageTable, split data.Split) (*imageTable, error) {
	if i := slices.IndexFunc(tables, func(t *imageTable) bool { return t.name == g.overrides.labels }); i >= 0 {
		return tables[i], nil
	}
	for _, isLastResort := range []func(*imageTable) bool{
		func(t *imageTable) bool { return hasWord(stem(t.name), "trainval") },
		func(t *imageTable) bool {
			choices, titled := t.labelColumns(&source{})
			return len(choices) > 1 && !titled && g.overrides.labelColumn == nil
		},
	} {
		if kept := slices.DeleteFunc(slices.Clone(tables), isLastResort); len(kept) > 0 {
			tables = kept
		}
	}
	if len(tables) == 1 {
		return tables[0], nil
	}
	hasExplicitSource := g.overrides.labels != "" || g.options.ValData != ""
	if len(tables) == 0 || split == data.Test && hasExplicitSource {
		return nil, nil
	}
	flag := "val-data"
	if split == data.Train {
		flag = "labels"
	}
	var options []Alternative
	for _, t := range tables {
		if split == data.Train && len(t.otherColumns(&source{})) == 0 {
			options = append(options, g.chooseList(t, tables))
		} else {
			options = append(options, choose(flag, t.name, fmt.Sprintf("its first row is %.60s", strings.Join(t.sample[0], ", "))))
		}
	}
	if split == data.Train && g.overrides.labels != "" && !isTable(g.overrides.labels) {
		ignored := slices.Clone(g.ignored)
		for _, t := range slices.Concat(tables, g.tablesBySplit[data.Val], g.tablesBySplit[data.Test]) {
			ignored = append(ignored, t.name)
		}
		options = append(options, choose("ignore", joinEscaped(ignored), "ignore the lists, and use all images"))
	}
	return nil, g.ambiguityError(fmt.Sprintf("%s and %s both list %s images", tables[0].name, tables[1].name, split), options)
}

// chooseList returns the alternative that ignores the other training lists than t, and the lists of
// the other splits that belong to them.
func (g *detector) chooseList(t *imageTable, lists []*imageTable) Alternative {
	ignored := slices.Clone(g.ignored)
	for _, other := range slices.Concat(lists, g.tablesBySplit[data.Val], g.tablesBySplit[data.Test]) {
		belongsToRival := slices.ContainsFunc(lists, func(rival *imageTable) bool { return variantName(rival.name) == variantName(other.name) })
		isCounterpart := other.split != t.split && variantName(other.name) == variantName(t.name)
		if other != t && belongsToRival && !isCounterpart {
			ignored = append(ignored, other.name)
		}
	}
	return choose("ignore", joinEscaped(ignored), "use "+t.name)
}
