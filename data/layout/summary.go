package layout

import (
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"mp/data"
	"mp/data/archive"
	"mp/data/layout/dataset"
	"mp/data/layout/detect"
	"mp/data/layout/filetree"
	"mp/data/layout/inventory"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/internal/plain"
	"mp/internal/quantity"
	"mp/internal/textfile"
)

// noteSimilarClasses adds a note for class names that differ only in case, punctuation or a plural s, such as
// "Dog" and "dog", or "sea lion" and sea_lion.
func noteSimilarClasses(s *dataset.Summary, classes []string) {
	seen := make(map[string]string, len(classes))
	separators := strings.NewReplacer("_", " ", "-", " ")
	var pairs []string
	for _, name := range classes {
		folded := separators.Replace(strings.Trim(textfile.Fold(name), ".,;:!? "))
		if len(folded) > 3 {
			folded = strings.TrimSuffix(folded, "s")
		}
		if first, twice := seen[folded]; !twice {
			seen[folded] = name
		} else if first != name {
			pairs = append(pairs, first+" and "+name)
		}
	}

	if len(pairs) > 0 {
		s.AddNote("%s are two classes; if they are one class, give them the same name", pairs[0])
	}
	if len(pairs) > 1 {
		s.AddNote("so are %s", plain.JoinTruncated(pairs[1:], naming.MaxListedNames))
	}
}

// summarize records how the description was applied, and which images, rows and files were skipped.
// unassigned has the indices of the images without a split.
func summarize(m *inventory.Labeler, classes []string, unassigned []int) {
	s := &m.Summary
	train := m.Description.Primary()

	for _, split := range naming.SplitNames() {
		from := m.Description.Splits[split]
		if from == nil {
			continue
		}
		hasOwnLabels := from.Labels != train.Labels && from.Labels != reading.None
		if from == train {
			s.Layout = summarizeSource(from)
		} else if from.RowsFile() != "" || hasOwnLabels {
			s.Layout += fmt.Sprintf("; %s: %s", split, summarizeSource(from))
		}
	}

	if m.Description.Splits[data.Train] == nil {
		s.Layout += ", and no images to train on"
	}
	if m.Containers != nil {
		s.Layout = m.Containers.Summary
		if train.Labels != reading.Embedded {
			s.Layout += ", labels in " + train.Labels
		}
		s.Layout += describeColumns(&reading.Source{SplitColumn: train.SplitColumn, GroupColumn: train.GroupColumn})
	} else if m.KnownName != "" {
		s.Layout = m.KnownName + ": " + s.Layout
	} else if s.FromFile {
		s.Layout = naming.DescriptionFile + ": " + s.Layout
	}

	var loose, unlisted, outsideSplits, filtered inventory.FaultCounter
	val := m.Description.Splits[data.Val]
	embedsVal := val != nil && val.Embedded != nil
	for _, e := range m.FilteredOut.Images {
		if !embedsVal || !m.IsInValData(e.Name) {
			filtered.Add("%s", e.Name)
		}
	}

	var tables, folders []*reading.Source
	for _, from := range m.Description.Splits {
		if from.RowsFile() != "" {
			tables = append(tables, from)
		} else {
			folders = append(folders, from)
		}
	}
	inTables := m.ImageMask(tables...)
	inFolders := m.ImageMask(folders...)

	for _, i := range unassigned {
		switch {
		case m.Exclusions[i] == inventory.Unlabeled: // counted in NoLabel
		case m.Exclusions[i] != inventory.Included:
			filtered.Add("%s", m.Finder.Images[i].Name)
		case inFolders[i]:
			loose.Add("%s", m.Finder.Images[i].Name)
		case inTables[i]:
			unlisted.Add("%s", m.Finder.Images[i].Name)
		default:
			outsideSplits.Add("%s", m.Finder.Images[i].Name)
		}
	}

	for _, c := range []struct {
		inventory.FaultCounter
		noun, why string
	}{
		{filtered, "image", "filtered out"},
		{loose, "image", "outside the class folders"},
		{outsideSplits, "image", "outside the folders of the splits"},
		{m.NoLabel, "listed image", "without a label"},
		{m.Conflicts, "image", "with two labels"},
		{m.InvalidRows, "line", "without a valid image path"},
		{m.NotFound, "listed image", "not found"},
		{unlisted, "image", "not in any list"},
	} {
		if c.Count > 0 {
			s.SkippedImages += c.Count
			s.AddSkipped("%s %s, such as %s", quantity.Count(c.Count, c.noun), c.why, c.Example)
		}
	}

	if e := m.Overlaps; e.Count > 0 {
		s.AddNote("%s, such as %s, are listed for training and for another split, and are not trained on", quantity.Count(e.Count, "image"), e.Example)
	}
	if e := m.Relabeled; e.Count > 0 {
		s.AddWarning("another table has other labels than the training split for %s, such as %s: if it lists other images of the same names, "+
			"put it in their folder, and pass that", quantity.Count(e.Count, "image"), e.Example)
	}
	if len(m.Filter) > 0 && filtered.Count == 0 {
		s.AddNote("the filter %s leaves out no image", reading.FormatFilter(m.Filter))
	}
	if numbers := naming.ParseIndices(classes); train.Labels == reading.ByFolders && !slices.IsSorted(numbers) {
		i := 0
		for numbers[i] <= numbers[i+1] {
			i++
		}
		s.AddNote("the class folders are sorted as text, as in torchvision, so %s has the index %d; "+
			"for a network whose outputs follow the numbers, pad the names with zeros", classes[i], i)
	}

	countUnused(m.Reader, m.RootNode())
	discountClassFile(m)
	addSkippedFiles(s, m.Tree.Skipped)
	noteSimilarClasses(s, classes)
}

