package layout

import (
	"path"
	"path/filepath"
	"slices"
	"strings"
	"unicode"

	"mp/data"
)

// imageList is a list that says what images show.
type imageList struct {
	*listTable
	split  data.Split // that it lists; empty: it lists all images
	find   *finder
	ending bool // it names images with their endings

	image, label, part int    // columns; -1: there is none
	title              string // of the column with the split
	start              int    // line of the first image
	loose              bool   // it does not know in which folders the images lie
}

// rolesOf says of what a text file is the list by its name: a split, all images, or neither.
func rolesOf(name string) (split data.Split, all bool) {
	words := strings.FieldsFunc(strings.ToLower(strings.TrimSuffix(name, path.Ext(name))), func(c rune) bool { return !unicode.IsLetter(c) })
	for _, w := range words {
		if s, ok := splitOf(w); ok {
			return s, false
		}
		all = all || slices.Contains([]string{"label", "labels", "annotation", "annotations", "list", "images", "metadata", "data"}, w)
	}
	return "", all
}

// lists understands the lists in p that say what the images in it show. It returns false where there are none. Where folders say so too,
// only lists count that are called like one.
func (r *reading) lists(p place, sorted bool) (bool, error) {
	var found []*imageList
	var images *finder
	for _, name := range p.texts {
		split, all := rolesOf(name)
		if split == "" && !all && sorted {
			continue
		}
		t, western, err := readTable(filepath.Join(r.where(p.at), name))
		if err != nil {
			r.doubt = err
			continue
		}
		if images == nil {
			images = newFinder(p)
			images.enclosed = r.enclosed
		}
		l := &imageList{listTable: t, split: split, find: images, ending: true}
		if !t.separate(l.isImage) {
			if l.ending = false; !t.separate(l.isImage) {
				if split != "" || all {
					r.doubt = data.Errorf("read list %s: it lists no existing image", t.name)
				}
				continue
			}
		}
		if err := l.columns(); err != nil {
			r.doubt = err
			continue
		}
		if !l.there() {
			r.doubt = data.Errorf("read list %s: none of the listed images exists", t.name)
			continue
		}
		if l.label < 0 && split != data.Test {
			r.doubt = data.Errorf("read list %s: it lists images without labels; add a column `label`", t.name)
			continue
		}
		if western {
			r.said.note("%s is read as Windows-1252, since it is not UTF-8: save it as UTF-8 if names look wrong", name)
		}
		found = append(found, l)
	}
	found, err := choose(found)
	if err != nil || len(found) == 0 {
		return false, err
	}
	return r.listed(p, found)
}

// there says whether any of the first images of the list are there. Where they are only by their names, without regard to folders, all
// of the list is read so; where some lie where it says, an image of the same name elsewhere is another one.
func (l *imageList) there() bool {
	defer func() { l.find.loose = false }()
	for _, l.loose = range []bool{false, true} {
		l.find.loose = l.loose
		found := false
		l.each(sampled, func(line int, cells []string) error {
			if line < l.start || l.image >= len(cells) || l.find.find(cells[l.image], l.split) < 0 && !l.find.isElsewhere(cells[l.image]) {
				return nil
			}
			found = true
			return errEnough
		})
		if found {
			return true
		}
	}
	return false
}

// isImage says whether a cell names an image.
func (l *imageList) isImage(cell string) bool {
	if l.ending {
		return cell != "" && kindOf(path.Base(plainPath(cell))) == imageFile
	}
	return l.find.find(cell, l.split) >= 0
}

