package layout

import (
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"mp/data"
	"mp/data/archive"
	"mp/internal/plain"
	"mp/internal/textfile"
)

// readSummary collects the information shown to the user about how a dataset was interpreted.
type readSummary struct {
	layout     string
	fromFile   bool     // the description comes from dataset.yaml
	validation string   // origin of the validation images
	skipped    []string // skipped files and rows, with reasons
	notes      []string
	fields     []Field
	rules      []string // the names of the rules that matched
}

func (s *readSummary) addNote(format string, args ...any) {
	s.notes = append(s.notes, fmt.Sprintf(format, args...))
}

func (s *readSummary) addSkipped(format string, args ...any) {
	s.skipped = append(s.skipped, fmt.Sprintf(format, args...))
}

// noteSimilarClasses adds a note for class names that differ only in case, punctuation or a plural s, such as
// "Dog" and "dog", or "sea lion" and sea_lion.
func (s *readSummary) noteSimilarClasses(classes []string) {
	seen, separators := make(map[string]string, len(classes)), strings.NewReplacer("_", " ", "-", " ")
	var pairs []string
	for _, name := range classes {
		folded := separators.Replace(strings.Trim(textfile.Fold(name), ".,;:!? "))
		if len(folded) > 3 {
			folded = strings.TrimSuffix(folded, "s")
		}
		if first, twice := seen[folded]; twice {
			pairs = append(pairs, first+" and "+name)
		} else {
			seen[folded] = name
		}
	}
	if len(pairs) > 0 {
		s.addNote("%s are two classes; if they are one class, give them the same name", pairs[0])
	}
	if len(pairs) > 1 {
		s.addNote("so are %s", plain.JoinTruncated(pairs[1:], maxListedNames))
	}
}

// summarize records how the description was applied, and which images, rows and files were skipped.
func (m *labeler) summarize(classes []string) {
	s, train := &m.summary, m.d.primary()
	for _, split := range splitNames() {
		from := m.d.splits[split]
		if from == nil {
			continue
		}
		hasOwnLabels := from.labels != train.labels && from.labels != none
		if from == train {
			s.layout = from.summary()
		} else if from.rowsFile() != "" || hasOwnLabels {
			s.layout += fmt.Sprintf("; %s: %s", split, from.summary())
		}
	}
	if m.d.splits[data.Train] == nil {
		s.layout += ", and no images to train on"
	}
	if m.containers != nil {
		if s.layout = m.containers.Summary; train.labels != embedded {
			s.layout += ", labels in " + train.labels
		}
		s.layout += (&source{splitColumn: train.splitColumn, groupColumn: train.groupColumn}).describeColumns()
	} else if m.knownName != "" {
		s.layout = m.knownName + ": " + s.layout
	} else if s.fromFile {
		s.layout = DescriptionFile + ": " + s.layout
	}
	var loose, unlisted, outsideSplits, filtered faultCounter
	for _, e := range m.filteredOut.images {
		filtered.add("%s", e.Name)
	}
	var tables, folders []*source
	for _, from := range m.d.splits {
		if from.rowsFile() != "" {
			tables = append(tables, from)
		} else {
			folders = append(folders, from)
		}
	}
	inTables, inFolders := m.imageMask(tables...), m.imageMask(folders...)
	for i, k := range m.assignments {
		if k.split != "" {
			continue
		}
		switch {
		case m.exclusions[i] != included:
			filtered.add("%s", m.finder.images[i].Name)
		case inFolders[i]:
			loose.add("%s", m.finder.images[i].Name)
		case inTables[i]:
			unlisted.add("%s", m.finder.images[i].Name)
		default:
			outsideSplits.add("%s", m.finder.images[i].Name)
		}
	}
	for _, c := range []struct {
		faultCounter
		noun, why string
	}{
		{filtered, "image", "filtered out"},
		{loose, "image", "outside the class folders"},
		{outsideSplits, "image", "outside the folders of the splits"},
		{m.noLabel, "listed image", "without a label"},
		{m.conflicts, "image", "with two labels"},
		{m.invalidRows, "line", "without a valid image path"},
		{m.notFound, "listed image", "not found"},
		{unlisted, "image", "not in any list"},
	} {
		if c.n > 0 {
			s.addSkipped("%s %s, such as %s", pluralize(c.n, c.noun), c.why, c.example)
		}
	}
	if e := m.overlaps; e.n > 0 {
		s.addNote("%s, such as %s, are listed for training and for another split, and are not trained on", pluralize(e.n, "image"), e.example)
	}
	if len(m.filter) > 0 && filtered.n == 0 {
		s.addNote("the filter %s leaves out no image", formatFilter(m.filter))
	}
	if numbers := parseIndices(classes); train.labels == byFolders && !slices.IsSorted(numbers) {
		i := 0
		for numbers[i] <= numbers[i+1] {
			i++
		}
		s.addNote("the class folders are sorted as text, as in torchvision, so %s has the index %d; "+
			"for a network whose outputs follow the numbers, pad the names with zeros", classes[i], i)
	}
	m.countUnused(m.rootNode())
	s.addSkippedFiles(m.tree.skipped)
	s.noteSimilarClasses(classes)
}

