package layout

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"

	"mp/data"
	"mp/internal/plain"
)

// detection proposes a description for a dataset that has none. Where several are plausible it asks instead.
type detection struct {
	*reading
	root   place                        // the innermost folder that encloses all images
	parts  map[data.Split]place         // the folders of splits
	byRole map[data.Split][]*imageTable // the tables of each split; "": those of all images
}

// enclosing returns the dataset's folder and those in it that enclose all of its images, outermost first. A split's folder does not count.
func (r *reading) enclosing() []place {
	chain := []place{r.top()}
	for {
		p := chain[len(chain)-1]
		full := p.full()
		if len(full) != 1 || len(p.images) > 0 {
			return chain
		}
		if split, rest := splitIn(full[0].title()); split != "" && split != data.Test && rest == "" {
			if inner, _, _ := r.splitFolders(full[0]); len(inner) < 2 {
				return chain
			}
		}
		chain = append(chain, full[0])
	}
}

// detect proposes a description for the images in the last folder of chain.
func (r *reading) detect(chain []place) (description, error) {
	g := &detection{reading: r, root: chain[len(chain)-1], byRole: map[data.Split][]*imageTable{}}
	d := description{splits: map[data.Split]*source{}}
	if g.root.total == 0 {
		return d, r.unclear(g.root)
	}
	parts, others, err := r.splitFolders(g.root)
	if err != nil {
		return d, err
	}
	g.parts = parts
	if at := r.options.ValData; at != "" { // a folder of the dataset is not a class if it is the validation data
		others = slices.DeleteFunc(others, func(p place) bool {
			if p.at == at {
				parts[data.Val] = p
			}
			return p.at == at
		})
	}
	if err := g.findTables(chain, others); err != nil {
		return d, err
	}
	if err := g.resolveFolders(others); err != nil {
		return d, err
	}
	if nested := g.splitsInClasses(); nested != nil {
		return description{splits: nested}, nil
	}
	for _, split := range splitNames() {
		if split == data.Val && r.options.ValData != "" && len(d.splits) > 0 {
			continue
		}
		s, err := g.propose(split, d.splits[data.Train])
		if err != nil {
			return d, err
		}
		if s != nil {
			d.splits[split] = s
		}
	}
	if len(d.splits) == 0 {
		return d, r.unclear(g.root)
	}
	return d, nil
}

// resolveFolders decides whether folders that are named like splits are splits, given the other folders next to them.
func (g *detection) resolveFolders(others []place) error {
	train, hasTrain := g.parts[data.Train]
	tabled := len(g.byRole[""])+len(g.byRole[data.Train]) > 0
	switch _, rest := splitIn(cmp.Or(train.folder, &folder{}).title()); {
	case hasTrain && (len(g.parts) > 1 || len(others) == 0):
		if len(g.parts) > 1 && g.options.ValData == "" && g.parts[data.Val].folder == nil && g.source(g.parts[data.Test], train).labels == none {
			return g.askValidation(train, others, false)
		}
	case hasTrain && tabled && rest == "" && slices.ContainsFunc(slices.Concat(g.byRole[""], g.byRole[data.Train]), func(t *imageTable) bool { return t.within(g.reading, train) }):
	case hasTrain && len(train.full()) > 1 && len(train.images) == 0 && g.given.labels == "" && g.options.ValData == "" && !tabled:
		return g.askValidation(train, others, len(others) < 4)
	case hasTrain && len(train.full()) > 1 && (g.options.ValData != "" || g.given.labels != "" && g.given.labels != byFolders):
	case len(others) > 0 || len(g.root.images) > 0:
		delete(g.parts, data.Train) // a class: of vehicles, for example
		for split, p := range g.parts {
			if !tabled && len(p.full()) == 0 && len(g.byRole[split]) == 0 && p.at != g.options.ValData && g.given.labels == "" || g.given.labels == byFolders && len(p.full()) == 0 {
				delete(g.parts, split)
			}
		}
	}
	return nil
}

// askValidation asks whether a folder next to the training folder contains validation images. Unless always is set, it asks only about
// folders that have the same classes.
func (g *detection) askValidation(train place, others []place, always bool) error {
	var options []option
	for _, p := range others {
		if g.source(p, train).labels == byFolders {
			options = append(options, option{"val-data", p.at, fmt.Sprintf("train on %s and validate on %s", train.at, p.at)})
		}
	}
	if options == nil && !always {
		if len(g.parts) == 1 {
			delete(g.parts, data.Train)
		}
		return nil
	}
	options = append(options, option{"val-data", none, fmt.Sprintf("use only %s, and hold out some of it for validation", train.at)})
	if len(g.parts) == 1 {
		options = append(options, option{"labels", byFolders, "the classes are " + plain.Some(classNames(classesIn(g.root)), fewNames)})
	}
	return g.ask(fmt.Sprintf("the purpose of %s next to %s is unclear", others[0].at, train.at), options)
}

