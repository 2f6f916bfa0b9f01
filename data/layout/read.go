package layout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"mp/data"
	"mp/internal/textfile"
)

// Values of mark.label other than an index into marking.labels.
const (
	unlabelled  = -1
	conflicting = -2 // the image has two labels, and is left out
)

// mark is what a description assigns to one image.
type mark struct {
	split  data.Split // empty: the image is not used
	group  uint64     // hash of the group; 0: none
	label  int32
	line   int32 // in its table
	listed bool  // a row selects it, not just its folder
}

// label is a distinct label of one source.
type label struct {
	text  string
	from  *source
	first string // the file and line of its first use
	rows  int
}

// examples counts the cases of a fault and keeps the first.
type examples struct {
	n     int
	first string
}

func (e *examples) add(format string, args ...any) {
	if e.n++; e.n == 1 {
		e.first = fmt.Sprintf(format, args...)
	}
}

// marking applies a description to the images. It makes no guesses.
type marking struct {
	*reading
	d      description
	places map[*source][]place
	marks  []mark           // by index in the finder
	lost   map[string]*mark // listed images that are not in the finder
	labels []label
	ids    map[*source]map[string]int32

	blank, twice, both, strange, absent examples
}

// read returns the dataset that a complete description specifies.
func (r *reading) read(ctx context.Context, d description) (*Root, error) {
	m := &marking{reading: r, d: d, places: map[*source][]place{}, lost: map[string]*mark{}, ids: map[*source]map[string]int32{}, marks: make([]mark, len(r.finder.images))}
	for _, s := range d.splits {
		m.places[s], m.ids[s] = r.located(s), map[string]int32{}
	}
	for _, split := range splitNames() {
		if s := d.splits[split]; s != nil {
			if err := cmp.Or(ctx.Err(), m.add(split, s)); err != nil {
				return nil, err
			}
		}
	}
	return m.finish()
}

// scope returns which images are in the folders of some sources.
func (m *marking) scope(sources ...*source) []bool {
	in := make([]bool, len(m.marks))
	for _, s := range sources {
		for _, p := range m.places[s] {
			for i := range p.total {
				in[p.first+i] = true
			}
		}
	}
	return in
}

// add marks the images of one source.
func (m *marking) add(split data.Split, s *source) error {
	own, in := make([]mark, len(m.marks)), m.scope(s)
	var err error
	if isTable(s.labels) {
		err = m.readRows(s.labels, split, s, func(at int, k mark) {
			if in[at] {
				m.merge(&own[at], k, m.finder.images[at].Name, s.labels)
			}
		})
	} else {
		err = m.labelByPath(own, split, s)
	}
	if err != nil {
		return err
	}
	if s.list == "" {
		for at, k := range own {
			if k.split != "" {
				m.merge(&m.marks[at], k, m.finder.images[at].Name, s.labels)
			}
		}
		return nil
	}
	return m.readRows(s.list, split, s, func(at int, k mark) {
		k.label, k.group = own[at].label, cmp.Or(own[at].group, k.group)
		if own[at].split == "" && k.split == data.Test {
			k.label = unlabelled
		} else if own[at].split == "" {
			m.blank.add("%s in line %d of %s", m.finder.images[at].Name, k.line, s.list)
			return
		}
		m.merge(&m.marks[at], k, m.finder.images[at].Name, s.list)
	})
}

// merge combines two marks of an image. Evaluation splits take precedence over training, except that a missing label never replaces one.
func (m *marking) merge(old *mark, k mark, name, file string) {
	switch {
	case old.split == "" || old.label == unlabelled && k.label != unlabelled:
		*old = k
	case k.label == unlabelled && old.listed:
	case old.split != k.split:
		if old.listed && k.listed && (old.split == data.Train || k.split == data.Train) {
			m.both.add("%s", name)
		}
		if old.split == data.Train || k.split == data.Val && k.listed || k.split == data.Test && k.listed && !old.listed {
			*old = k
		}
	case old.label >= 0 && k.label >= 0 && m.labels[old.label].text != m.labels[k.label].text:
		m.twice.add("%s, which is %s in line %d and %s in line %d of %s", name, m.labels[old.label].text, old.line, m.labels[k.label].text, k.line, file)
		old.label = conflicting
	}
}