// summary describes the files and columns that s uses.
func (s *source) summary() string {
	in := ""
	if !slices.Equal(s.images, []string{"."}) {
		in = " in " + plain.JoinTruncated(s.images, 3)
	}
	text := map[string]string{
		byFolders: "a folder for each class" + in,
		byParent:  "the parent folder of each image" + in,
		none:      "unlabelled images" + in,
		embedded:  "labelled images" + in,
	}[s.labels]
	if isTable(s.labels) {
		text = "images listed in " + s.labels
	} else if isFieldName(s.labels) {
		text = "images" + in + " labelled by their " + s.labels
	} else if text == "" {
		text = "file names" + in + " that match " + s.labels
	}
	if s.list != "" {
		text += ", selected by " + s.list
	}
	return text + s.describeColumns()
}

// describeColumns lists the columns of s in parentheses, or returns "".
func (s *source) describeColumns() string {
	var columns []string
	for _, c := range [][2]string{
		{"image", s.imageColumn}, {"label", plain.JoinTruncated(s.labelColumn, 3)}, {"split", s.splitColumn}, {"group", s.groupColumn},
	} {
		if c[1] != "" && c[1] != none {
			columns = append(columns, c[0]+"="+c[1])
		}
	}
	if columns == nil {
		return ""
	}
	return " (columns " + strings.Join(columns, ", ") + ")"
}

// countUnused adds to r.tree.skipped the tables and archives in and below p that contribute nothing
// to the dataset.
func (r *datasetReader) countUnused(p treeNode) {
	for _, name := range p.textFiles {
		if name = path.Join(p.relPath, name); isSpreadsheet(name) {
			r.tree.skipped[otherFile].add(name)
		} else if !r.used[r.path(name)] && path.Base(name) != DescriptionFile {
			r.tree.skipped[textFile].add(name)
		}
	}
	for _, name := range p.archives {
		if !slices.ContainsFunc(p.folders, func(f *folder) bool { return f.name == name+archive.UnpackedSuffix }) {
			r.tree.skipped[archiveFile].add(path.Join(p.relPath, name))
		}
	}
	for _, f := range p.folders {
		r.countUnused(p.child(f))
	}
}

