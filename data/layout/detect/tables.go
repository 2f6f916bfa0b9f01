package detect

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/lists"
	"mp/internal/plain"
	"mp/internal/textfile"
)

// This file gives each table its role.

// findTables sets g.found and g.otherFiles.
func (g *detector) findTables() error {
	g.found, g.otherFiles = g.FindTables(g.chain[0])
	belongsToValData := func(name string) bool { return !g.isValData && (name == g.Options.ValData || g.IsInValData(name)) }
	g.found = slices.DeleteFunc(g.found, func(t *tables.Table) bool { return belongsToValData(t.Name) })
	g.otherFiles = slices.DeleteFunc(g.otherFiles, belongsToValData)

	// A label column names its table, if only one has it.
	if g.flags.Labels == "" && g.flags.LabelColumn != nil {
		having := slices.DeleteFunc(slices.Clone(g.found), func(t *tables.Table) bool { return t.Header == nil || !t.HasColumns(g.flags.LabelColumn...) })
		if len(having) == 1 && tables.SplitOfTable(having[0].Name) == "" {
			g.flags.Labels = having[0].Name
		}
	}
	if !reading.IsTable(g.flags.Labels) {
		return nil
	}
	_, err := g.OpenImageList(g.flags.Labels, &g.flags)
	return err
}

func isStandard(t *tables.Table) bool { return tables.HasStandardName(t.Name) || t.IsExport() }

// findSplitOf returns the split in the name of t or else of the folder that it is in, or "".
func (g *detector) findSplitOf(t *tables.Table) data.Split {
	split := naming.ParseSplitName(naming.Stem(t.Name))
	for own, dir := range g.splitDirs {
		if split == "" && strings.HasPrefix(t.Folder+"/", dir.RelPath+"/") {
			return own
		}
	}
	return split
}

func (g *detector) hasLabels(t *tables.Table) bool { return len(t.OtherColumns(&g.flags)) > 0 }

// assignRoles sets g.roles and g.unexplained.
func (g *detector) assignRoles() error {
	var named *tables.Table
	if reading.IsTable(g.flags.Labels) {
		named, _ = g.OpenImageList(g.flags.Labels, &g.flags) // findTables has reported errors
	}

	candidates := map[data.Split][]*tables.Table{}
	for _, t := range g.found {
		switch split := g.findSplitOf(t); {
		case named != nil && (t.File == named.File || g.isReplacedBy(named, t)):
		case isOtherFold(t.Name, g.Options.ValData) && !g.isValData:
		case isStandard(t):
			candidates[split] = append(candidates[split], t)
		default:
			g.unexplained = append(g.unexplained, t)
		}
	}

	g.roles = map[data.Split]*tables.Table{}
	for _, split := range append(naming.SplitNames(), "") {
		rivals := candidates[split]
		isDecided := split == "" || split == data.Val && g.Options.ValData != "" || g.flags.SplitColumn != ""
		switch {
		case len(rivals) == 1:
			g.roles[split] = rivals[0]
		case len(rivals) > 1 && g.flags.Labels != "" && !isDecided:
			reason := fmt.Sprintf("%s and %s both list %s images", rivals[0].Name, rivals[1].Name, split)
			return g.AskForLayout(reason, g.chooseIgnoreTables(rivals))
		default:
			g.unexplained = append(g.unexplained, rivals...)
		}
	}

	// A table of all images has a role only if the training split has no labels of its own.
	if shared, train := g.roles[""], g.roles[data.Train]; shared != nil && train != nil && g.hasLabels(train) {
		g.unexplained = append(g.unexplained, shared)
		delete(g.roles, "")
	}
	if named != nil {
		g.roles[""] = named
	}
	return nil
}

// isReplacedBy reports whether the table of --labels takes the role of t, or t belongs to another fold than that table.
func (g *detector) isReplacedBy(named, t *tables.Table) bool {
	split := g.findSplitOf(t)
	if split == "" || g.FindAssignedSplits(named)[split] || split == data.Train && g.hasLabels(t) {
		return true
	}
	return isOtherFold(t.Name, named.Name)
}

// isOtherFold reports whether the names of two tables differ in a number, and otherwise at most in their split.
func isOtherFold(a, b string) bool {
	a = tables.VariantName(a)
	b = tables.VariantName(b)
	return a != b && naming.MaskNumbers(a) == naming.MaskNumbers(b)
}