// intern returns the index of a source's label. Line is where its table has it, if there is one.
func (m *marking) intern(s *source, text string, line int) int32 {
	ids := m.ids[s]
	id, ok := ids[text]
	if !ok {
		name := strings.Clone(plainName(text))
		if id, ok = ids[name]; !ok {
			id, ids[name] = int32(len(m.labels)), int32(len(m.labels))
			m.labels = append(m.labels, label{text: name, from: s, first: strings.Join(s.images, ", ")})
			if line > 0 {
				m.labels[id].first = fmt.Sprintf("line %d of %s", line, s.labels)
			}
		}
		ids[strings.Clone(text)] = id
	}
	m.labels[id].rows++
	return id
}

// labelByPath labels the images of a source by their folders or names.
func (m *marking) labelByPath(own []mark, split data.Split, s *source) error {
	pattern, err := compile(s.labels, isPattern(s.labels))
	if err != nil {
		return err
	}
	var listed []bool
	if s.list != "" && pattern != nil { // other names need not match
		listed = make([]bool, len(own))
		quiet := *m
		if err := quiet.readRows(s.list, split, s, func(at int, _ mark) { listed[at] = true }); err != nil {
			return err
		}
	}
	for _, p := range m.places[s] {
		classes := []class{{"", p}}
		if s.labels == byFolders {
			classes = slices.DeleteFunc(classesIn(p), func(c class) bool { return m.isOtherSplit(c.place, s) })
		}
		for _, c := range classes {
			for at := c.first; at < c.first+c.total; at++ {
				name, text := m.finder.images[at].Name, c.name
				own[at] = mark{split: split, label: unlabelled}
				switch {
				case s.labels == none || listed != nil && !listed[at]:
					continue
				case s.labels == byParent:
					text = path.Base(path.Dir(m.path(name)))
				case pattern != nil:
					if !strings.Contains(s.labels, "/") {
						name = path.Base(name)
					}
					if text, own[at].group = extract(pattern, name); text == "" && split == data.Test {
						continue
					} else if text == "" {
						return data.Errorf("open dataset %s: %s does not match the label pattern %s", m.dir, m.finder.images[at].Name, s.labels)
					}
				}
				own[at].label = m.intern(s, text, 0)
			}
		}
	}
	return nil
}

// isOtherSplit reports whether a folder among the class folders of s belongs to another split.
func (m *marking) isOtherSplit(p place, s *source) bool {
	for other, places := range m.places {
		if other != s && slices.ContainsFunc(places, func(q place) bool { return strings.HasPrefix(q.at+"/", p.at+"/") }) {
			return true
		}
	}
	return false
}

func compile(pattern string, wanted bool) (*regexp.Regexp, error) {
	if !wanted {
		return nil, nil
	}
	re, err := regexp.Compile(pattern)
	if err == nil && re.NumSubexp() <= min(1, re.SubexpIndex("group")+1) {
		err = errors.New("it needs parentheses around the label")
	}
	if err != nil {
		return nil, data.Errorf("invalid label pattern %s: %w", pattern, err)
	}
	return re, nil
}

// extract returns the submatch named label, or else the first one that is not named group, and the hash of the latter.
func extract(re *regexp.Regexp, text string) (label string, group uint64) {
	found := re.FindStringSubmatch(text)
	at, groupAt := re.SubexpIndex("label"), re.SubexpIndex("group")
	if at < 0 {
		if at = 1; groupAt == 1 {
			at = 2
		}
	}
	return cell(found, at), groupHash(cell(found, groupAt))
}

func groupHash(name string) uint64 {
	if isMissing(name) {
		return 0
	}
	return nameHash(textfile.Fold(name))
}

// otherFileName matches the names of listed files that are not images, such as videos.
var otherFileName = regexp.MustCompile(`\.\pL\w{2,4}$`)