// pluralize returns a number with its noun: 1 image, 2 images, 2 classes.
func pluralize(n int, noun string) string {
	switch {
	case n == 1:
		return "1 " + noun
	case strings.HasSuffix(noun, "s"):
		return fmt.Sprintf("%d %ses", n, noun)
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// maxListedNames is the limit on the names listed in one line.
const maxListedNames = 5

// addSkippedFiles reports the files that are not used, by kind.
func (s *readSummary) addSkippedFiles(skipped [numFileKinds]skippedFiles) {
	if l := skipped[heifFile]; l.files > 0 {
		s.addSkipped("%s, such as %s: %s", pluralize(l.files, "HEIC or AVIF photograph"), l.example, heifAdvice)
	}
	if l := skipped[misnamedImage]; l.files > 0 {
		s.addSkipped("%s", describeMisnamed(l))
	}
	if l := skipped[otherFile]; l.files > 0 {
		s.addSkipped("%s, such as %s", pluralize(l.files, "other file"), l.example)
	}
	for _, k := range []struct {
		kind fileKind
		what string
	}{
		{textFile, "unused text file"},
		{archiveFile, "unopened archive"},
		{brokenLink, "broken or circular link"},
		{systemFile, "hidden or system item"},
	} {
		if l := skipped[k.kind]; l.files > 0 {
			s.addSkipped("%s, such as %s", pluralize(l.files, k.what), l.example)
		}
	}
}

func describeMisnamed(l skippedFiles) string {
	return fmt.Sprintf("%s with a control character in the name, such as %s: rename such files", pluralize(l.files, "image"), l.example)
}

// heifAdvice explains how to convert HEIC and AVIF files.
const heifAdvice = "save them as JPEG, as `heif-convert IN.heic OUT.jpg` does"

// Summary returns lines that summarise how the dataset was interpreted: its layout, classes,
// images per class, the origin of the validation images, and the skipped files.
func (r *Root) Summary() []string {
	existing, absent := map[data.Split][]data.Entry{}, faultCounter{}
	for _, split := range splitNames() {
		if entries, err := r.Entries(split); err == nil {
			before := absent
			if existing[split] = r.removeMissing(entries, &absent); split == data.Val && r.summary.validation == sampledNote {
				absent = before // they are also training images
			}
		}
	}
	skipped := r.summary.skipped
	if absent.n > 0 {
		text := fmt.Sprintf("%s missing, such as %s; each counts as unreadable (--skip-bad)", pluralize(absent.n, "listed image"), absent.example)
		skipped = append([]string{text}, skipped...)
	}
	lines := []string{
		"layout      " + r.summary.layout,
		"classes     " + fmt.Sprintf("%d: %s", len(r.classes), plain.JoinTruncated(r.classes, maxListedNames)),
	}
	if entries, ok := existing[data.Train]; ok {
		lines = append(lines, "training    "+r.describeClassSizes(entries))
	}
	if entries, ok := existing[data.Val]; ok {
		line := "validation  " + r.describeClassSizes(entries)
		if r.summary.validation != "" {
			line += "; " + r.summary.validation
		}
		lines = append(lines, line)
	}
	notes := r.summary.notes
	if entries := existing[append(r.Splits(), data.Train)[0]]; len(entries) > 0 {
		notes = slices.Concat(notes, r.noteMultiFrame(entries))
		for i, at := range slices.Compact([]int{0, len(entries) / 2, len(entries) - 1}) {
			if e := entries[at]; e.Label >= 0 {
				lines = append(lines, fmt.Sprintf("%-12s%s: %s", []string{"examples", "", ""}[i], e.Name, r.classes[e.Label]))
			}
		}
	}
	if entries, ok := existing[data.Train]; ok {
		if sizes := r.describeSizes(entries); sizes != "" {
			lines = append(lines, fmt.Sprintf("%-12s%s", LabelSizes, sizes))
		}
	}
	for _, more := range []struct {
		title string
		lines []string
	}{{"left out", skipped}, {"note", notes}} {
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

// maxCheckedEntries is the size of a MiniPlaces list above which its files are looked for only if
// some of a sample are missing.
const maxCheckedEntries = 200_000

// removeMissing returns the entries whose files exist, and counts the others in absent.
func (r *Root) removeMissing(entries []data.Entry, absent *faultCounter) []data.Entry {
	isMissing := func(name string) bool { return r.missing[name] }
	if _, isUnscanned := r.layout.(*miniPlaces); isUnscanned {
		lacksFile := func(i int) bool { return !isFile(r.Path(entries[i].Name)) }
		if len(entries) > maxCheckedEntries && !slices.ContainsFunc(sampleIndices(len(entries), sampleImages), lacksFile) {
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
		absent.add("%s", e.Name)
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
			_ = readFolder(filepath.Dir(pathOf(name)), func(name string, _ byte) error { listings[dir][name] = true; return nil })
		}
		return !listings[dir][base] && !isFile(pathOf(name))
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
	text := pluralize(len(entries), "image")
	smallest, largest := counts[0], counts[len(counts)-1]
	if smallest == largest {
		return fmt.Sprintf("%s, %d per class", text, largest)
	}
	return fmt.Sprintf("%s, %d to %d per class, median %d", text, smallest, largest, counts[len(counts)/2])
}
