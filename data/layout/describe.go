package layout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"mp/data"
	"mp/data/archive"
	"mp/internal/badinput"
	"mp/internal/plain"
	"mp/internal/shell"
	"mp/internal/table"
)

// ErrLabels marks the errors of Open for a folder that has images, but whose labels or splits are ambiguous or invalid. Its packs must
// not be used in its place.
var ErrLabels = badinput.New("ambiguous or invalid labels")

type labelsError struct{ error }

func (e labelsError) Unwrap() []error { return []error{e.error, ErrLabels} }

// NeedsChoices reports whether an error of Open is about a folder whose images other Choices might label.
func NeedsChoices(err error) bool {
	unlabelled, _ := errors.AsType[unlabelledError](err)
	return unlabelled.images > 0 || errors.Is(err, ErrLabels)
}

// reading is the state of opening one folder.
type reading struct {
	mounts
	options Options
	share   float64 // of each class that is held out for validation
	tree    *tree
	finder  finder
	tables  map[[3]string]*imageTable // by name, delimiter and ids
	folders map[string][]place        // by value of source.images

	given   source // flags, and a dataset.yaml that names no images
	knownAs string // the row of knownDatasets
	doubt   error  // why a file that is named like a table is not one
	said    said
	used    map[string]bool // files that were read
}

func (r *reading) top() place { return place{r.tree.top, ""} }

func (r *reading) use(t *imageTable) {
	if t.western && !r.used[t.file] {
		r.said.note("%s is read as Windows-1252, since it is not UTF-8: save it as UTF-8 if names look wrong", t.name)
	}
	r.used[t.file] = true
}

// openFolder scans a folder, obtains its description and reads that.
func openFolder(ctx context.Context, dir string, o Options) (*Root, error) {
	r := &reading{mounts: mounts{dir: dir}, options: o, tables: map[[3]string]*imageTable{}, folders: map[string][]place{}, used: map[string]bool{}}
	var err error
	if r.share, err = o.heldOut(); err != nil {
		return nil, err
	}
	if r.tree, err = scanTree(ctx, dir); err != nil {
		return nil, err
	}
	if inside := r.miniPlaces(); len(inside) == 1 {
		return openMiniPlaces(inside[0])
	} else if len(inside) > 1 {
		return nil, data.Errorf("open dataset %s: %d folders in it are MiniPlaces roots, such as %s; specify one of them", dir, len(inside), inside[0])
	}
	if archives := r.tree.top.packed(); len(archives) > 0 && !o.unpacked {
		return openArchives(ctx, r.top(), archives, o)
	}
	r.finder = finder{images: appendEntries(nil, r.top()), indexes: map[int]*pathIndex{}}
	var root *Root
	d, err := r.describe(ctx)
	if err == nil {
		root, err = r.read(ctx, d)
	}
	if _, unlabelled := errors.AsType[unlabelledError](err); err != nil && !unlabelled && r.tree.top.total > 0 {
		return nil, labelsError{err}
	}
	return root, err
}

// miniPlaces returns the folders directly in the dataset that have the lists of MiniPlaces.
func (r *reading) miniPlaces() []string {
	var found []string
	for _, f := range r.tree.top.folders {
		if dir := r.path(f.name); slices.Contains(f.texts, "categories.txt") && r.options.readsAsMiniPlaces(dir) && !isFile(r.path(DescriptionFile)) {
			found = append(found, dir)
		}
	}
	return found
}

// describe returns the complete description of the dataset: that of dataset.yaml, of a known dataset, or the one that detection proposes,
// in each case with the user's choices applied.
func (r *reading) describe(ctx context.Context) (description, error) {
	chain := r.enclosing()
	d, err := r.declared(chain)
	if err != nil {
		return d, err
	}
	c, classes := r.options.Choices, d.classes
	flags := source{labels: c.Labels, imageColumn: c.ImageColumn, splitColumn: c.SplitColumn, groupColumn: c.GroupColumn}
	if c.LabelColumn != "" {
		flags.labelColumn = strings.Split(c.LabelColumn, ",")
	}
	r.given.override(flags)
	for _, p := range append(slices.Clone(chain), chain[len(chain)-1].full()...) {
		if len(d.splits) > 0 || !slices.Contains(chain, p) && len(chain[len(chain)-1].full()) > 4 {
			break
		}
		d = r.known(p)
	}
	if len(d.splits) == 0 {
		if d, err = r.detect(chain); err != nil {
			return d, err
		}
	}
	if err := r.apply(ctx, &d); err != nil {
		return d, err
	}
	for _, split := range splitNames() {
		if s := d.splits[split]; s != nil {
			for _, name := range s.images {
				if r.folders[name], err = r.locate(ctx, name); err != nil {
					return d, err
				}
			}
		}
	}
	for _, split := range splitNames() {
		if s := d.splits[split]; s != nil {
			if s.labels == "" && split == data.Test && len(r.located(s)[0].full()) == 0 {
				s.labels = none
			}
			if s.labels = cmp.Or(s.labels, byFolders); s.labels == embedded {
				return d, data.Errorf("open dataset %s: the %s images are files, which have no embedded labels", r.dir, split)
			}
			if err := r.complete(s, d.primary()); err != nil {
				return d, err
			}
		}
	}
	if classes != nil {
		d.classes = classes
	} else if d.classes == nil && !r.said.declared {
		d.classes = r.classFile(d, chain)
	}
	return d, nil
}

