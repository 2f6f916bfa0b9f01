package detect

import (
	"slices"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
)

// standardRule is the rule that `mp data describe --verbose` prints for a standard layout.
const standardRule = "standard"

// detector holds the facts from which the standard layouts describe one folder.
type detector struct {
	*dataset.Reader
	flags     reading.Source  // the user's choices that apply to this folder
	isValData bool            // the folder is that of --val-data
	chain     []filetree.Node // the folders that enclose all images, outermost first
	root      filetree.Node   // the innermost of them

	found       []*tables.Table              // the text files that name images
	otherFiles  []string                     // the remaining ones
	roles       map[data.Split]*tables.Table // the table of each split; "": that of all images
	unexplained []*tables.Table              // those without a role

	splitDirs map[data.Split]filetree.Node
	trainDir  filetree.Node // has the training images, and those of splits without a folder; may be empty
}

// Describe returns the description of the dataset's folder.
func Describe(r *dataset.Reader) (reading.Description, error) {
	g := newDetector(r, r.RootNode(), r.Overrides, false)
	if g.root.Total == 0 {
		return reading.Description{}, g.noLabelsError(g.root)
	}
	if k, d, ok := g.matchKnownDataset(); ok {
		return d, g.checkAdditions(k, d)
	}

	r.LayoutRule = standardRule
	d, err := g.describe()
	r.SideTables = g.found
	r.OtherFiles = g.otherFiles
	dropsValTable := r.Options.ValData != "" && g.roles[data.Val] != nil
	r.MustCoverImages = g.flags.Labels == "" && !dropsValTable
	return d, err
}

func newDetector(r *dataset.Reader, top filetree.Node, flags reading.Source, isValData bool) *detector {
	g := &detector{Reader: r, flags: flags, isValData: isValData, chain: []filetree.Node{top}, root: top}
	for {
		subfolders := g.listSubfolders(g.root)
		if len(subfolders) != 1 || len(g.root.Images) > 0 {
			return g
		}
		split := naming.ParseSplitName(subfolders[0].DisplayName())
		if split != "" && split != data.Test && dataset.CountSplitFolders(subfolders[0]) < 2 {
			return g
		}
		g.root = subfolders[0]
		g.chain = append(g.chain, g.root)
	}
}

// listSubfolders returns the folders with images in p, except that of --val-data.
func (g *detector) listSubfolders(p filetree.Node) []filetree.Node {
	return slices.DeleteFunc(p.ImageFolders(), func(f filetree.Node) bool { return !g.isValData && g.IsInValData(f.RelPath+"/") })
}

// describe applies the standard layouts.
func (g *detector) describe() (d reading.Description, err error) {
	d.Splits = map[data.Split]*reading.Source{}
	if err := g.findTables(); err != nil {
		return d, err
	}
	if g.describeEvaluatedTable(d) {
		return d, nil
	}
	if g.describeSplitsInClasses(d) {
		return d, g.checkOtherTables(d)
	}

	if err := g.findSplitFolders(); err != nil {
		return d, err
	}
	if err := g.assignRoles(); err != nil {
		return d, err
	}
	for _, split := range naming.SplitNames() {
		isReplaced := split == data.Val && g.Options.ValData != "" && !g.isValData && len(d.Splits) > 0
		if isReplaced {
			continue
		}
		s, err := g.describeSplit(split, d.Primary())
		if err != nil {
			return d, err
		}
		if s != nil {
			d.Splits[split] = s
		}
	}

	if len(d.Splits) == 0 {
		return d, g.noLabelsError(g.root)
	}
	return d, g.checkOtherTables(d)
}

// describeEvaluatedTable describes only the images of --labels, if a model is evaluated on a table such
// as test.csv. It reports whether it did.
func (g *detector) describeEvaluatedTable(d reading.Description) bool {
	name := g.flags.Labels
	split := tables.SplitOfTable(name)
	isEvaluated := g.Options.IsForEvaluation() && g.AsksQuestions() && g.Options.ValData == ""
	if !isEvaluated || !reading.IsTable(name) || split == "" || split == data.Train {
		return false
	}
	t, err := g.OpenImageList(name, &g.flags)
	if err != nil || len(g.FindAssignedSplits(t)) > 0 {
		return false
	}

	dir := g.root
	for _, f := range g.listSubfolders(g.root) {
		if naming.ParseSplitName(f.DisplayName()) == split && g.namesOnlyImagesIn(t, f) {
			dir = f
		}
	}
	d.Splits[split] = g.newSource(dir, name)
	g.found = nil
	return true
}

func (g *detector) newSource(dir filetree.Node, labels string) *reading.Source {
	return &reading.Source{Images: []string{g.DescriptionPath(dir.RelPath)}, Labels: labels}
}