// namesOnlyImagesIn reports whether no row of t names an image that exists only outside dir.
func (g *detector) namesOnlyImagesIn(t *tables.Table, dir filetree.Node) bool {
	return !g.hasRow(t, dir, func(at int) bool { return at == filetree.Outside })
}

// namesImageIn reports whether a row of t may name an image in dir.
func (g *detector) namesImageIn(t *tables.Table, dir filetree.Node) bool {
	return g.hasRow(t, dir, func(at int) bool { return at >= 0 || at == filetree.Ambiguous })
}

// hasRow reports whether test is true for the result of looking up any row in dir.
func (g *detector) hasRow(t *tables.Table, dir filetree.Node, test func(at int) bool) (found bool) {
	_ = t.ForEachRecord(func(_ int, cells []string) error { // parsing has reported errors
		if found = test(t.FindImage(g.Reader, cells, findImageColumn(t), filetree.Query{Scope: dir.ContainsImage})); found {
			return textfile.ErrStop
		}
		return nil
	})
	return found
}

// findImageColumn returns the image column or, if that is open, the first candidate. CompleteColumns then stops before t is read.
func findImageColumn(t *tables.Table) int {
	if t.ImageColumn < 0 {
		return t.ImageCandidates[0]
	}
	return t.ImageColumn
}

// checkOtherTables stops unless d, a flag or the class folders account for every table.
func (g *detector) checkOtherTables(d reading.Description) error {
	if g.flags.Labels != "" {
		return nil
	}

	var open []*tables.Table
	for _, t := range g.unexplained {
		isExplained := g.isNamedByFlag(t)
		if !reading.IsTable(d.Primary().Labels) {
			// A table of groups or splits may also have other labels than the folders.
			isExplained = isExplained && (len(g.listClassColumns(t)) == 0 || g.equalsClassFolders(t, g.root)) || g.isRedundant(t, d)
		}
		if !isExplained {
			open = append(open, t)
		}
	}
	if open != nil {
		return g.askAboutTables(open)
	}

	if name, err := g.findUnusableTable(); err != nil && !reading.IsTable(d.Primary().Labels) {
		return g.AskForLayout(g.describeError(err), g.ChooseIgnore(name, "ignore the file"))
	}
	return nil
}

func (g *detector) askAboutTables(open []*tables.Table) error {
	names := plain.JoinTruncated(lists.Map(open, func(t *tables.Table) string { return t.Name }), naming.MaxListedNames)
	return g.AskForLayout("no standard layout gives a role to the rows of "+names+", which name images", g.chooseIgnoreTables(open))
}

func (g *detector) chooseIgnoreTables(all []*tables.Table) reading.Alternative {
	names := lists.Map(all, func(t *tables.Table) string { return t.Name })
	return g.ChooseIgnoreAll(names, "ignore "+plain.JoinTruncated(names, naming.MaxListedNames))
}

// isNamedByFlag reports whether the split, the group, the filter or a join refers to t or to one of its columns.
func (g *detector) isNamedByFlag(t *tables.Table) bool {
	fields := []string{g.flags.SplitColumn, g.flags.GroupColumn}
	for _, c := range g.Filter {
		fields = append(fields, c.Field)
	}
	for _, j := range g.Joins {
		fields = append(fields, j.File)
	}
	return slices.ContainsFunc(fields, func(field string) bool {
		file, _, _ := strings.Cut(field, ":")
		matches, _ := path.Match(file, t.Name) // an invalid pattern may be a name
		return matches || file == t.Name || slices.Contains(t.Header, field) && field != "" && !reading.IsPathField(field)
	})
}

// findUnusableTable returns a file with a standard name that is meant to list images, and why it cannot be used.
func (g *detector) findUnusableTable() (string, error) {
	for _, name := range g.otherFiles {
		if !tables.HasStandardName(name) || naming.ParseSplitName(naming.Stem(name)) == data.Test {
			continue
		}
		t, err := g.OpenTable(name, &reading.Source{Delimiter: g.flags.Delimiter})
		if err == nil && len(t.Sample) > 0 && slices.ContainsFunc(t.Sample[0], naming.IsImageName) {
			_, err = g.OpenImageList(name, &reading.Source{Delimiter: g.flags.Delimiter})
		}
		if err != nil {
			return name, err
		}
	}
	return "", nil
}

func (g *detector) describeError(err error) string {
	return strings.TrimPrefix(err.Error(), "read "+g.Dir+"/")
}
