package detect

import (
	"cmp"
	"errors"
	"path"
	"slices"
	"strings"

	"mp/data"
	"mp/data/archive"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
)

// detector holds the facts from which rules infer the description of a dataset that has none.
type detector struct {
	*dataset.Reader
	chain         []filetree.Node                // the folders that enclose all images, outermost first
	root          filetree.Node                  // the innermost of them
	splitDirs     map[data.Split]filetree.Node   // the folders of splits; nil until collectFacts has run
	others        []filetree.Node                // the other folders in root
	tablesBySplit map[data.Split][]*tables.Table // the tables of each split; "": those of all images

	d reading.Description // the result
}

// Describe infers a description for the images in the last folder of chain.
func Describe(r *dataset.Reader, chain []filetree.Node) (_ reading.Description, err error) {
	g := &detector{Reader: r, chain: chain, root: chain[len(chain)-1], tablesBySplit: map[data.Split][]*tables.Table{}}
	if g.root.Total > 0 {
		r.LayoutRule, err = applyFirst(r, layoutRules(), g)
	}
	if err == nil && r.LayoutRule == "" {
		err = noLabelsError(r, g.root)
	}
	if _, isUnlabeled := errors.AsType[UnlabeledError](err); isUnlabeled && r.Options.IsForEvaluation() && g.describeTestSet() {
		return g.d, nil
	}
	return g.d, err
}

// collectFacts finds the split folders and the tables, once. Known datasets do without them.
func (g *detector) collectFacts() (err error) {
	if g.splitDirs != nil {
		return nil
	}

	if g.splitDirs, g.others, err = g.FindSplitFolders(g.root); err != nil {
		return err
	}
	// A folder that holds the validation data is not a class.
	if i := slices.IndexFunc(g.others, func(p filetree.Node) bool { return p.RelPath == g.Options.ValData }); i >= 0 {
		g.splitDirs[data.Val] = g.others[i]
		g.others = slices.Delete(slices.Clone(g.others), i, i+1)
	}

	if err := g.findTables(g.chain, g.others); err != nil || len(g.splitDirs) == 0 {
		return err
	}
	g.SplitFolderRule, err = applyFirst(g.Reader, splitFolderRules(), g)
	return err
}

// proposeSplits is the general layout rule. It applies the label rules to each split.
func (g *detector) proposeSplits() (bool, error) {
	if err := g.collectFacts(); err != nil {
		return false, err
	}

	g.d = reading.Description{Splits: map[data.Split]*reading.Source{}}
	if g.describeNamedTestTable() {
		return true, nil
	}

	for _, split := range naming.SplitNames() {
		if split == data.Val && g.Options.ValData != "" && len(g.d.Splits) > 0 {
			continue
		}
		s, err := g.proposeSource(split, g.d.Splits[data.Train])
		if err != nil {
			return false, err
		}
		if s != nil {
			g.d.Splits[split] = s
		}
	}
	return len(g.d.Splits) > 0, nil
}

// trainTables returns the tables that may list training images.
func (g *detector) trainTables() []*tables.Table {
	return slices.Concat(g.tablesBySplit[""], g.tablesBySplit[data.Train])
}

// folderSource returns a source for p. It is labelled by folders if p has one of train's class
// folders, and otherwise unlabelled.
func (g *detector) folderSource(p, train filetree.Node) *reading.Source {
	if p.Folder == nil {
		return &reading.Source{Labels: reading.None}
	}

	names := dataset.ClassNames(dataset.ClassesIn(train.SkipAllWrappers()))
	isClass := func(name string) bool {
		_, ok := slices.BinarySearch(names, name)
		return ok
	}
	inner := p.SkipWrappers(isClass)
	if slices.ContainsFunc(dataset.ClassesIn(inner), func(c dataset.Class) bool { return isClass(c.Name) }) {
		return &reading.Source{Images: []string{g.DescriptionPath(inner.RelPath)}, Labels: reading.ByFolders}
	}
	return &reading.Source{Images: []string{g.DescriptionPath(p.RelPath)}, Labels: reading.None}
}

