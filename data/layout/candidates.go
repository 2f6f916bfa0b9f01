package layout

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"mp/data"
	"mp/internal/plain"
)

// This file finds the tables of a dataset for detection, and decides what each is for.

// mostTexts is the number of text files above which a folder is taken to contain one per image.
const mostTexts = 40

func stem(name string) string { return strings.TrimSuffix(path.Base(name), path.Ext(name)) }

// namesLabels reports whether a file is named like a table of labels or splits.
func namesLabels(name string) bool {
	split, _ := splitIn(stem(name))
	return split != "" || hasWord(stem(name), "label", "labels", "annotation", "annotations", "split", "splits", "truth", "groundtruth", "gt", "partition")
}

// namesImages reports whether a file is named like any table of images.
func namesImages(name string) bool {
	return namesLabels(name) || hasWord(stem(name), "list", "images", "metadata", "data", "classes")
}

// findTables collects the tables in the enclosing folders, in the folders of splits, and in folders that are not classes.
func (g *detection) findTables(chain, others []place) error {
	var err error
	for _, p := range chain {
		err = cmp.Or(err, g.collect(p, "", 0))
		for _, f := range p.folders {
			if inner := p.in(f); f.total == 0 || slices.Contains(others, inner) && (len(others) == 1 || structural.MatchString(f.name)) {
				err = cmp.Or(err, g.collect(inner, "", 2))
			}
		}
	}
	for _, split := range splitNames() {
		if p, ok := g.parts[split]; ok && (len(others) == 0 || len(g.parts) > 1 || split != data.Train) {
			err = cmp.Or(err, g.collect(p, split, 2))
		}
	}
	if name := g.given.labels; isTable(name) && err == nil {
		t, err := g.listOfImages(name, &g.given)
		if err != nil {
			return err
		}
		if t.role, _ = splitIn(stem(name)); t.role != data.Train {
			t.role = ""
		}
		for role, tables := range g.byRole {
			g.byRole[role] = slices.DeleteFunc(tables, func(other *imageTable) bool {
				return other.file == t.file || (role == "" || role == data.Train) && len(other.splitColumns()) == 0 && len(other.otherColumns(&source{})) > 0
			})
		}
		g.byRole[t.role] = append(g.byRole[t.role], t)
	}
	return err
}

// collect adds the tables in p and in up to depth levels of its folders, except class folders. A table belongs to the split that its name
// mentions, or else to role.
func (g *detection) collect(p place, role data.Split, depth int) error {
	for _, name := range p.texts {
		named := namesImages(name)
		if twin, isJSON := strings.CutSuffix(name, ".json"); isJSON && (slices.Contains(p.texts, twin+".txt") || slices.Contains(p.texts, twin+".csv")) {
			continue
		}
		if hasWord(stem(name), "submission", "submissions", "predictions", "readme", "license") || name == DescriptionFile || !named && (len(p.texts) > mostTexts || path.Ext(name) == ".json") ||
			len(p.texts) > mostTexts && strings.ContainsAny(name, "0123456789") {
			continue
		}
		split, rest := splitIn(stem(name))
		split = cmp.Or(split, role)
		settled := g.given.labels != "" && split != data.Val || g.options.ValData != "" && split == data.Val && role == ""
		t, err := g.openTable(g.spell(path.Join(p.at, name)), &source{delimiter: g.given.delimiter})
		if err == nil && !t.exists && split != data.Test && namesLabels(name) && (len(t.images) > 0 || split == data.Val && rest == "" && g.parts[data.Val].folder == nil && t.text != "") {
			_, err = g.listOfImages(t.name, &source{delimiter: g.given.delimiter})
		}
		switch {
		case err != nil && !settled && (namesLabels(name) || named && !isSheet(name)) && (split != data.Test || !isSheet(name)):
			flag := option{"labels", byFolders, "ignore it, and take the classes from the folders"}
			if split == data.Val {
				flag = option{"val-data", none, "ignore it, and hold out training images for validation"}
			} else if len(cmp.Or(g.parts[data.Train], g.root).full()) < 2 {
				return err
			}
			return g.ask(strings.TrimPrefix(err.Error(), "read "+g.dir+"/"), []option{flag})
		case err != nil:
			g.said.note("ignored a file: %v", err)
		case t.exists && split == "" && g.namesClasses(t):
		case t.exists:
			t.role, g.byRole[split] = split, append(g.byRole[split], t)
		case named && g.doubt == nil && (!isClassFile(name) || stem(name) == "labels"):
			_, g.doubt = g.listOfImages(t.name, &source{delimiter: g.given.delimiter})
		}
	}
	for _, f := range p.folders {
		if depth > 0 && (f.total == 0 || f.total == p.total) {
			if err := g.collect(p.in(f), role, depth-1); err != nil {
				return err
			}
		}
	}
	return nil
}

