package layout

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"

	"mp/data"
	"mp/internal/plain"
	"mp/internal/textfile"
)

// splitOf says which split people mean by the name of a folder or list.
func splitOf(name string) (data.Split, bool) {
	name = strings.TrimSuffix(strings.ToLower(name), "set")
	switch strings.TrimRight(name, "_- ") {
	case "train", "training":
		return data.Train, true
	case "val", "valid", "validation", "dev":
		return data.Val, true
	case "test", "testing":
		return data.Test, true
	}
	return "", false
}

// splitFolders returns the folders of the splits in p, nil where it has none. A folder train among others that are no splits is a
// class: of vehicles, say.
func (r *reading) splitFolders(p place) (map[data.Split]place, error) {
	parts := make(map[data.Split]place)
	var others []place
	for _, g := range p.full() {
		split, ok := splitOf(g.title())
		if !ok {
			others = append(others, g)
			continue
		}
		if first, twice := parts[split]; twice {
			return nil, data.Errorf("open dataset %s: %s and %s both contain %s images; merge the two folders", r.dir, first.at, g.at, split)
		}
		parts[split] = g
	}
	if _, ok := parts[data.Train]; !ok || len(others) > 0 && len(parts) < 2 {
		return nil, nil
	}
	for _, o := range others {
		r.said.leave("%s in %s, which is neither train nor val", count(o.total, "image"), o.at)
	}
	return parts, nil
}

// class is a folder whose images show the same.
type class struct {
	name string
	place
}

// classesIn are the folders of classes in p. Where all are called by single letters, as in Places (a/abbey, a/arch), classes are the
// folders in them.
func classesIn(p place) []class {
	var all []class
	lettered := true
	for _, f := range p.full() {
		all = append(all, class{plainName(f.title()), f})
		lettered = lettered && len(f.name) == 1 && len(f.images) == 0
	}
	if !lettered || len(all) < 2 {
		return all
	}
	letters := all
	all = nil
	for _, l := range letters {
		all = appendDeep(all, l.place, "")
	}
	return all
}

// appendDeep appends the folders below p that hold images themselves: apartment_building/outdoor.
func appendDeep(all []class, p place, name string) []class {
	for _, f := range p.full() {
		deep := path.Join(name, plainName(f.name))
		if len(f.images) > 0 {
			all = append(all, class{deep, place{&folder{images: f.images, total: len(f.images)}, f.at}})
		}
		all = appendDeep(all, f, deep)
	}
	return all
}

// plainName is the name of a class as it is compared and shown: in UTF-8, with accents as every system but macOS writes them.
func plainName(name string) string {
	if !utf8.ValidString(name) {
		name = textfile.Western([]byte(name))
	}
	if strings.ContainsFunc(name, unicode.IsControl) {
		name = strings.Join(strings.FieldsFunc(name, func(c rune) bool { return unicode.IsControl(c) || c == ' ' }), " ")
	}
	return norm.NFC.String(name)
}

// classFolders takes the images of splits that have a folder for each class. The classes are those of the training images, in the
// order of their names.
func (r *reading) classFolders(parts map[data.Split]place) error {
	train := classesIn(parts[data.Train])
	for _, c := range train {
		r.classes = append(r.classes, c.name)
	}
	r.classes = sortedUnique(r.classes)
	if len(r.classes) < 2 {
		return r.unclear(parts[data.Train])
	}
	ids := make(map[string]int32, len(r.classes))
	for i, name := range r.classes {
		ids[name] = int32(i)
	}
	r.said.layout = "a folder for each class"
	if parts[data.Train].at != "" {
		r.said.layout += " in " + parts[data.Train].at
		r.around = parts[data.Train].at + "/"
	}
	r.said.loose(parts[data.Train])
	r.images.origins[data.Train] = r.where(parts[data.Train].at)

	val, named := parts[data.Val]
	test := parts[data.Test]
	if !named && test.folder != nil && len(known(classesIn(unwrap(test, ids)), ids)) > 0 {
		val, test, r.images.testIsVal = test, place{}, true
	}
	var valImages, testImages []data.Entry
	if val.folder != nil {
		val = unwrap(val, ids)
		r.said.loose(val)
		found := classesIn(val)
		if strange := strangers(found, ids); len(strange) > 0 {
			return data.Errorf("open dataset %s: %s has %s missing from %s: %s; rename the folders to match, or remove them", r.dir, val.at, count(len(strange), "class"),
				parts[data.Train].at, plain.Some(strange, fewNames))
		}
		valImages = entriesOf(found, ids)
		r.images.origins[data.Val] = r.where(val.at)
	}
	if test.folder != nil {
		test = unwrap(test, ids)
		testImages = entriesOf(known(classesIn(test), ids), ids)
		if len(testImages) == 0 {
			testImages = appendEntries(nil, test, -1)
		} else if n := test.total - len(testImages); n > 0 {
			r.said.leave("%s in %s outside the folders of training classes", count(n, "image"), test.at)
		}
		r.images.origins[data.Test] = r.where(test.at)
	}
	r.settle(entriesOf(train, ids), valImages, testImages)
	return nil
}

