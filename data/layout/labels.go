package layout

import (
	"cmp"
	"fmt"
	"math"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/text/unicode/norm"

	"mp/data"
)

// mark is what lists say of one image.
type mark struct {
	label int32 // number in marking.labels; -1: nothing
	line  int32
	split data.Split
}

// marking is the work of taking down what lists say of images.
type marking struct {
	images *finder
	of     []mark // by image; split is empty where no list names it
	labels []string
	ids    map[string]int32 // numbers in labels
	lost   map[data.Split][]data.Entry

	unlabelled, twice, both, strange examples
}

// examples counts cases of a fault and keeps the first.
type examples struct {
	n     int
	first string
}

func (e *examples) add(format string, args ...any) {
	if e.n++; e.n == 1 {
		e.first = fmt.Sprintf(format, args...)
	}
}

// listed takes the images of lists. It returns false where the lists say something else of every image: a number, say.
func (r *reading) listed(p place, lists []*imageList) (bool, error) {
	m := &marking{images: lists[0].find, ids: make(map[string]int32), lost: make(map[data.Split][]data.Entry)}
	m.of = make([]mark, len(m.images.images))
	var names []string
	texts := slices.Clone(p.texts)
	for _, l := range lists {
		if err := m.read(l); err != nil {
			return false, err
		}
		texts = slices.DeleteFunc(texts, func(name string) bool { return name == filepath.Base(l.name) })
		names = append(names, path.Join(p.at, filepath.Base(l.name)))
		r.images.origins[l.split] = l.name
	}
	if r.images.origins[data.Test] == "" {
		r.images.origins[data.Test] = r.where(p.at)
	}
	if r.images.origins[data.Train] == "" {
		r.images.origins[data.Train] = r.images.origins[""]
	}
	found := m.split()
	train, val, test := found[data.Train], found[data.Val], found[data.Test]
	if len(train) == 0 && m.both.n > 0 {
		return false, data.Errorf("open dataset %s: %s list the same images, such as %s, for training and for validation; remove the validation list to hold out images automatically", r.dir, strings.Join(names, " and "), m.both.first)
	}
	if len(train) > 20 && len(m.labels) > len(train)/2 {
		r.doubt = data.Errorf("read list %s: %d distinct labels for %s are too many to be classes", lists[0].name, len(m.labels), count(len(train), "image"))
		return false, nil
	}
	if m.twice.n > max(1, len(train)/1000) {
		return false, data.Errorf("read list %s: %s listed with two labels, such as %s; each image must have one class", lists[0].name, count(m.twice.n, "image"), m.twice.first)
	}
	if len(val) == 0 && !slices.ContainsFunc(test, func(e data.Entry) bool { return e.Label < 0 }) {
		val, test = test, nil
		r.images.origins[data.Val], r.images.testIsVal = r.images.origins[data.Test], true
	}
	number, err := r.number(place{&folder{texts: texts}, p.at}, m)
	if err != nil {
		return false, err
	}
	has := make([]bool, len(r.classes))
	for _, split := range [][]data.Entry{train, val, test} {
		for i, e := range split {
			if e.Label >= 0 {
				split[i].Label = number[e.Label]
			}
		}
	}
	for _, e := range train {
		has[e.Label] = true
	}
	for _, e := range val {
		if !has[e.Label] {
			return false, data.Errorf("open dataset %s: %s is a validation image of class %s, which has no training images", r.dir, e.Name, r.classes[e.Label])
		}
	}
	if n := len(slices.DeleteFunc(has, func(b bool) bool { return !b })); n < 2 {
		return false, data.Errorf("open dataset %s: %s lists only one class; training needs at least two", r.dir, names[0])
	}
	r.said.layout = "images listed in " + strings.Join(names, ", ")
	r.used = append(r.used, names...)
	r.said.marks(m)
	r.around = m.images.prefix
	r.settle(train, val, test)
	return true, nil
}