// choose leaves one list for each split, of those that say what images show.
func choose(lists []*imageList) ([]*imageList, error) {
	of := make(map[data.Split][]*imageList)
	for _, l := range lists {
		of[l.split] = append(of[l.split], l)
	}
	if len(of[data.Train]) > 0 {
		delete(of, "")
	}
	if len(of[data.Train])+len(of[""]) == 0 {
		return nil, nil
	}
	var chosen []*imageList
	for _, split := range []data.Split{"", data.Train, data.Val, data.Test} {
		same := of[split]
		if len(same) > 1 {
			return nil, data.Errorf("open dataset %s: %s and %s both label the same images; keep the correct one and move the other away",
				filepath.Dir(same[0].name), filepath.Base(same[0].name), filepath.Base(same[1].name))
		}
		chosen = append(chosen, same...)
	}
	return chosen, nil
}

// labelTitles are what people call the column with the classes, the clearest first.
func labelTitles() []string {
	return []string{"label", "labels", "class", "class_name", "classname", "class name", "category", "category_name", "target", "species", "breed", "variety", "diagnosis",
		"class_id", "label_id", "category_id", "y"}
}

// columns finds out which column names the images, which one says what they show, and whether one says of which split they are.
func (l *imageList) columns() error {
	header, rows, err := l.sample()
	if err != nil {
		return err
	}
	wide := 0
	for _, r := range rows {
		wide = max(wide, len(r))
	}
	title := func(i int) string {
		if i < len(header) {
			return strings.ToLower(header[i])
		}
		return ""
	}
	l.image, l.label, l.part = l.imageColumn(rows, wide), -1, -1
	titles := labelTitles()
	best := len(titles)
	var others []int
	for i := range wide {
		number := title(i) == "" && len(header) > 2 || strings.HasPrefix(title(i), "unnamed") // of the row, as pandas writes it
		if i == l.image || number || column(rows, i, func(c string) bool { return c == "" }) {
			continue
		}
		rank := slices.Index(titles, title(i))
		if rank < 0 && wide > 2 && column(rows, i, func(c string) bool { _, ok := partOf(c, title(i)); return ok }) {
			l.part, l.title = i, title(i)
			continue
		}
		if rank >= 0 && rank < best {
			best, l.label = rank, i
		}
		others = append(others, i)
	}
	switch {
	case l.label >= 0 || len(others) == 0:
	case len(others) == 1:
		l.label = others[0]
	case len(header) > 0:
		return data.Errorf("read list %s: it has the columns %s, and none is named `label`; rename the class column to `label`", l.name, strings.Join(header, ", "))
	default:
		return data.Errorf("read list %s: it has %d columns; add a header line that names the class column `label`", l.name, wide)
	}
	return nil
}

// sample returns the first rows with images, and the one above them, which names the columns where it has as many cells.
func (l *imageList) sample() (header []string, rows [][]string, err error) {
	err = l.each(sampled, func(line int, cells []string) error {
		switch {
		case l.start > 0:
		case slices.ContainsFunc(cells, l.isImage):
			l.start = line
		default:
			header = slices.Clone(cells)
			return nil
		}
		rows = append(rows, slices.Clone(cells))
		return nil
	})
	if len(rows) > 0 && len(header) < 2 && len(rows[0]) > 1 {
		header = nil // a title
	}
	return header, rows, err
}

// imageColumn is the column in which most rows name an image.
func (l *imageList) imageColumn(rows [][]string, wide int) int {
	counts := make([]int, wide)
	for _, r := range rows {
		for i, c := range r {
			if l.isImage(c) {
				counts[i]++
			}
		}
	}
	return slices.Index(counts, slices.Max(counts))
}

// column says whether all cells of a column are so.
func column(rows [][]string, i int, so func(cell string) bool) bool {
	return !slices.ContainsFunc(rows, func(r []string) bool { return i < len(r) && !so(r[i]) })
}

// partOf reads a cell that says of which split an image is: train, or False under is_valid.
func partOf(cell, title string) (data.Split, bool) {
	if title != "is_valid" {
		return splitOf(cell)
	}
	switch strings.ToLower(cell) {
	case "true", "1":
		return data.Val, true
	case "false", "0":
		return data.Train, true
	}
	return "", false
}
