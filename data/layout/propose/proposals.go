package propose

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/inventory"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/lists"
)

// This file enumerates declarations. Trying them removes those that do not open the dataset.

// maxParts is the number of folders side by side above which they are not combined as splits.
const maxParts = 6

// listProposals returns the declarations that the dataset's tables, folders and names allow. Unless withParts is set,
// they use all folders.
func listProposals(ctx context.Context, dir string, o reading.Options, withParts bool) []reading.Alternative {
	m, err := layout.Survey(ctx, dir, o)
	if err != nil {
		return nil
	}
	if m.Containers != nil {
		return proposeJoins(m)
	}

	chain := m.EnclosingFolders()
	root := chain[len(chain)-1]
	var copies, parts []reading.Alternative
	if withParts {
		copies = proposeWithoutCopies(m, root)
		parts = proposeParts(m, root)
	}
	if o.Labels != "" {
		return slices.Concat(proposeSplitColumns(m), proposeJoins(m), proposeSplitFolders(m, root, withParts))
	}

	sets, pairs := proposeTableSets(m, root)
	return slices.Concat(copies, sets, proposeLabelledTests(m, root), proposeTables(m), proposeSplitColumns(m), proposeSplitFolders(m, root, withParts), proposeLevels(root),
		proposeJoins(m), pairs, parts, proposeNames(m))
}

// proposeTables returns each table, and each of its categorical columns.
func proposeTables(m *inventory.Labeler) (alternatives []reading.Alternative) {
	for _, t := range m.SideTables {
		if len(t.OtherColumns(&reading.Source{})) > 0 {
			alternatives = append(alternatives, reading.Choose("labels", t.Name, "the labels in this file"))
		}
	}
	for _, t := range m.SideTables {
		for _, i := range listCategoricalColumns(t) {
			a := reading.Choose("labels", t.Name, "the labels in this column")
			a.Flags = append(a.Flags, reading.Flag{Name: "label-column", Value: t.ColumnName(i)})
			alternatives = append(alternatives, a)
		}
	}
	return alternatives
}

func listCategoricalColumns(t *tables.Table) []int {
	return slices.DeleteFunc(t.OtherColumns(&reading.Source{}), func(i int) bool { return !t.IsCategorical(i) })
}

// proposeSplitColumns returns the split columns of all tables, and the lists that are named for a split.
func proposeSplitColumns(m *inventory.Labeler) (alternatives []reading.Alternative) {
	for _, t := range m.SideTables {
		for _, i := range t.SplitColumns() {
			alternatives = append(alternatives, dataset.ChooseSplits(t.Name+":"+t.ColumnName(i), nil))
		}
	}
	for _, f := range m.Fields {
		if f.Title == "split" && strings.Contains(f.Name, "*") {
			alternatives = append(alternatives, dataset.ChooseSplits(f.Name, nil))
		}
	}
	return alternatives
}

// proposeTableSets returns the tables with equal headers as splits: all that are named for one, and each ordered pair.
func proposeTableSets(m *inventory.Labeler, root filetree.Node) (sets, pairs []reading.Alternative) {
	for _, train := range m.SideTables {
		own := guessSplit(train)
		if own != "" && own != data.Train {
			continue
		}

		set := map[data.Split]*tables.Table{data.Train: train}
		var others []reading.Alternative
		for _, other := range m.SideTables {
			if other == train || !slices.Equal(other.Header, train.Header) || other.Width != train.Width {
				continue
			}
			split := guessSplit(other)
			if own != "" && split != "" && tables.VariantName(other.Name) == tables.VariantName(train.Name) {
				set[split] = other
			} else if split != data.Train {
				others = append(others, describeTables(m, root, map[data.Split]*tables.Table{data.Train: train, data.Val: other})...)
			}
		}
		if len(set) > 1 {
			sets = append(sets, describeTables(m, root, set)...)
		} else {
			pairs = append(pairs, others...)
		}
	}
	return sets, pairs
}