// read takes down what a list says.
func (m *marking) read(l *imageList) error {
	where := filepath.Base(l.name)
	m.images.loose = l.loose
	return l.each(0, func(line int, cells []string) error {
		if line < l.start || l.image >= len(cells) || cells[l.image] == "" {
			return nil
		}
		split := cmp.Or(l.split, data.Train)
		if l.part >= 0 && l.part < len(cells) {
			if s, ok := partOf(cells[l.part], l.title); ok {
				split = s
			}
		}
		name, label := cells[l.image], int32(-1)
		if l.label >= 0 && l.label < len(cells) && !isMissing(cells[l.label]) && (!l.ending || kindOf(path.Base(plainPath(name))) == imageFile) {
			label = m.number(cells[l.label])
		}
		at := m.images.find(name, l.split)
		lost := ""
		if at < 0 {
			lost = m.images.lostName(name)
		}
		if at < 0 && (data.CheckName(strings.TrimPrefix(lost, "/")) != nil || l.ending && kindOf(path.Base(lost)) != imageFile) {
			m.strange.add("%q in line %d of %s", name, line, where) // a sum below the table, say
			return nil
		}
		if label < 0 && split != data.Test {
			m.unlabelled.add("%s in line %d of %s", name, line, where)
			return nil
		}
		if at < 0 {
			m.lost[split] = append(m.lost[split], data.Entry{Name: lost, Label: label})
			return nil
		}
		old := &m.of[at]
		switch {
		case old.split == "" || old.split == data.Test && split != data.Test:
			*old = mark{label, int32(line), split}
		case old.split != split && split != data.Test:
			m.both.add("%s", name)
			*old = mark{label, int32(line), data.Val}
		case old.split == split && old.label != label && old.label >= 0:
			m.twice.add("%s, which is %s in line %d and %s in line %d of %s", name, m.labels[old.label], old.line, m.labels[label], line, where)
			old.label = -2
		}
		return nil
	})
}

// isMissing recognises what programs write where there is no value.
func isMissing(label string) bool {
	switch strings.ToLower(label) {
	case "", "nan", "n/a", "null", "#n/a", "#ref!", "#div/0!", "#value!", "#name?", "#null!", "#num!":
		return true
	}
	return false
}

// number is that of a label among those seen.
func (m *marking) number(label string) int32 {
	id, ok := m.ids[label]
	if !ok {
		plain := plainName(label)
		if id, ok = m.ids[plain]; !ok {
			id = int32(len(m.labels))
			m.labels = append(m.labels, plain)
			m.ids[plain] = id
		}
		m.ids[strings.Clone(label)] = id
	}
	return id
}

// isElsewhere says whether a list names a file of this machine by its whole path. One from an archive has no business there.
func (f *finder) isElsewhere(name string) bool {
	return !f.enclosed && filepath.IsAbs(name) && isFile(name)
}

// lostName is the name of an image that is not below the data set: its own path where it is elsewhere on this machine. Whoever reads
// it says that the others are not there.
func (f *finder) lostName(name string) string {
	if f.isElsewhere(name) {
		return filepath.Clean(name)
	}
	name = plainPath(name)
	if name = path.Clean(strings.TrimLeft(name, "/")); !filepath.IsLocal(name) {
		name = path.Base(name)
	}
	return strings.Clone(name)
}

// split returns the images of each split, by name. Those with two labels are in none; those in a folder test need no list.
func (m *marking) split() map[data.Split][]data.Entry {
	of := make(map[data.Split][]data.Entry)
	for i := range m.of {
		k := &m.of[i]
		if k.split == "" && slices.ContainsFunc(strings.Split(path.Dir(m.images.images[i].Name), "/"), func(folder string) bool { s, ok := splitOf(folder); return ok && s == data.Test }) {
			*k = mark{label: -1, split: data.Test}
		}
		if k.split != "" && k.label > -2 {
			of[k.split] = append(of[k.split], data.Entry{Name: m.images.images[i].Name, Label: k.label})
		}
	}
	for split, lost := range m.lost {
		slices.SortFunc(lost, func(a, b data.Entry) int { return strings.Compare(a.Name, b.Name) })
		of[split] = append(of[split], slices.CompactFunc(lost, func(a, b data.Entry) bool { return a.Name == b.Name })...)
	}
	return of
}

