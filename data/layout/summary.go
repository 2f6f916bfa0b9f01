package layout

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"mp/data"
	"mp/internal/plain"
	"mp/internal/shell"
)

// said is what people are told of how a folder was understood.
type said struct {
	layout     string
	validation string   // where these images are from
	left       []string // what was left out, and why
	notes      []string // what else is to be known
}

// note notes how something was understood.
func (s *said) note(format string, args ...any) {
	s.notes = append(s.notes, fmt.Sprintf(format, args...))
}

// leave notes what is left out.
func (s *said) leave(format string, args ...any) {
	s.left = append(s.left, fmt.Sprintf(format, args...))
}

// loose notes images that lie beside the folders of classes.
func (s *said) loose(p place) {
	if n := len(p.images); n > 0 {
		s.leave("%s outside the class folders, such as %s", count(n, "image"), p.in(&folder{name: p.images[0]}).at)
	}
}

// capitals notes two classes that may be meant as one: Dog and dog, or dog and dog.
func (s *said) capitals(classes []string) {
	seen := make(map[string]string, len(classes))
	for _, name := range classes {
		small := strings.Trim(folded(name), ".,;:!? ")
		if first, twice := seen[small]; twice {
			s.note("%s and %s are two classes; if they are one class, give them the same name", first, name)
			return
		}
		seen[small] = name
	}
}

// marks notes what lists say of images and cannot be used.
func (s *said) marks(m *marking) {
	if e := m.unlabelled; e.n > 0 {
		s.leave("%s without a label, such as %s", count(e.n, "listed image"), e.first)
	}
	if e := m.twice; e.n > 0 {
		s.leave("%s with two labels, such as %s", count(e.n, "image"), e.first)
	}
	if e := m.strange; e.n > 0 {
		s.leave("%s without a valid image path, such as %s", count(e.n, "line"), e.first)
	}
	unlisted := examples{}
	for i, k := range m.of {
		if k.split == "" {
			unlisted.add("%s", m.images.images[i].Name)
		}
	}
	if e := unlisted; e.n > 0 {
		s.leave("%s not in any list, such as %s", count(e.n, "image"), e.first)
	}
	if e := m.both; e.n > 0 {
		s.note("%s, such as %s, are listed for training and for validation, and used for validation only", count(e.n, "image"), e.first)
	}
}

// files notes the files that are no images.
func (s *said) files(left [kindsOfFiles]leftOut) {
	if l := left[phoneFile]; l.files > 0 {
		s.leave("%s, such as %s: %s", count(l.files, "HEIC or AVIF photograph"), l.example, phoneAdvice)
	}
	if l := left[otherFile]; l.files > 0 {
		s.leave("%s, such as %s", count(l.files, "other file"), l.example)
	}
	for _, k := range []struct {
		kind fileKind
		what string
	}{{textFile, "unused text file"}, {archiveFile, "unopened archive"}, {brokenLink, "broken or circular link"}, {runFolder, "run folder"}, {systemFile, "hidden or system item"}} {
		if l := left[k.kind]; l.files > 0 {
			s.leave("%s, such as %s", count(l.files, k.what), l.example)
		}
	}
}

// phoneAdvice says what to do with the photographs of phones.
const phoneAdvice = "save them as JPEG, as `heif-convert IN.heic OUT.jpg` does"

// Understood says in a few lines how the folder was read: layout, classes, images a class, which images are for validation, and what
// was left out.
func (r *Root) Understood() []string {
	lines := []string{"layout      " + r.said.layout, "classes     " + fmt.Sprintf("%d: %s", len(r.classes), plain.Some(r.classes, fewNames))}
	if entries, err := r.Entries(data.Train); err == nil {
		lines = append(lines, "training    "+r.perClass(entries))
	}
	if entries, err := r.Entries(data.Val); err == nil {
		line := "validation  " + r.perClass(entries)
		if r.said.validation != "" {
			line += "; " + r.said.validation
		}
		lines = append(lines, line)
	}
	if entries, err := r.Entries(data.Train); err == nil {
		if sizes := r.describeSizes(entries); sizes != "" {
			lines = append(lines, "sizes       "+sizes)
		}
	}
	for _, more := range []struct {
		title string
		lines []string
	}{{"left out", r.said.left}, {"note", r.said.notes}} {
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

// perClass counts images, and how many a class has.
func (r *Root) perClass(entries []data.Entry) string {
	counts := make([]int, len(r.classes))
	for _, e := range entries {
		if e.Label >= 0 {
			counts[e.Label]++
		}
	}
	slices.Sort(counts)
	text := count(len(entries), "image")
	least, most := counts[0], counts[len(counts)-1]
	if least == most {
		return fmt.Sprintf("%s, %d per class", text, most)
	}
	return fmt.Sprintf("%s, %d to %d per class, median %d", text, least, most, counts[len(counts)/2])
}

// unclear is the error for a folder that does not say what its images show. It names what was found, and the two simplest layouts.
func (r *reading) unclear(p place) error {
	if r.doubt != nil {
		return r.doubt
	}
	where := r.where(p.at)
	var found string
	switch full := p.full(); {
	case len(full) == 1 && len(p.images) == 0:
		found = fmt.Sprintf("found only one class, %s (%d); training needs at least two", full[0].name, full[0].total)
	case p.total > 0:
		found = fmt.Sprintf("found %s, but neither class folders nor a label file", count(p.total, "image"))
	case r.tree.left[phoneFile].files > 0:
		found = fmt.Sprintf("there are only %s; %s", count(r.tree.left[phoneFile].files, "HEIC or AVIF photograph"), phoneAdvice)
	case r.tree.left[otherFile].files > 0:
		found = fmt.Sprintf("no images found, only %s, such as %s", count(r.tree.left[otherFile].files, "other file"), r.tree.left[otherFile].example)
	default:
		found = "no images found"
	}
	if l := r.tree.left[brokenLink]; l.files > 0 {
		found += fmt.Sprintf("; skipped %s, such as %s", count(l.files, "broken or circular link"), l.example)
	}
	if l := r.tree.left[systemFile]; l.files > 0 {
		found += fmt.Sprintf("; skipped %s, such as %s", count(l.files, "hidden or system item"), l.example)
	}
	return data.Errorf("open dataset %s: %s\n%s", plain.Escape(where), plain.Escape(found), simplest(r.dir))
}

// simplest shows the two simplest layouts.
func simplest(dir string) string {
	name := plain.Escape(filepath.Base(dir))
	if name == "." || name == ".." {
		name = "photos"
	}
	rows := [][2]string{
		{"a folder for each class:", "or a label file, " + name + "/labels.csv:"},
		{"  " + name + "/cat/1.jpg", "  1.jpg,cat"},
		{"  " + name + "/dog/2.jpg", "  2.jpg,dog"},
	}
	text := "supported layouts:"
	for _, r := range rows {
		text += fmt.Sprintf("\n  %-*s   %s", max(len(rows[0][0]), len(rows[1][0])), r[0], r[1])
	}
	return text + fmt.Sprintf("\n`mp data fetch %s` downloads MiniPlaces, `mp data synth %[1]s` generates synthetic images", shell.Path(dir))
}