// namesClasses reports whether a table is a file of class names, whose numbers only happen to be the names of images.
func (g *detection) namesClasses(t *imageTable) bool {
	others := t.otherColumns(&source{})
	return !isImageName(cell(t.sample[0], t.images[0])) && (isClassFile(t.name) && stem(t.name) != "labels" || 2*len(t.sample) <= g.root.total) &&
		len(others) > 0 && len(t.values(others[0])) == len(t.sample)
}

// coverage counts the rows of a table whose image is only in p, both in p and elsewhere, and only elsewhere.
func (t *imageTable) coverage(r *reading, p place) (only, shared, elsewhere int) {
	if p.total == len(r.finder.images) {
		return len(t.sample), 0, 0
	}
	image := t.imageColumns()[0]
	if i := t.column(r.given.imageColumn); i >= 0 {
		image = i
	}
	in, out := query{scope: p.has}, query{scope: func(i int) bool { return !p.has(i) }}
	_ = t.each(func(line int, cells []string) error { // inspect has reported errors
		found := func(q query) bool { at := t.find(r, cell(cells, image), q); return at >= 0 || at == ambiguous }
		switch here, there := line >= t.start && found(in), line >= t.start && found(out); {
		case here && there:
			shared++
		case here:
			only++
		case there:
			elsewhere++
		}
		return nil
	})
	return only, shared, elsewhere
}

// within reports whether a table refers to the images in p only. If names repeat in other folders, a match elsewhere is a coincidence.
func (t *imageTable) within(r *reading, p place) bool {
	_, shared, elsewhere := t.coverage(r, p)
	return elsewhere == 0 || shared > 0
}

// tablesOf chooses the table that labels a split's images, which are in p, and the one that selects them. Either may be nil.
func (g *detection) tablesOf(split data.Split, p place, train *source) (labels, list *imageTable, err error) {
	var labelled, lists, shared []*imageTable
	for _, t := range g.byRole[split] {
		if ok, err := g.labels(t, p, train); err != nil {
			return nil, nil, err
		} else if ok {
			labelled = append(labelled, t)
		} else if namesLabels(t.name) || len(t.splitColumns()) > 0 {
			lists = append(lists, t)
		}
	}
	if train != nil && isTable(train.labels) && labelled == nil {
		t, err := g.openTable(train.labels, train)
		if err != nil {
			return nil, nil, err
		}
		// It labels this split too if it names images that are nowhere else.
		if only, both, _ := t.coverage(g.reading, p); p != g.root && (only > 0 || both > 0 && len(t.splitColumns()) > 0) || p == g.root && lists != nil && (split == data.Val || t.covers(g.reading, lists[0])) {
			shared = append(shared, t)
		}
	}
	if train == nil && labelled != nil && len(g.byRole[data.Val])+len(g.byRole[data.Test]) == 0 { // a table of all images is a rival
		for _, t := range g.byRole[""] {
			if _, titled := t.labelColumns(&source{}); titled || hasWord(stem(t.name), "labels") {
				if only, _, _ := t.coverage(g.reading, p); only > 0 {
					labelled = append(labelled, t)
				}
			}
		}
	} else if labelled == nil && shared == nil {
		for _, t := range g.byRole[""] {
			if only, both, _ := t.coverage(g.reading, p); only == 0 && (both == 0 || train != nil) || train != nil && p == g.root {
				continue
			}
			if ok, err := g.labels(t, p, train); err != nil {
				return nil, nil, err
			} else if ok {
				shared = append(shared, t)
			} else if train == nil && lists == nil && (len(t.splitColumns()) > 0 && g.given.splitColumn != none && (len(g.parts) < 2 || len(p.full()) == 0) || t.column(g.given.splitColumn) >= 0 || t.column(g.given.groupColumn) >= 0) {
				lists = append(lists, t)
			} else if namesLabels(t.name) {
				g.doubt = data.Errorf("read %s: it lists images without labels; add a column `label`", t.file)
			}
		}
	}
	if labelled == nil {
		labelled = shared
	}
	if labels, err = g.single(labelled, split); err == nil {
		list, err = g.single(lists, split)
	}
	if labels != nil && list != nil && labels.role == list.role && labels.role != "" && len(list.splitColumns()) == 0 {
		list = nil // it adds nothing
	}
	return labels, list, err
}