// number decides on the classes, and returns the class of each label. Labels that are numbers from 0 or 1 on keep them, and are called
// as a file with the names of classes says. All others are numbered in the order of their names.
func (r *reading) number(p place, m *marking) ([]int32, error) {
	class := make([]int32, len(m.labels))
	most, words := 0, examples{}
	for i, label := range m.labels {
		n, ok := wholeNumber(label)
		if !ok {
			words.add("%s", label)
		}
		class[i] = int32(n)
		most = max(most, n)
	}
	numbers := words.n == 0
	if !numbers && words.n < len(m.labels)/2 {
		r.said.note("labels are read as names, not indices, because %s is not an integer", words.first)
	}
	if numbers && most < 2*len(m.labels) {
		names, file, err := classNames(r.where(p.at), p.texts, most)
		if err != nil {
			return nil, err
		}
		if names != nil {
			r.said.note("class names are from %s", file)
			r.classes, r.used = names, append(r.used, path.Join(p.at, file))
			return class, nil
		}
		r.classes = make([]string, most+1)
		for i := range r.classes {
			r.classes[i] = strconv.Itoa(i)
		}
		return class, nil
	}
	r.classes = slices.Clone(m.labels)
	if numbers {
		slices.SortFunc(r.classes, func(a, b string) int { x, _ := wholeNumber(a); y, _ := wholeNumber(b); return cmp.Compare(x, y) })
	} else {
		slices.Sort(r.classes)
	}
	order := make(map[string]int32, len(r.classes))
	for i, name := range r.classes {
		order[name] = int32(i)
	}
	for i, label := range m.labels {
		class[i] = order[label]
	}
	return class, nil
}

// wholeNumber reads a number from 0 on, which spreadsheets may write as 3.0 or 3,0.
func wholeNumber(text string) (int, bool) {
	text = norm.NFKC.String(text)
	if whole, zeros, ok := strings.Cut(strings.Replace(text, ",", ".", 1), "."); ok && strings.Trim(zeros, "0") == "" {
		text = whole
	}
	n, err := strconv.Atoi(text)
	return n, err == nil && n >= 0 && n < math.MaxInt32
}

// classNames reads the file among texts that names the classes 0 to most, if there is one.
func classNames(dir string, texts []string, most int) (names []string, file string, err error) {
	for _, file := range texts {
		switch strings.ToLower(strings.TrimSuffix(file, path.Ext(file))) {
		case "classes", "class_names", "classnames", "names", "label_names", "labels", "categories":
		default:
			continue
		}
		t, _, err := readTable(filepath.Join(dir, file))
		if err != nil {
			return nil, "", err
		}
		if names := t.classes(); len(names) > most {
			return names, file, nil
		} else if len(names) > 0 && !strings.HasPrefix(strings.ToLower(file), "labels") {
			return nil, "", data.Errorf("read class names %s: it has %d names, but labels go up to %d", t.name, len(names), most)
		}
	}
	return nil, "", nil
}

// classes reads names of classes, one a line, in order or with their numbers before or behind them. It returns nil where the file is
// something else.
func (t *listTable) classes() []string {
	var plain, numbered []string
	of := make(map[int]string)
	t.comma = 0
	t.each(0, func(line int, cells []string) error {
		text := cells[0]
		plain = append(plain, plainName(text))
		cells = strings.FieldsFunc(text, func(c rune) bool { return strings.ContainsRune(",;\t:", c) })
		if len(cells) < 2 {
			cells = strings.Fields(text)
		}
		if len(cells) < 2 {
			return nil
		}
		first, last := trim(cells[0]), trim(cells[len(cells)-1])
		if n, ok := wholeNumber(first); ok {
			of[n] = plainName(trim(strings.Trim(strings.TrimPrefix(text, cells[0]), ",;:\t \"")))
		} else if n, ok := wholeNumber(last); ok {
			of[n] = plainName(trim(strings.Trim(strings.TrimSuffix(text, cells[len(cells)-1]), ",;:\t \"")))
		}
		return nil
	})
	if len(of) == 0 || len(of) < len(plain)-1 { // a header has no number
		return plain
	}
	for n := range len(of) + 1 {
		name, ok := of[n]
		if !ok && n > 0 {
			break
		}
		numbered = append(numbered, cmp.Or(name, strconv.Itoa(n)))
	}
	return numbered
}