func (r *reading) located(s *source) (places []place) {
	for _, name := range s.images {
		places = append(places, r.folders[name]...)
	}
	return places
}

// declared reads the outermost dataset.yaml. If it names no images, its keys act like flags, and the description has no splits.
func (r *reading) declared(chain []place) (description, error) {
	for _, p := range chain {
		file := r.path(path.Join(p.at, DescriptionFile))
		if !isFile(file) {
			continue
		}
		d, common, err := readDescription(file)
		if errors.Is(err, errForeign) {
			r.said.note("%s is ignored, because it describes a YOLO dataset", path.Join(p.at, DescriptionFile))
			break
		} else if err != nil {
			return d, err
		}
		d.rebase(p.at)
		if r.said.declared = len(d.splits) > 0; !r.said.declared {
			common.rebase(p.at)
			r.given = common
		}
		r.used[file] = true
		for _, s := range append(slices.Collect(maps.Values(d.splits)), &r.given) {
			for _, name := range slices.Concat(s.images, d.classes[:min(len(d.classes), 1)], []string{s.columnsFile(), s.list, s.ids}) {
				if r.options.unpacked && strings.Contains(file, archive.UnpackedSuffix) && name != "" && !filepath.IsLocal(name) {
					return d, data.Errorf("read %s: it comes from an archive, and must not refer to %s outside it", file, name)
				}
			}
		}
		return d, nil
	}
	return description{}, nil
}

// apply overrides a description with the user's choices. They apply to the training split and to the splits that are labelled like it.
func (r *reading) apply(ctx context.Context, d *description) error {
	train, given := d.primary(), r.given
	if given.labels != "" && given.labels != train.labels && !isTable(given.labels) && train.list == "" && train.splitColumn != "" {
		train.list = train.labels // it still assigns the splits
	}
	before, labelled := train.labels, ""
	for _, s := range d.splits {
		if s != train && s.labels != before {
			if given.labelColumn != nil && isTable(s.labels) {
				s.labelColumn = nil // complete prefers that of the training split
				if !isTable(before) && given.labels == "" {
					s.labelColumn, labelled = given.labelColumn, s.labels
				}
			}
			continue
		}
		if given.labels != "" && given.labels != s.labels {
			s.labelColumn, s.labelRegexp = nil, ""
			if isTable(given.labels) {
				s.imageColumn = ""
			}
		}
		s.override(given)
	}
	if !isTable(train.labels) {
		train.labelColumn = nil
	}
	for _, c := range [][3]string{{"label-column", strings.Join(given.labelColumn, ","), cmp.Or(labelled, train.labels)}, {"image-column", given.imageColumn, train.columnsFile()},
		{"split-column", strings.TrimSuffix(given.splitColumn, none), train.rowsFile()}, {"group-column", given.groupColumn, train.columnsFile()}} {
		if c[1] != "" && !isTable(c[2]) && (c[0] != "label-column" || r.options.ValData == "") {
			return data.Errorf("open dataset %s: --%s %s: no table with this column was found; specify one with --labels FILE", r.dir, c[0], c[1])
		}
	}
	if r.options.ValData == "" {
		return nil
	}
	if delete(d.splits, data.Val); train.rowsFile() != "" {
		t, err := r.listOfImages(train.rowsFile(), train)
		if err != nil {
			return err
		}
		if train.splitColumn != "" || len(t.splitColumns()) > 0 { // its validation rows are replaced
			train.splitValues = maps.Collect(maps.All(train.splitValues))
			train.splitValues[string(data.Val)] = none
		}
	}
	if r.options.ValData == none && len(d.splits) == 0 {
		return data.Errorf("open dataset %s: --val-data none leaves no images", r.dir)
	} else if r.options.ValData == none {
		return nil
	}
	val, err := r.detectValidation(ctx, train)
	if d.splits[data.Val] = val; err == nil && isTable(val.labels) && !isTable(train.labels) {
		val.labelColumn = given.labelColumn
	}
	return err
}

// option is one reading of an ambiguous dataset, and the flag that selects it.
type option struct{ flag, value, meaning string }

// ask returns the error for a dataset with several plausible readings.
func (r *reading) ask(reason string, options []option) error {
	const most = 12
	var rows [][]string
	for _, o := range options[:min(len(options), most)] {
		rows = append(rows, []string{"--" + o.flag + " " + shell.Quote(o.value), plain.Escape(o.meaning)})
	}
	if len(options) > most {
		rows = append(rows, []string{fmt.Sprintf("and %d more", len(options)-most)})
	}
	return data.Errorf("open dataset %s: %s; choose a reading:\n%sor describe the dataset in %s (see `mp help images`)", plain.Escape(r.dir), plain.Escape(reason), table.Align("  ", rows), DescriptionFile)
}