// proposeLabelledTests returns class folders for training, with a table that labels the only other folder.
func proposeLabelledTests(m *inventory.Labeler, root filetree.Node) (alternatives []reading.Alternative) {
	for _, t := range m.SideTables {
		split := guessSplit(t)
		own := findFolder(m, root, t, split)
		others := slices.DeleteFunc(root.ImageFolders(), func(f filetree.Node) bool { return f.RelPath == own.RelPath })
		if split == "" || split == data.Train || own.RelPath == root.RelPath || len(others) != 1 {
			continue
		}

		d := reading.Description{Splits: map[data.Split]*reading.Source{
			data.Train: {Images: []string{m.DescriptionPath(others[0].SkipAllWrappers().RelPath)}, Labels: reading.ByFolders},
			split:      {Images: []string{m.DescriptionPath(own.RelPath)}, Labels: t.Name},
		}}
		alternatives = append(alternatives, reading.Alternative{Keys: d.String(), Meaning: fmt.Sprintf("%s is %s", t.Name, split)})
	}
	return alternatives
}

// guessSplit returns the split that the name of a table or of its folder suggests, or "".
func guessSplit(t *tables.Table) data.Split {
	return cmp.Or(tables.SplitOfTable(t.Name), naming.GuessSplit(naming.Stem(t.Name)), naming.GuessSplit(path.Base(t.Folder)))
}

// describeTables returns the description in which each table labels its split, and that in which it only selects images in class folders.
func describeTables(m *inventory.Labeler, root filetree.Node, set map[data.Split]*tables.Table) (alternatives []reading.Alternative) {
	labeled := reading.Description{Splits: map[data.Split]*reading.Source{}}
	listed := reading.Description{Splits: map[data.Split]*reading.Source{}}
	var meanings []string
	for _, split := range naming.SplitNames() {
		t := set[split]
		if t == nil {
			continue
		}
		images := []string{m.DescriptionPath(findFolder(m, root, t, split).RelPath)}
		labeled.Splits[split] = &reading.Source{Images: images, Labels: t.Name}
		listed.Splits[split] = &reading.Source{Images: images, Labels: reading.ByParent, List: t.Name}
		meanings = append(meanings, fmt.Sprintf("%s is %s", t.Name, split))
	}

	meaning := strings.Join(meanings, ", ")
	columns := set[data.Train].OtherColumns(&reading.Source{})
	if i := slices.IndexFunc(root.TextFiles, tables.IsClassFile); i >= 0 && slices.ContainsFunc(columns, set[data.Train].HasNumbers) {
		labeled.Classes = []string{m.DescriptionPath(path.Join(root.RelPath, root.TextFiles[i]))}
	}
	if len(columns) > 0 {
		alternatives = append(alternatives, reading.Alternative{Keys: labeled.String(), Meaning: meaning})
	}
	return append(alternatives, reading.Alternative{Keys: listed.String(), Meaning: meaning + "; the folders are the classes"})
}

// findFolder returns the folder in root that has all images of a table of a split, or else root. Of several, it
// returns the one that is named for that split, or has as many images as the table.
func findFolder(m *inventory.Labeler, root filetree.Node, t *tables.Table, split data.Split) filetree.Node {
	folders := slices.DeleteFunc(root.ImageFolders(), func(f filetree.Node) bool {
		return slices.ContainsFunc(t.Sample, func(row []string) bool {
			return t.FindImage(m.Reader, row, max(t.ImageColumn, t.ImageCandidates[0]), filetree.Query{Scope: f.ContainsImage}) == filetree.Outside
		})
	})
	for _, isMeant := range []func(filetree.Node) bool{
		func(f filetree.Node) bool { return naming.GuessSplit(f.DisplayName()) == split },
		func(f filetree.Node) bool { return f.Total == t.Rows },
		func(f filetree.Node) bool { return len(folders) == 1 },
	} {
		if i := slices.IndexFunc(folders, isMeant); i >= 0 {
			return folders[i]
		}
	}
	return root
}

