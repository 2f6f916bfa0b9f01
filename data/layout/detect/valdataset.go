package detect

import (
	"context"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
)

// This file detects --val-data as a dataset of its own, because only that shows which table belongs to which split.

// findBetterSource returns the source that top has as a dataset, unless that adds nothing to proposed, which may be nil.
// It then also sets the validation folder.
func (g *detector) findBetterSource(ctx context.Context, top filetree.Node, proposed, train *reading.Source) *reading.Source {
	if top.Folder == nil || hasLabelsInNames(train) {
		return nil
	}
	hasSplits := len(g.tablesBySplit[data.Train]) > 0 || g.hasTrainingSplit(top)
	mayLackTable := (proposed == nil || proposed.Labels == reading.ByFolders) && hasTextFiles(top)
	if !hasSplits && !mayLackTable {
		return nil
	}

	own := g.describeOnItsOwn(ctx, top)
	if own == nil || !hasSplits && own.RowsFile() == "" {
		return nil
	}
	found, err := g.LocateImages(ctx, own.Images[0])
	if err != nil {
		return nil
	}

	if proposed != nil && proposed.Labels == own.Labels && proposed.List == own.List {
		other, err := g.LocateImages(ctx, proposed.Images[0])
		if err == nil && other[0].First == found[0].First && other[0].Total == found[0].Total {
			return nil
		}
	}
	if !g.AppliesRevision(reading.ResolvedColumns) {
		return nil
	}
	g.splitDirs[data.Val] = found[0]
	return own
}

// describeOnItsOwn returns the source with the table of --val-data, or else the first labelled one of val, test and
// train. It returns nil if detection has a question.
func (g *detector) describeOnItsOwn(ctx context.Context, top filetree.Node) *reading.Source {
	r := dataset.NewReader(g.Path(top.RelPath), reading.Options{Without: g.Options.Without})
	var err error
	if r.Tree, err = filetree.Scan(ctx, r.Dir); err != nil {
		return nil
	}
	r.MarkLetterFolders(r.Tree.Top)
	r.Finder.Images = filetree.AppendEntries(nil, r.RootNode())
	d, err := Describe(r, r.EnclosingFolders())
	if err != nil {
		return nil
	}

	for _, split := range []data.Split{data.Val, data.Test, data.Train} {
		s := d.Splits[split]
		if s == nil || s.Labels == reading.None {
			continue
		}
		hasOneFolder := len(s.Images) == 1 && !strings.Contains(s.Images[0], "*")
		if !hasOneFolder || hasLabelsInNames(s) {
			return nil // selectValidationPart may divide it
		}

		s.Rebase(g.DescriptionPath(top.RelPath))
		if !g.isValDataTable() || s.RowsFile() == g.Options.ValData {
			return s
		}
	}
	return nil
}

// hasTrainingSplit reports whether the images in top have a folder or a table that is named like a training split.
func (g *detector) hasTrainingSplit(top filetree.Node) bool {
	isTrainingTable := func(name string) bool { return tables.SplitOfTable(name) == data.Train }
	for p := top; ; p = p.ImageFolders()[0] {
		splitDirs, _, _ := g.FindSplitFolders(p)
		if splitDirs[data.Train].Folder != nil || slices.ContainsFunc(p.TextFiles, isTrainingTable) {
			return true
		}
		if len(p.ImageFolders()) != 1 {
			return false
		}
	}
}

func hasTextFiles(p filetree.Node) bool {
	return len(p.TextFiles) > 0 || slices.ContainsFunc(p.Folders, func(f *filetree.Folder) bool { return hasTextFiles(p.Child(f)) })
}