// readRows calls found for each image in a table of s, which is its list or its labels. A malformed row is an error.
func (m *marking) readRows(name string, split data.Split, s *source, found func(at int, k mark)) error {
	t, err := m.listOfImages(name, s)
	if err != nil {
		return err
	}
	m.use(t)
	wanted := []string{t.columnName(t.imageColumns()[0]), "", ""}
	if name == s.columnsFile() {
		wanted[0], wanted[1] = s.imageColumn, s.groupColumn
	}
	if name == s.rowsFile() {
		wanted[2] = s.splitColumn
	}
	if name == s.labels {
		wanted = append(wanted, s.labelColumn...)
	}
	columns, err := t.mustColumns(wanted...)
	if err != nil {
		return err
	}
	pattern, err := compile(s.labelRegexp, s.labelRegexp != "")
	if err != nil {
		return err
	}
	image, group, part, labels := columns[0], columns[1], columns[2], columns[3:]
	// A table that several splits share must identify each image among all of theirs.
	sharers := slices.DeleteFunc(slices.Collect(maps.Values(m.d.splits)), func(o *source) bool { return o != s && (name != s.labels || o.labels != name) })
	first := !slices.ContainsFunc(splitNames()[:slices.Index(splitNames(), split)], func(o data.Split) bool { return slices.Contains(sharers, m.d.splits[o]) })
	in, selects := m.scope(sharers...), name == s.rowsFile()
	q, partTitle := query{scope: func(i int) bool { return in[i] }}, t.title(part)
	extensions := 2*len(t.rows(func(row []string) bool { return isImageName(cell(row, image)) })) > len(t.sample)
	return t.each(func(line int, cells []string) error {
		text := cell(cells, image)
		if line < t.start || isComment(cells) || slices.Equal(cells, t.header) {
			return nil
		}
		if extensions && !isImageName(text) && otherFileName.MatchString(text) && len(cells) >= t.width || isTotal(cells) {
			if first {
				m.strange.add("%q in line %d of %s", cmp.Or(text, cells[0]), line, name)
			}
			return nil
		}
		k := mark{split: split, line: int32(line), label: unlabelled, listed: true, group: groupHash(cell(cells, group))}
		if err := t.checkRow(cells, image); err != nil {
			return fmt.Errorf("line %d: %w", line, err)
		}
		if part >= 0 {
			if k.split = splitValue(cell(cells, part), partTitle, s.splitValues); k.split == "" {
				return fmt.Errorf("line %d: %q in column %s is not train, val or test; correct it, map it with split-values in %s, or ignore the column with --split-column none",
					line, cell(cells, part), s.splitColumn, DescriptionFile)
			} else if k.split == none {
				return nil
			}
		}
		if q.split = ""; part >= 0 || len(sharers) == 1 && len(m.d.splits) > 1 {
			q.split = k.split
		}
		at := t.find(m.reading, text, q)
		switch {
		case at == ambiguous:
			return fmt.Errorf("line %d: %q matches several images; add its folder, or restrict images in %s", line, text, DescriptionFile)
		case at == missing && (extensions && !isImageName(text) || data.CheckName(strings.TrimPrefix(m.lostName(text), "/")) != nil):
			return fmt.Errorf("line %d: %q is not the name of an image", line, text)
		case at == outside || at == missing && len(labels) == 0 && k.split != data.Test:
			if first && selects {
				m.absent.add("%s in line %d of %s", text, line, name)
			}
			return nil
		}
		value, err := t.label(cells, labels, pattern)
		switch {
		case err != nil:
			return fmt.Errorf("line %d: %w", line, err)
		case !isMissing(value):
			k.label = m.intern(s, value, line)
		case len(labels) > 0 && k.split != data.Test:
			if first && selects {
				m.blank.add("%s in line %d of %s", text, line, name)
			}
			return nil
		}
		if at >= 0 {
			found(at, k)
		} else if lost := m.lostName(text); first && selects {
			m.lost[lost] = cmp.Or(m.lost[lost], &mark{})
			m.merge(m.lost[lost], k, lost, name)
		}
		return nil
	})
}

// isTotal recognises the sum below a spreadsheet.
func isTotal(cells []string) bool {
	return len(cells[0]) < 16 && slices.Contains([]string{"total", "sum", "count", "grand total"}, strings.TrimRight(strings.ToLower(cells[0]), ":"))
}

// checkRow rejects a row whose cells may have moved to other columns.
func (t *imageTable) checkRow(cells []string, image int) error {
	most := cmp.Or(len(t.header), t.width)
	switch {
	case t.delimiter == "json" && t.header != nil:
	case len(cells) < min(most, t.width) || len(cells) > most && slices.ContainsFunc(cells[most:], func(c string) bool { return c != "" }):
		return fmt.Errorf("expected %s, found %d: %.80q", count(most, "cell"), len(cells), cells)
	}
	if cell(cells, image) == "" {
		return errors.New("the image is missing")
	}
	return nil
}

// label returns the label in a row, or "" if there is none.
func (t *imageTable) label(cells []string, columns []int, pattern *regexp.Regexp) (string, error) {
	if len(columns) == 0 {
		return "", nil
	}
	if len(columns) > 1 {
		set, err := oneHot(cells, columns)
		return t.columnName(set), err
	}
	text := cell(cells, columns[0])
	if strings.Contains(text, "\n") {
		return "", errors.New("the label has several lines or values; each image must have one class")
	}
	if pattern == nil || isMissing(text) {
		return text, nil
	}
	if value, _ := extract(pattern, text); value != "" {
		return value, nil
	}
	return "", fmt.Errorf("%q does not match the label pattern %s", text, pattern)
}