// proposeSplitFolders returns the folders in root as splits and, if withValData is set, each as the validation split if it
// has the classes of another.
func proposeSplitFolders(m *inventory.Labeler, root filetree.Node, withValData bool) (alternatives []reading.Alternative) {
	folders := root.ImageFolders()
	if a, ok := dataset.SuggestGuessedSplits(folders); ok {
		alternatives = append(alternatives, a)
	}
	if a, ok := dataset.SuggestSplitsInNames(folders); ok {
		alternatives = append(alternatives, a)
	}

	parts := listParts(root)
	for _, f := range parts {
		classes := listNames(f.SkipAllWrappers().ImageFolders())
		sharesClass := slices.ContainsFunc(folders, func(other filetree.Node) bool {
			names := append(listNames(other.SkipAllWrappers().ImageFolders()), other.DisplayName())
			return other != f && slices.ContainsFunc(names, func(name string) bool { return slices.Contains(classes, name) })
		})
		hasTable := slices.ContainsFunc(m.SideTables, func(t *tables.Table) bool { return strings.HasPrefix(t.Name, f.RelPath+"/") })
		isTraining := naming.ParseSplitName(f.DisplayName()) == data.Train
		if withValData && m.Options.ValData == "" && !isTraining && (sharesClass || hasTable) {
			alternatives = append(alternatives, reading.Choose("val-data", f.RelPath, "validate on "+f.RelPath))
		}
	}
	return alternatives
}

// listParts returns the few folders in root that may be datasets of their own, the smallest first.
func listParts(root filetree.Node) []filetree.Node {
	folders := root.ImageFolders()
	parts := slices.DeleteFunc(slices.Clone(folders), func(f filetree.Node) bool { return f.Total == len(f.Images) && len(f.TextFiles) == 0 })
	if len(folders) < 2 || len(parts) > maxParts {
		return nil
	}
	slices.SortStableFunc(parts, func(a, b filetree.Node) int { return a.Total - b.Total })
	return parts
}

// proposeWithoutCopies returns the filters that leave out a folder in root which is named like masks or a copy.
func proposeWithoutCopies(m *inventory.Labeler, root filetree.Node) (alternatives []reading.Alternative) {
	folders := root.ImageFolders()
	for _, f := range folders {
		isNamed := naming.IsNamedLikeMasks(f.DisplayName()) || naming.HasMatchingWord(f.DisplayName(), naming.CopyWord)
		if isNamed && len(folders) > 1 {
			alternatives = append(alternatives, m.ChooseToLeaveOut(f))
		}
	}
	return alternatives
}

// proposeParts returns the filters that use one folder in root alone, leave out one that is unlike the others, or keep one of
// the folders that each class has, as with images and masks.
func proposeParts(m *inventory.Labeler, root filetree.Node) (alternatives []reading.Alternative) {
	folders := root.ImageFolders()
	parts := listParts(root)
	for _, f := range folders {
		isUnlike := len(parts) == 1 && f == parts[0] || len(parts) == len(folders)-1 && !slices.Contains(parts, f)
		if len(folders) > 1 && (isUnlike || naming.StructuralName.MatchString(f.DisplayName()) && len(folders) <= maxParts) {
			alternatives = append(alternatives, m.ChooseToLeaveOut(f))
		}
	}
	for _, f := range slices.Backward(parts) {
		alternatives = append(alternatives, m.ChooseOnly(f))
	}

	for level := listSubfolders(folders); len(level) > 0; level = listSubfolders(level) {
		names := listNames(level)
		for _, f := range level[:len(names)] {
			isRepeated := len(names) > 1 && len(names) <= 3 && len(level) > len(names)
			if isRepeated && naming.IsMetadataName(f.DisplayName()) {
				alternatives = append(alternatives, m.ChooseOnly(f))
			}
		}
	}
	return alternatives
}

func listSubfolders(folders []filetree.Node) (inner []filetree.Node) {
	for _, f := range folders {
		inner = append(inner, f.ImageFolders()...)
	}
	return inner
}

func listNames(folders []filetree.Node) []string {
	return slices.Compact(slices.Sorted(slices.Values(lists.Map(folders, func(f filetree.Node) string { return f.DisplayName() }))))
}

