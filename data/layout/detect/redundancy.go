package detect

import (
	"cmp"
	"context"
	"maps"
	"path"
	"slices"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/lists"
	"mp/internal/textfile"
)

// This file compares a table with the class folders.

// placement is the class and the split that the folders give an image.
type placement struct {
	class string
	split data.Split // empty without split folders
}

// isRedundant reports whether t only repeats the class folders of d.
func (g *detector) isRedundant(t *tables.Table, d reading.Description) bool {
	placements := make([]placement, len(g.Finder.Images))
	for split, s := range d.Splits {
		if len(g.splitDirs) == 0 && s.Labels == reading.ByFolders {
			split = ""
		}
		for _, dir := range g.locate(s) {
			switch s.Labels {
			case reading.ByFolders:
				place(placements, dir, split)
			case reading.None:
			default: // CLASS/SPLIT, unless the labels are from a table
				class := naming.NormalizeName(naming.DisplayName(path.Base(path.Dir(dir.RelPath))))
				for i := 0; i < dir.Total && !reading.IsTable(s.Labels); i++ {
					placements[dir.First+i] = placement{class: class, split: split}
				}
			}
		}
	}

	if t.NumColumns() == 1 {
		return t.Rows >= g.root.Total // a list of all images
	}
	return g.repeatsFolders(t, placements, g.root, t.SplitColumns())
}

// equalsClassFolders reports whether the labels of t, a table of the images in dir, correspond to their class folders.
func (g *detector) equalsClassFolders(t *tables.Table, dir filetree.Node) bool {
	placements := make([]placement, len(g.Finder.Images))
	if dir == g.root && len(g.splitDirs) > 0 {
		for _, p := range g.splitDirs {
			place(placements, g.findClassParent(p), "")
		}
	} else {
		place(placements, g.findClassParent(dir), "")
	}
	return g.repeatsFolders(t, placements, dir, nil)
}

func place(placements []placement, parent filetree.Node, split data.Split) {
	for _, c := range dataset.ClassesIn(parent) {
		for i := range c.Total {
			placements[c.First+i] = placement{class: c.Name, split: split}
		}
	}
}

// locate returns the folders of a source that g has described.
func (g *detector) locate(s *reading.Source) (folders []filetree.Node) {
	for _, name := range s.Images {
		found, _ := g.LocateImages(context.Background(), name) // they have been scanned
		folders = append(folders, found...)
	}
	return folders
}

// repeatsFolders reports whether a column of t corresponds one to one to the classes of the images that it names in dir,
// and whether the split columns agree with the folders. If columns are titled like labels, it must be one of those.
func (g *detector) repeatsFolders(t *tables.Table, placements []placement, dir filetree.Node, splitColumns []int) bool {
	if own, ok := g.splitDirs[cmp.Or(g.findSplitOf(t), tables.SplitOfTable(t.Name))]; ok && dir == g.root {
		dir = own
	} else if splitColumns != nil || !isStandard(t) {
		if split := tables.SplitOfTable(t.Name); split != "" && split != data.Train {
			return false // its name assigns a split that the folders do not
		}
	}

	isFolder := map[string]bool{}
	for _, p := range placements {
		isFolder[p.class] = true
	}
	pairings := lists.Map(g.listClassColumns(t), func(columns []int) *pairing {
		return &pairing{columns: columns, classes: map[string]string{}, values: map[string]string{}}
	})

	_ = t.ForEachRecord(func(_ int, cells []string) error { // parsing has reported errors
		q := filetree.Query{Scope: dir.ContainsImage}
		for _, i := range t.SplitColumns() {
			q.Split = tables.ParseSplitValue(tables.CellAt(cells, i), t.Title(i), nil)
		}
		at := t.FindImage(g.Reader, cells, findImageColumn(t), q)
		if at == filetree.Missing {
			return nil
		}

		if at < 0 || splitColumns != nil && (q.Split == "" || q.Split != placements[at].split) {
			pairings = nil
			return textfile.ErrStop
		}
		pairings = slices.DeleteFunc(pairings, func(p *pairing) bool {
			value, err := t.RowLabel(cells, p.columns, nil)
			value = naming.NormalizeName(value)
			class := placements[at].class
			if class == "" {
				return !tables.IsMissing(value)
			}
			namesOtherFolder := isFolder[value] && value != class && !naming.IsDigits(value)
			return err != nil || namesOtherFolder || !p.add(value, class)
		})
		return nil
	})

	// Any constant column corresponds to a single folder.
	isInClassFolder := t.Folder != "" && isFolder[naming.NormalizeName(path.Base(t.Folder))]
	return slices.ContainsFunc(pairings, func(p *pairing) bool {
		isNamed := slices.ContainsFunc(slices.Collect(maps.Keys(p.classes)), func(value string) bool { return isFolder[value] })
		return len(p.classes) > 1 || isNamed || isInClassFolder
	})
}

// listClassColumns returns the columns that may stand for the class folders. One-hot columns count as one.
func (g *detector) listClassColumns(t *tables.Table) [][]int {
	if columns := t.FindLabelColumns(&g.flags); len(columns) > 1 {
		return [][]int{columns}
	}
	others := slices.DeleteFunc(t.OtherColumns(&g.flags), func(i int) bool { return naming.IsMetadataTitle(t.Title(i)) })
	titled := slices.DeleteFunc(slices.Clone(others), func(i int) bool { return !naming.HasMatchingWord(t.Title(i), naming.LabelWord) })
	if len(titled) > 0 {
		others = titled
	}
	return slices.Collect(slices.Chunk(others, 1))
}

// pairing is a one-to-one correspondence between the values of a column and the class folders.
type pairing struct {
	columns []int
	classes map[string]string // by value
	values  map[string]string // by class
}

// add reports whether a pair is consistent with the earlier ones.
func (p *pairing) add(value, class string) bool {
	if tables.IsMissing(value) {
		return true
	}
	p.classes[value] = cmp.Or(p.classes[value], class)
	p.values[class] = cmp.Or(p.values[class], value)
	return p.classes[value] == class && p.values[class] == value
}