// summarizeSource describes the files and columns that s uses.
func summarizeSource(s *reading.Source) string {
	in := ""
	if !slices.Equal(s.Images, []string{"."}) {
		in = " in " + plain.JoinTruncated(s.Images, 3)
	}

	text := map[string]string{
		reading.ByFolders: "a folder for each class" + in,
		reading.ByParent:  "the parent folder of each image" + in,
		reading.None:      "unlabelled images" + in,
		reading.Embedded:  "labelled images" + in,
	}[s.Labels]
	if reading.IsTable(s.Labels) {
		text = "images listed in " + s.Labels
	} else if reading.IsFieldName(s.Labels) {
		text = "images" + in + " labelled by their " + s.Labels
	} else if text == "" {
		text = "file names" + in + " that match " + s.Labels
	}

	if s.List != "" {
		text += ", selected by " + s.List
	}
	return text + describeColumns(s)
}

// describeColumns lists the columns of s in parentheses, or returns "".
func describeColumns(s *reading.Source) string {
	var columns []string
	for _, c := range [][2]string{
		{"image", s.ImageColumn}, {"label", plain.JoinTruncated(s.LabelColumn, 3)}, {"split", s.SplitColumn}, {"group", s.GroupColumn},
	} {
		if c[1] != "" && c[1] != reading.None {
			columns = append(columns, c[0]+"="+c[1])
		}
	}
	if columns == nil {
		return ""
	}
	return " (columns " + strings.Join(columns, ", ") + ")"
}

// countUnused adds to r.Tree.Skipped the tables and archives in and below p that contribute nothing
// to the dataset.
func countUnused(r *dataset.Reader, p filetree.Node) {
	for _, name := range p.TextFiles {
		if name = path.Join(p.RelPath, name); naming.IsSpreadsheet(name) {
			r.Tree.Skipped[naming.OtherFile].Add(name)
		} else if !r.Used[r.Path(name)] && path.Base(name) != naming.DescriptionFile {
			r.Tree.Skipped[naming.TextFile].Add(name)
		}
	}
	for _, name := range p.Archives {
		if !slices.ContainsFunc(p.Folders, func(f *filetree.Folder) bool { return f.Name == name+archive.UnpackedSuffix }) {
			r.Tree.Skipped[naming.ArchiveFile].Add(path.Join(p.RelPath, name))
		}
	}
	for _, f := range p.Folders {
		countUnused(r, p.Child(f))
	}
}

// discountClassFile keeps a class file that the scan has skipped for its extension, such as obj.names, from being
// reported as skipped. It must stay if it is the only example of several files.
func discountClassFile(m *inventory.Labeler) {
	if len(m.Description.Classes) != 1 {
		return
	}
	name := m.Description.Classes[0]
	skipped := &m.Tree.Skipped[naming.OtherFile]
	wasSkipped := filepath.IsLocal(name) && naming.KindOf(path.Base(name)) == naming.OtherFile && m.Used[m.Path(name)]
	if wasSkipped && skipped.Files > 0 && (skipped.Files == 1 || skipped.Example != name) {
		skipped.Files--
	}
}