// proposeLevels returns each level of folders as the classes, and the last two together.
func proposeLevels(root filetree.Node) []reading.Alternative {
	if len(root.ImageFolders()) == 0 {
		return nil
	}
	alternatives := []reading.Alternative{
		reading.Choose("labels", reading.ByFolders, "the classes are the outermost folders"),
		reading.Choose("labels", reading.ByParent, "the classes are the folders that contain the images"),
	}

	var last []filetree.Node
	for level := root.ImageFolders(); len(level) > 0; level = listSubfolders(level) {
		isInner := level[0].Depth() > root.Depth()+1 && len(listSubfolders(level)) > 0
		if isInner && len(listNames(level)) > 1 {
			alternatives = append(alternatives, reading.Choose("labels", reading.FolderLevelName(level[0].Depth()), "the classes are this level of folders"))
		}
		last = level
	}
	levels := last[0].Depth() - root.Depth() - min(dataset.CountSplitFolders(root), 1)
	if levels > 1 && len(listNames(last)) < len(last) {
		alternatives = append(alternatives, reading.Choose("labels", `([^/]+/[^/]+)/[^/]+$`, "each folder that contains images is a class of its own"))
	}
	return alternatives
}

// proposeJoins returns each key of the tables that name no images, with each of their categorical columns as the labels or the splits.
func proposeJoins(m *inventory.Labeler) (alternatives []reading.Alternative) {
	const maxFiles = 8
	for _, file := range m.OtherFiles[:min(len(m.OtherFiles), maxFiles)] {
		t := m.ReadJoinedTable(file)
		split := tables.SplitOfTable(file)
		if t == nil || tables.IsClassFile(file) {
			continue
		}

		var roles []reading.Alternative
		for i := range min(t.NumColumns(), tables.MaxColumns) {
			field := file + ":" + t.ColumnName(i)
			if naming.HasMatchingWord(t.Title(i), naming.SplitWord) || slices.Contains(t.SplitColumns(), i) {
				roles = append(roles, dataset.ChooseSplits(field, nil))
			} else if m.Options.Labels == "" && (split == "" || split == data.Train) && t.HasSeveralValues(i) && len(t.ValueCounts(i)) < len(t.Sample) {
				roles = append(roles, reading.Choose("labels", field, "the labels in this column"))
			}
		}
		if field, _ := m.NameSplitList(file); field != "" && split != data.Train {
			roles = append(roles, dataset.ChooseSplits(field, nil))
		}
		if roles == nil {
			continue
		}

		for _, join := range m.ListJoins(file) {
			for _, role := range roles {
				alternatives = append(alternatives, answer{Alternative: join}.extend(role).Alternative)
			}
		}
	}
	return alternatives
}

// proposeNames returns the parts of the file names and the fields of sidecars whose values repeat.
func proposeNames(m *inventory.Labeler) (alternatives []reading.Alternative) {
	// The patterns match cat.1.jpg or hot_dog_12.jpg, 12_hot_dog.jpg, 12_0.jpg, and class_0_12.jpg.
	for _, labels := range []string{
		`^(.*\pL)[._ -]*\(?\d+\)?\.`, reading.PrefixField, reading.SuffixField, `^\d+[_ -](.+)\.[^.]+$`, `[_ -](\d+)\.[^.]+$`, `^(.+)[._ -]\(?\d+\)?\.[^.]+$`,
	} {
		re := regexp.MustCompile(labels)
		var sample []dataset.Span
		for _, i := range dataset.SampleIndices(len(m.Finder.Images), dataset.SampleImages) {
			value, _ := tables.ExtractLabel(re, path.Base(m.Finder.Images[i].Name))
			if reading.IsPathField(labels) {
				value = reading.PathValue(labels, m.Finder.Images[i].Name)
			}
			if value != "" {
				sample = append(sample, dataset.Span{First: i, Count: 1, Value: value})
			}
		}
		if hasRepeatedValues(sample) {
			alternatives = append(alternatives, reading.Choose("labels", labels, "the classes are in the file names"))
		}
	}

	for _, f := range m.Fields {
		if !reading.IsSidecarField(f.Name) {
			continue
		}
		if sample, _ := f.Sample(); hasRepeatedValues(sample) { // it never fails
			alternatives = append(alternatives, reading.Choose("labels", f.Name, "the labels are in a file next to each image"))
		}
	}
	return alternatives
}

func hasRepeatedValues(sample []dataset.Span) bool {
	values := len(dataset.DistinctValues(sample))
	return values > 1 && 2*values <= len(sample)
}