// covers reports whether t has a row for the first image of list.
func (t *imageTable) covers(r *reading, list *imageTable) (found bool) {
	wanted, image := list.find(r, cell(list.sample[0], list.imageColumns()[0]), query{}), t.imageColumns()[0]
	_ = t.each(func(_ int, cells []string) error { // inspect has reported errors
		found = found || wanted >= 0 && t.find(r, cell(cells, image), query{}) == wanted
		return nil
	})
	return found
}

// single returns the only one of some tables, or asks for it. Lists of both training and validation images, and tables of mere
// metadata, yield to others.
func (g *detection) single(tables []*imageTable, split data.Split) (*imageTable, error) {
	if i := slices.IndexFunc(tables, func(t *imageTable) bool { return t.name == g.given.labels }); i >= 0 {
		return tables[i], nil
	}
	for _, yields := range []func(*imageTable) bool{
		func(t *imageTable) bool { return hasWord(stem(t.name), "trainval") },
		func(t *imageTable) bool {
			choices, titled := t.labelColumns(&source{})
			return len(choices) > 1 && !titled && g.given.labelColumn == nil
		},
	} {
		if kept := slices.DeleteFunc(slices.Clone(tables), yields); len(kept) > 0 {
			tables = kept
		}
	}
	if len(tables) == 0 || len(tables) > 1 && split == data.Test && g.given.labels+g.options.ValData != "" {
		return nil, nil
	} else if len(tables) == 1 {
		return tables[0], nil
	}
	var options []option
	for _, t := range tables {
		options = append(options, option{map[bool]string{true: "labels", false: "val-data"}[split == data.Train], t.name, "its first row is " + fmt.Sprintf("%.60s", strings.Join(t.sample[0], ", "))})
	}
	return nil, g.ask(fmt.Sprintf("%s and %s both list %s images", tables[0].name, tables[1].name, split), options)
}

// labels reports whether a table provides the labels of the images in p. It asks if class folders are an equally plausible source.
func (g *detection) labels(t *imageTable, p place, train *source) (bool, error) {
	if t.name == g.given.labels || g.given.labelColumn != nil && t.column(g.given.labelColumn[0]) >= 0 && (g.given.labels == "" || train != nil) {
		return true, nil
	}
	choices, titled := t.labelColumns(&source{groupColumn: g.given.groupColumn, splitColumn: g.given.splitColumn})
	if len(choices) == 0 || g.given.labels != "" && (train == nil || !isTable(g.given.labels) && len(p.full()) > 0) {
		return false, nil
	}
	if train != nil && t.name == g.options.ValData {
		return true, nil
	}
	if t.role == data.Test && (t.header != nil && !titled && !g.hasLabelTitle(t, train) || len(choices) == 1 && len(choices[0]) == 1 && len(t.values(choices[0][0])) < 2 && len(t.sample) > 3) {
		return false, nil // features, or placeholders
	}
	if p != g.root {
		p = p.unwrapped(func(string) bool { return false })
	}
	classes := g.classesIn(p)
	names := classNames(classes)
	folderOf := func(row []string) string {
		at := t.find(g.reading, cell(row, t.imageColumns()[0]), query{scope: p.has})
		i, _ := slices.BinarySearchFunc(classes, at, func(c class, at int) int { return cmp.Compare(c.first+c.total-1, at) })
		if i == len(classes) || !classes[i].has(at) {
			return ""
		}
		return classes[i].name
	}
	if len(classes) < 2 || g.areParts(classes) || 2*len(p.images) >= p.total {
		return true, nil
	}
	// The images are in folders that may be classes.
	agrees := slices.ContainsFunc(choices, func(c []int) bool { return len(c) == 1 && t.equivalent(c[0], folderOf) })
	certain := len(choices) == 1 && (titled || t.header == nil || namesLabels(t.name) || agrees)
	labelOf := func(row []string) string { text, _ := t.label(row, choices[0], nil); return plainName(text) }
	conflicts := t.rows(func(row []string) bool {
		_, isFolder := slices.BinarySearch(names, labelOf(row))
		return isFolder && folderOf(row) != "" && folderOf(row) != labelOf(row)
	})
	perFolder, constant := map[string]string{}, true
	for _, row := range t.sample {
		if folder, label := folderOf(row), labelOf(row); folder != "" && !isMissing(label) {
			perFolder[folder] = cmp.Or(perFolder[folder], label)
			constant = constant && perFolder[folder] == label
		}
	}
	numbered := indices(names) != nil // such folders may be shards or count from another base
	switch {
	case train != nil:
		if len(conflicts) > 0 && certain && !numbered && !isTable(train.labels) && t.role != "" {
			return false, g.ask(fmt.Sprintf("%s contradicts the class folders, for example on %s", t.name, cell(conflicts[0], t.imageColumns()[0])),
				[]option{{"val-data", t.name, "validate with the labels in this file"}, {"labels", byFolders, "take all labels from the folders"}})
		}
		return isTable(train.labels), nil
	case len(choices) == 1 && len(choices[0]) == 1 && t.tooManyLabels(choices[0][0]) != nil, agrees && (!certain || !namesImages(t.name)):
		return false, nil
	case certain && namesImages(t.name) && (len(conflicts) == 0 || numbered) && (constant || areSerial(names)):
		return true, nil
	case !titled && !namesLabels(t.name) && (!namesImages(t.name) || len(choices) > 1 && !slices.ContainsFunc(choices, func(c []int) bool { return t.isCategorical(c[0]) })):
		return false, nil
	}
	options := t.options("label-column", choices)
	if len(choices) == 1 {
		options = []option{{"labels", t.name, "the labels in this file: " + options[0].meaning}}
	}
	return false, g.ask(fmt.Sprintf("both the folders and %s may provide the labels", t.name), append([]option{{"labels", byFolders, "the classes are " + plain.Some(names, fewNames)}}, options...))
}