// addSkippedFiles reports the files that are not used, by kind.
func addSkippedFiles(s *dataset.Summary, skipped [naming.NumFileKinds]filetree.SkippedFiles) {
	s.SkippedImages += skipped[naming.HEIFFile].Files + skipped[naming.MisnamedImage].Files
	if l := skipped[naming.HEIFFile]; l.Files > 0 {
		s.AddSkipped("%s, such as %s: %s", quantity.Count(l.Files, "HEIC or AVIF photograph"), l.Example, detect.HEIFAdvice)
	}
	if l := skipped[naming.MisnamedImage]; l.Files > 0 {
		s.AddSkipped("%s", detect.DescribeMisnamed(l))
	}
	if l := skipped[naming.OtherFile]; l.Files > 0 {
		s.AddSkipped("%s, such as %s", quantity.Count(l.Files, "other file"), l.Example)
	}

	for _, k := range []struct {
		kind naming.FileKind
		what string
	}{
		{naming.TextFile, "unused text file"},
		{naming.ArchiveFile, "unopened archive"},
		{naming.BrokenLink, "broken or circular link"},
		{naming.SystemFile, "hidden or system item"},
	} {
		if l := skipped[k.kind]; l.Files > 0 {
			s.AddSkipped("%s, such as %s", quantity.Count(l.Files, k.what), l.Example)
		}
	}
}

// Summary returns lines that summarise how the dataset was interpreted: its layout, classes,
// images per class, the origin of the validation images, and the skipped files.
func (r *Root) Summary() []string {
	lines, _ := Remember(r, "summary", func() ([]string, error) { return r.formatSummary(), nil })
	return lines
}

// BriefSummary is Summary without the layout and the image sizes.
func (r *Root) BriefSummary() []string {
	return slices.DeleteFunc(r.Summary(), func(line string) bool {
		return strings.HasPrefix(line, titleLayout) || strings.HasPrefix(line, titleSizes)
	})
}

// Skipped describes the files and rows that are not used, in one printable line for each reason.
func (r *Root) Skipped() []string {
	var absent inventory.FaultCounter
	if r.isUnscanned() || len(r.missing) > 0 { // otherwise the entries need not be loaded
		_, absent = r.listExisting()
	}
	lines := r.describeSkipped(absent)
	for i, line := range lines {
		lines[i] = plain.Escape(line)
	}
	return lines
}

// describeSkipped returns a line about the absent images, if any, followed by what the layout excludes.
func (r *Root) describeSkipped(absent inventory.FaultCounter) []string {
	var lines []string
	if absent.Count > 0 {
		images := quantity.Count(absent.Count, "listed image")
		lines = append(lines, fmt.Sprintf("%s missing, such as %s; each counts as unreadable (--skip-bad)", images, absent.Example))
	}
	return append(lines, r.summary.Skipped...)
}

// listExisting returns each split's entries whose files exist, and counts the others.
func (r *Root) listExisting() (existing map[data.Split][]data.Entry, absent inventory.FaultCounter) {
	existing = map[data.Split][]data.Entry{}
	for _, split := range naming.SplitNames() {
		entries, err := r.Entries(split)
		if err != nil {
			continue
		}
		before := absent
		existing[split] = r.removeMissing(entries, &absent)
		if split == data.Val && r.summary.Validation == sampledNote {
			absent = before // they are also training images
		}
	}
	return existing, absent
}

func (r *Root) formatSummary() []string {
	classes := r.ClassNames()
	existing, absent := r.listExisting()

	lines := []string{
		fmt.Sprintf("%-12s%s", titleLayout, r.summary.Layout),
		"classes     " + fmt.Sprintf("%d: %s", len(classes), plain.JoinTruncated(classes, naming.MaxListedNames)),
	}
	if entries, ok := existing[data.Train]; ok {
		lines = append(lines, "training    "+r.describeClassSizes(entries))
	}
	if entries, ok := existing[data.Val]; ok {
		line := "validation  " + r.describeClassSizes(entries)
		if r.summary.Validation != "" {
			line += "; " + r.summary.Validation
		}
		lines = append(lines, line)
	}

	if test := r.describeTest(existing); test != "" {
		lines = append(lines, "test        "+test)
	}

	notes := r.summary.Notes
	if entries := existing[append(r.Splits(), data.Train)[0]]; len(entries) > 0 {
		notes = slices.Concat(notes, r.noteMultiFrame(entries))
		for i, at := range slices.Compact([]int{0, len(entries) / 2, len(entries) - 1}) {
			if e := entries[at]; e.Label >= 0 {
				lines = append(lines, fmt.Sprintf("%-12s%s: %s", []string{"examples", "", ""}[i], e.Name, classes[e.Label]))
			}
		}
	}

	if entries, ok := existing[data.Train]; ok {
		if sizes := r.describeSizes(entries); sizes != "" {
			lines = append(lines, fmt.Sprintf("%-12s%s", titleSizes, sizes))
		}
	}

	for _, more := range []struct {
		title string
		lines []string
	}{{"left out", r.describeSkipped(absent)}, {"note", notes}} {
		for i, line := range more.lines {
			if i > 0 {
				more.title = ""
			}
			lines = append(lines, fmt.Sprintf("%-12s%s", more.title, line))
		}
	}

	for i, line := range lines {
		lines[i] = plain.Escape(line)
	}
	return lines
}