// source returns a source for p that is labelled by folders if it has a class folder of train, and else unlabelled.
func (g *detection) source(p, train place) *source {
	if p.folder == nil {
		return &source{labels: none}
	}
	names := classNames(classesIn(train.unwrapped(func(string) bool { return false })))
	isClass := func(name string) bool { _, ok := slices.BinarySearch(names, name); return ok }
	inner := p.unwrapped(isClass)
	if slices.ContainsFunc(classesIn(inner), func(c class) bool { return isClass(c.name) }) {
		return &source{images: []string{g.spell(inner.at)}, labels: byFolders}
	}
	return &source{images: []string{g.spell(p.at)}, labels: none}
}

// splitsInClasses describes cat/train, cat/val, dog/train and so on. It returns nil for other layouts.
func (g *detection) splitsInClasses() map[data.Split]*source {
	if len(g.parts) > 0 || len(g.byRole) > 0 || g.given.labels != "" || len(g.root.full()) < 2 {
		return nil
	}
	splits := map[data.Split]*source{}
	for _, class := range g.root.full() {
		parts, others, _ := g.splitFolders(class)
		if parts[data.Train].folder == nil || len(parts) < 2 || len(others)+len(class.images) > 0 || len(parts[data.Train].full()) > 0 {
			return nil
		}
		for split, p := range parts {
			splits[split] = cmp.Or(splits[split], &source{labels: `([^/]+)/[^/]+/[^/]+$`})
			if name := path.Join(g.root.at, "*", p.name); !slices.Contains(splits[split].images, name) {
				splits[split].images = append(splits[split].images, name)
			}
		}
	}
	return splits
}

// propose returns the source of a split, or nil if the dataset lacks it. Train is the source of the training split, if that is known.
func (g *detection) propose(split data.Split, train *source) (*source, error) {
	p, hasFolder := g.parts[split]
	if !hasFolder {
		if p = g.root; len(g.byRole[split]) == 0 && (split != data.Train || g.root.total == g.inParts()) {
			return nil, nil
		}
	}
	s := &source{images: []string{g.spell(p.at)}}
	labels, list, err := g.tablesOf(split, p, train)
	if err != nil {
		return nil, err
	}
	for _, t := range []*imageTable{labels, list} {
		if t != nil && hasFolder && g.root.has(p.first) && (len(t.splitColumns()) > 0 && g.given.splitColumn != none && t.role == "" || t.role == split && !t.within(g.reading, p)) {
			p, s.images = g.root, []string{g.spell(g.root.at)} // the table decides, wherever the images are
		}
	}
	if list != nil {
		s.list = list.name
	}
	if labels != nil {
		if s.labels = labels.name; labels.role != split && train != nil && train.images[0] == g.spell(g.root.at) && len(labels.splitColumns()) > 0 && s.labels == train.labels {
			return nil, nil // the split column covers it
		}
		return s, nil
	}
	if train == nil {
		if p == g.root && hasFolder && list != nil { // a table assigns the splits of train/cat and val/cat
			s.labels = byParent
			return s, nil
		}
		return s, g.labelByPath(s, p, split)
	}
	if !isTable(train.labels) && (train.labels != byFolders || !hasFolder) {
		s.labels = train.labels
		if !hasFolder {
			s.images = slices.Clone(train.images)
		}
		if hasFolder && split == data.Test && s.labels == byParent && len(p.full()) == 0 {
			s.labels = none
		}
		return s, nil
	}
	if s.labels = none; hasFolder {
		inner := p.unwrapped(func(string) bool { return false })
		if found := g.source(p, cmp.Or(g.parts[data.Train], g.root)); found.labels == byFolders {
			s.images, s.labels = found.images, byFolders
		} else if n := len(inner.full()); n > 1 && (split == data.Val || isTable(train.labels)) || n == 1 && split == data.Val && !structural.MatchString(inner.full()[0].name) {
			s.images, s.labels = []string{g.spell(inner.at)}, byFolders
		}
	}
	if s.labels == none && split == data.Val {
		return nil, g.ask(fmt.Sprintf("the validation images in %s have neither class folders nor a label file", cmp.Or(s.list, g.spell(p.at))), []option{
			{"val-data", "FILE", "a table of their labels"}, {"val-data", none, "ignore them, and hold out training images for validation"}})
	}
	return s, nil
}

func (g *detection) inParts() (images int) {
	for _, p := range g.parts {
		images += p.total
	}
	return images
}