// matchSplitsInClasses matches the layout cat/train, cat/val, dog/train and so on.
func (g *detector) matchSplitsInClasses() (bool, error) {
	if err := g.collectFacts(); err != nil {
		return false, err
	}

	hasOtherTables := len(g.tablesBySplit) > 0
	hasOtherLayout := len(g.splitDirs) > 0 || g.Overrides.Labels != "" || hasOtherTables && !g.tablesOnlyDescribeClasses()
	if hasOtherLayout || len(g.root.ImageFolders()) < 2 {
		return false, nil
	}

	splits := map[data.Split]*reading.Source{}
	hasSubfolders := false
	isRevised := len(g.tablesBySplit) > 0
	var all []filetree.Node
	for _, class := range g.root.ImageFolders() {
		if strings.HasSuffix(class.Name, archive.UnpackedSuffix) { // patterns match inside it
			isRevised = isRevised || class.Unwrap() != class
			class = class.Unwrap()
		}

		splitDirs, others, _ := g.FindSplitFolders(class)
		hasSplits := splitDirs[data.Train].Folder != nil && len(splitDirs) >= 2
		hasOtherImages := len(others)+len(class.Images) > 0
		if !hasSplits || hasOtherImages {
			return false, nil
		}

		hasSubfolders = hasSubfolders || len(splitDirs[data.Train].ImageFolders()) > 0
		for split, p := range splitDirs {
			all = append(all, p)
			splits[split] = cmp.Or(splits[split], &reading.Source{Labels: `([^/]+)/[^/]+/[^/]+$`})
			if name := path.Join(g.root.RelPath, "*", p.Name); !slices.Contains(splits[split].Images, name) {
				splits[split].Images = append(splits[split].Images, name)
			}
		}
	}

	if hasSubfolders && mayHoldClasses(all) {
		return false, nil
	}
	if (isRevised || hasSubfolders) && !g.AppliesRevisedRule() {
		return false, nil
	}

	for _, s := range splits {
		if hasSubfolders {
			s.Labels = reading.FolderLevelName(g.root.Depth() + 1)
		}
	}
	g.d = reading.Description{Splits: splits}
	return true, nil
}

// mayHoldClasses reports whether classes may be below the split folders that have only subfolders:
// a name at any depth is not that of a session or a patient, and repeats in two of them.
func mayHoldClasses(splitDirs []filetree.Node) bool {
	seen := map[string]bool{}
	for _, p := range splitDirs {
		if len(p.Images) > 0 {
			continue
		}
		for name := range p.AddFolderNames(map[string]bool{}) {
			if seen[name] && !naming.IsMetadataName(name) {
				return true
			}
			seen[name] = true
		}
	}
	return false
}

// tablesOnlyDescribeClasses reports whether the tables have nothing but metadata and the names of
// the folders in g.root, and no flag refers to their columns.
func (g *detector) tablesOnlyDescribeClasses() bool {
	if len(g.tablesBySplit) > 1 || g.tablesBySplit[""] == nil || g.Overrides.LabelColumn != nil || g.Overrides.SplitColumn != "" {
		return false
	}

	names := dataset.ClassNames(dataset.ClassesIn(g.root))
	for _, t := range g.tablesBySplit[""] {
		mayBeOtherLabels := func(i int) bool {
			isOther := func(row []string) bool { return !slices.Contains(names, tables.CellAt(row, i)) }
			return !naming.IsMetadataTitle(t.Title(i)) && slices.ContainsFunc(t.Sample, isOther)
		}
		if len(t.SplitColumns()) > 0 || slices.ContainsFunc(t.OtherColumns(&reading.Source{}), mayBeOtherLabels) {
			return false
		}
	}
	return true
}