// hasLabelTitle reports whether t has a column that is titled like the only plausible label column of the training table.
func (g *detection) hasLabelTitle(t *imageTable, train *source) bool {
	if train == nil || !isTable(train.labels) {
		return len(t.otherColumns(&source{})) > 0 && slices.ContainsFunc(t.header, isNameTitle)
	}
	trained, err := g.openTable(train.labels, train)
	return err == nil && !slices.ContainsFunc(trained.otherColumns(train), func(i int) bool { return t.column(trained.columnName(i)) < 0 })
}

// isCategorical reports whether a column contains a few repeated words.
func (t *imageTable) isCategorical(i int) bool {
	values := t.values(i)
	for value := range values {
		if strings.Trim(value, "0123456789.,:-+/eTZ ") != "" {
			return len(values) > 1 && 2*len(values) <= len(t.sample)
		}
	}
	return false
}

func isClassFile(name string) bool {
	return !isSheet(name) && slices.Contains([]string{"classes", "classnames", "names", "labelnames", "labels", "categories", "classlabels", "classlist", "classmap", "classindex", "labelmap"},
		strings.Join(words(stem(name)), ""))
}

// classFile proposes the file that names a description's numeric labels.
func (r *reading) classFile(d description, chain []place) []string {
	for _, split := range splitNames() {
		s := d.splits[split]
		if s == nil || !isTable(s.labels) || len(s.labelColumn) != 1 {
			continue
		}
		t, err := r.openTable(s.labels, s)
		if err != nil || 2*len(t.rows(func(row []string) bool { return indices([]string{cell(row, t.column(s.labelColumn[0]))}) != nil })) <= len(t.sample) {
			continue
		}
		for _, p := range append(r.match(path.Dir(s.labels)), chain...) {
			for _, name := range p.texts {
				if name = path.Join(p.at, name); !isClassFile(name) {
					continue
				}
				other, err := r.openTable(name, &source{})
				inUse := slices.ContainsFunc(splitNames(), func(split data.Split) bool {
					o := d.splits[split]
					return o != nil && (o.labels == name || o.list == name)
				})
				if inUse || err == nil && (strings.TrimSpace(other.text) == "" || len(other.images) > 0 && isImageName(cell(other.sample[0], other.images[0]))) {
					continue
				}
				return []string{name}
			}
		}
	}
	return nil
}