// labelByPath labels the first split by its class folders, unless they seem to be something else.
func (g *detection) labelByPath(s *source, p place, split data.Split) error {
	if s.labels = g.given.labels; s.labels != "" && s.labels != byFolders {
		return nil
	}
	if p != g.root {
		p = p.unwrapped(func(string) bool { return false })
	}
	classes := g.classesIn(p)
	if len(classes) == 0 || len(classes) == 1 && split == data.Train {
		if s.labels = g.knownPattern(p); s.labels != "" {
			return nil
		}
		return g.unclear(p)
	}
	s.images, s.labels = []string{g.spell(p.at)}, byFolders
	names := classNames(classes)
	if g.given.labels != "" {
		return nil
	}
	options := []option{{"labels", byFolders, "the classes are " + plain.Some(names, fewNames)}}
	inner := classNames(classesIn(classes[0].place))
	repeated := len(classes) > 1 && len(inner) > 1 && !slices.ContainsFunc(classes, func(c class) bool { return len(c.images) > 0 || !slices.Equal(classNames(classesIn(c.place)), inner) })
	if !g.areParts(classes) && (!repeated || areSerial(inner) && !areSerial(names)) {
		return nil
	}
	if len(inner) > 0 {
		options = append(options, option{"labels", byParent, "the classes are the folders that contain the images, such as " + plain.Some(inner, fewNames)})
	}
	return g.ask(fmt.Sprintf("the folders %s may be parts of the dataset rather than classes", plain.Some(names, fewNames)), append(append(options, g.patterns(p)...), option{"labels", "FILE", "a table of images and labels"}))
}

// classesIn returns the folders in p that are not splits.
func (g *detection) classesIn(p place) []class {
	return slices.DeleteFunc(classesIn(p), func(c class) bool { return slices.Contains(slices.Collect(maps.Values(g.parts)), c.place) })
}

// areParts reports whether folders are named like the parts of a dataset.
func (g *detection) areParts(classes []class) bool {
	splits := 0
	for _, c := range classes {
		if split, _ := splitIn(c.name); split != "" {
			splits++
		}
	}
	return splits > 1 && splits >= len(classes)-1 && len(classes) <= 4 || len(classes) < 100 && slices.ContainsFunc(classes, func(c class) bool { return structural.MatchString(c.name) })
}

// patterns suggests a label pattern if the images in p are named like cat.1.jpg or hot_dog_12.jpg.
func (r *reading) patterns(p place) []option {
	const pattern = `^(.*\pL)[._ -]*\(?\d+\)?\.`
	re, labels := regexp.MustCompile(pattern), map[string]bool{}
	for _, e := range r.finder.images[p.first : p.first+p.total] {
		label, _ := extract(re, path.Base(e.Name))
		if labels[label] = true; label == "" || len(labels) > p.total/2 {
			return nil
		}
	}
	if len(labels) < 2 {
		return nil
	}
	return []option{{"labels", pattern, "the classes are in the file names: " + plain.Some(slices.Sorted(maps.Keys(labels)), fewNames)}}
}

// detectValidation proposes the source of --val-data, which is a folder, an archive or a table.
func (r *reading) detectValidation(ctx context.Context, train *source) (*source, error) {
	name := r.options.ValData
	g := &detection{reading: r, root: r.top(), parts: map[data.Split]place{}, byRole: map[data.Split][]*imageTable{}}
	trained, err := r.locate(ctx, train.images[0])
	if err != nil {
		return nil, err
	}
	g.parts[data.Train] = trained[0]
	var own *imageTable
	if kindOfEnding(name) == textFile {
		if own, err = r.openTable(name, &source{}); err != nil {
			return nil, err
		}
		// A table elsewhere usually lists the images next to it.
		beside := len(own.images) > 0 && isFile(filepath.Join(filepath.Dir(own.file), cell(own.sample[0], own.images[0])))
		if name = filepath.Dir(name); filepath.IsLocal(name) || own.exists && !beside {
			name = ""
		}
	}
	if name != "" {
		found, err := r.locate(ctx, name)
		if err != nil {
			return nil, err
		}
		p := found[0]
		for len(p.images) == 0 && len(p.full()) == 1 && len(p.full()[0].full()) > 1 {
			p = p.full()[0]
		}
		parts, _, _ := r.splitFolders(p)
		if p = cmp.Or(parts[data.Val], parts[data.Test]); p.folder == nil || len(p.full())+len(p.texts) == 0 && own == nil {
			p = found[0]
		}
		g.parts[data.Val] = p
		clear(r.tables) // they were inspected without these images
		if own == nil {
			err = g.collect(found[0], data.Val, 2)
		}
		if err != nil {
			return nil, err
		}
	}
	if own != nil {
		if own, err = r.listOfImages(r.options.ValData, &source{}); err != nil {
			return nil, err
		}
		own.role, g.byRole[data.Val] = data.Val, []*imageTable{own}
		if parts, _, _ := r.splitFolders(r.enclosing()[len(r.enclosing())-1]); name == "" && parts[data.Val].folder != nil {
			g.parts[data.Val] = parts[data.Val]
		}
	}
	s, err := g.propose(data.Val, train)
	if s == nil && err == nil {
		s = &source{images: []string{g.spell(g.parts[data.Val].at)}, labels: train.labels, splitColumn: none}
	}
	if s != nil && s.rowsFile() != "" {
		s.splitColumn = none // all of it is validation data
	}
	return s, err
}