func isValidation(p place) bool {
	split, ok := splitOf(p.title())
	return ok && split == data.Val
}

// validationAlone takes a data set for validation alone, as `mp attack --save` writes it: a folder val with one for each class.
func (r *reading) validationAlone(val place) error {
	found := classesIn(val)
	for _, c := range found {
		r.classes = append(r.classes, c.name)
	}
	r.classes = sortedUnique(r.classes)
	ids := make(map[string]int32, len(r.classes))
	for i, name := range r.classes {
		ids[name] = int32(i)
	}
	r.said.layout = "a folder for each class in " + val.at + ", and no images to train on"
	r.said.loose(val)
	r.images.origins[data.Val] = r.where(val.at)
	r.settle(nil, entriesOf(found, ids), nil)
	return nil
}

// unwrap returns the folder that holds the classes of val/val/cat: the only one in a split that is no class itself.
func unwrap(p place, ids map[string]int32) place {
	for len(p.images) == 0 {
		full := p.full()
		if len(full) != 1 {
			break
		}
		if _, class := ids[plainName(full[0].name)]; class || len(full[0].full()) == 0 {
			break
		}
		p = full[0]
	}
	return p
}

// known are those of some classes that have a number.
func known(classes []class, ids map[string]int32) []class {
	return slices.DeleteFunc(slices.Clone(classes), func(c class) bool { _, ok := ids[c.name]; return !ok })
}

// strangers are the names of those that have none.
func strangers(classes []class, ids map[string]int32) []string {
	var names []string
	for _, c := range classes {
		if _, ok := ids[c.name]; !ok {
			names = append(names, c.name)
		}
	}
	return names
}

// entriesOf lists the images of classes.
func entriesOf(classes []class, ids map[string]int32) []data.Entry {
	n := 0
	for _, c := range classes {
		n += c.total
	}
	entries := make([]data.Entry, 0, n)
	for _, c := range classes {
		entries = appendEntries(entries, c.place, ids[c.name])
	}
	return entries
}

// appendEntries appends the images in p and below it. Their names share memory: a million strings of their own take three times the
// time.
func appendEntries(entries []data.Entry, p place, label int32) []data.Entry {
	prefix := ""
	if p.at != "" {
		prefix = p.at + "/"
	}
	size := len(prefix) * len(p.images)
	for _, name := range p.images {
		size += len(name)
	}
	var names strings.Builder
	names.Grow(size)
	for _, name := range p.images {
		start := names.Len()
		names.WriteString(prefix)
		names.WriteString(name)
		entries = append(entries, data.Entry{Name: names.String()[start:], Label: label})
	}
	for _, f := range p.full() {
		entries = appendEntries(entries, f, label)
	}
	return entries
}

// count is a number of things: 1 image, 2 images, 2 classes.
func count(n int, what string) string {
	switch {
	case n == 1:
		return "1 " + what
	case strings.HasSuffix(what, "s"):
		return fmt.Sprintf("%d %ses", n, what)
	}
	return fmt.Sprintf("%d %ss", n, what)
}

// fewNames is how many names a list in a line has at most.
const fewNames = 5