// describeTest summarises the test split among the existing images, or returns "".
func (r *Root) describeTest(existing map[data.Split][]data.Entry) string {
	test := existing[data.Test]
	labeled := slices.DeleteFunc(slices.Clone(test), func(e data.Entry) bool { return e.Label < 0 })
	switch {
	case r.ValidatesOnTest() && len(existing[data.Train]) > 0:
		return "used for validation, but not to select weights; --val-split 10% holds out training images instead"
	case len(test) == 0:
		return ""
	case len(labeled) == 0:
		return quantity.Count(len(test), "image") + " without labels"
	}

	text := r.describeClassSizes(labeled)
	if unlabeled := len(test) - len(labeled); unlabeled > 0 {
		text += fmt.Sprintf(", and %d without a label", unlabeled)
	}
	return text + "; from " + filetree.RelativePath(r.dir, r.Origin(data.Test))
}

// maxCheckedEntries is the size of a MiniPlaces list above which its files are looked for only if
// some of a sample are missing.
const maxCheckedEntries = 200_000

// isUnscanned reports whether the dataset was opened without looking for its files, so that r.missing is unknown.
func (r *Root) isUnscanned() bool {
	_, ok := r.layout.(*miniPlaces)
	return ok
}

// removeMissing returns the entries whose files exist, and counts the others in absent.
func (r *Root) removeMissing(entries []data.Entry, absent *inventory.FaultCounter) []data.Entry {
	isMissing := func(name string) bool { return r.missing[name] }
	if r.isUnscanned() {
		lacksFile := func(i int) bool { return !filetree.IsFile(r.Path(entries[i].Name)) }
		if len(entries) > maxCheckedEntries && !slices.ContainsFunc(dataset.SampleIndices(len(entries), dataset.SampleImages), lacksFile) {
			return entries
		}
		isMissing = newAbsenceTest(r.Path)
	} else if len(r.missing) == 0 {
		return entries
	}

	return slices.DeleteFunc(slices.Clone(entries), func(e data.Entry) bool {
		if !isMissing(e.Name) {
			return false
		}
		absent.Add("%s", e.Name)
		return true
	})
}

// newAbsenceTest returns a function that reports whether an image's file is missing. It lists each
// folder once, which is much faster than a stat for each file.
func newAbsenceTest(pathOf func(name string) string) func(name string) bool {
	listings := map[string]map[string]bool{}
	return func(name string) bool {
		dir, base := path.Split(name)
		if listings[dir] == nil {
			listings[dir] = map[string]bool{}
			_ = filetree.ReadFolder(filepath.Dir(pathOf(name)), func(name string, _ byte) error {
				listings[dir][name] = true
				return nil
			})
		}
		return !listings[dir][base] && !filetree.IsFile(pathOf(name))
	}
}

// describeClassSizes formats the number of entries, in total and per class.
func (r *Root) describeClassSizes(entries []data.Entry) string {
	counts := make([]int, len(r.classes))
	for _, e := range entries {
		if e.Label >= 0 {
			counts[e.Label]++
		}
	}
	slices.Sort(counts)

	text := quantity.Count(len(entries), "image")
	smallest := counts[0]
	largest := counts[len(counts)-1]
	if smallest == largest {
		return fmt.Sprintf("%s, %s per class", text, quantity.Thousands(largest))
	}
	return fmt.Sprintf("%s, %s to %s per class, median %s",
		text, quantity.Thousands(smallest), quantity.Thousands(largest), quantity.Thousands(counts[len(counts)/2]))
}
