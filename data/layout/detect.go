package layout

import (
	"context"
	"os"
	"path"
	"path/filepath"
	"slices"

	"mp/data"
	"mp/data/archive"
)

// mostClasses is the most that a data set may have.
const mostClasses = 100_000

// layout is how a folder says which images there are and what they show.
type layout interface {
	// splits are the parts that it has images of.
	splits() []data.Split
	// entries are the images of a split. The caller must not change them.
	entries(split data.Split) ([]data.Entry, error)
	// path is the file of an image.
	path(name string) string
	// origin is the list or folder that names the images of a split.
	origin(split data.Split) string
}

// listed are the images of a folder that was gone over when it was opened.
type listed struct {
	dir     string
	of      map[data.Split][]data.Entry
	origins map[data.Split]string

	sampledVal bool // the validation images are taken from the training images
	testIsVal  bool // the test images serve for validation
}

func (l *listed) splits() []data.Split {
	var splits []data.Split
	for _, s := range []data.Split{data.Train, data.Val, data.Test} {
		if len(l.of[s]) > 0 {
			splits = append(splits, s)
		}
	}
	return splits
}

func (l *listed) entries(split data.Split) ([]data.Entry, error) {
	if len(l.of[split]) == 0 {
		return nil, data.Errorf("open dataset %s: it has no %s images", l.dir, split)
	}
	return l.of[split], nil
}

func (l *listed) path(name string) string {
	if filepath.IsAbs(name) { // a list names an image elsewhere
		return name
	}
	return l.dir + string(os.PathSeparator) + name
}

func (l *listed) origin(split data.Split) string { return l.origins[split] }

// reading is the work of understanding one folder.
type reading struct {
	dir      string
	tree     *tree
	share    float64 // of each class that is held out for validation
	classes  []string
	images   *listed
	around   string // what the names of all images begin with
	said     said
	used     []string // lists and class-name files that were read
	enclosed bool     // it was in an archive
	doubt    error    // why a list does not say what images show
}

// openFolder understands any folder of images but MiniPlaces' own.
func openFolder(ctx context.Context, dir string, o Options) (*Root, error) {
	r := &reading{dir: dir, enclosed: o.unpacked, images: &listed{dir: dir, of: make(map[data.Split][]data.Entry), origins: make(map[data.Split]string)}}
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
		return openArchives(ctx, dir, archives, o)
	}
	if err := r.understand(place{r.tree.top, ""}); err != nil {
		return nil, err
	}
	if n := len(r.classes); n > mostClasses {
		return nil, data.Errorf("open dataset %s: %d classes; the limit is %d", dir, n, mostClasses)
	}
	if n := len(r.images.of[data.Train]); n > data.MaxImages {
		return nil, data.Errorf("open dataset %s: %d images; the limit is %d", dir, n, data.MaxImages)
	}
	r.countUnused(place{r.tree.top, ""})
	r.said.files(r.tree.left)
	r.said.capitals(r.classes)
	return &Root{dir: dir, classes: r.classes, layout: r.images, said: r.said}, nil
}

// countUnused counts the text files and archives in and below p that contribute nothing to the dataset.
func (r *reading) countUnused(p place) {
	for _, name := range p.texts {
		if name = path.Join(p.at, name); !slices.Contains(r.used, name) {
			r.tree.left[textFile].add(name)
		}
	}
	for _, name := range p.archives {
		if !slices.ContainsFunc(p.folders, func(f *folder) bool { return f.name == name+archive.UnpackedSuffix }) {
			r.tree.left[archiveFile].add(path.Join(p.at, name))
		}
	}
	for _, f := range p.folders {
		r.countUnused(p.in(f))
	}
}

// miniPlaces are the folders directly in the data set that have MiniPlaces' lists.
func (r *reading) miniPlaces() []string {
	var found []string
	for _, f := range r.tree.top.folders {
		if dir := r.where(f.name); slices.Contains(f.texts, "categories.txt") && isMiniPlaces(dir) {
			found = append(found, dir)
		}
	}
	return found
}

// where is the folder that lies at a place below the data set.
func (r *reading) where(at string) string { return filepath.Join(r.dir, filepath.FromSlash(at)) }

// place is a folder and where it lies below the data set: "" for the data set itself.
type place struct {
	*folder
	at string
}

// in is a folder directly in p.
func (p place) in(f *folder) place { return place{f, path.Join(p.at, f.name)} }

// understand finds out how the folder at, or the only one in it, says what its images show.
func (r *reading) understand(p place) error {
	parts, err := r.splitFolders(p)
	if err != nil {
		return err
	}
	full := p.full()
	sorted := parts != nil && len(parts[data.Train].full()) > 1 || parts == nil && len(full) > 1
	if len(p.texts) > 0 {
		if ok, err := r.lists(p, sorted); ok || err != nil {
			return err
		}
	}
	switch {
	case parts != nil:
		return r.classFolders(parts)
	case len(full) > 1:
		return r.classFolders(map[data.Split]place{data.Train: p})
	case len(full) == 1 && len(p.images) == 0 && isValidation(full[0]) && len(full[0].full()) > 0:
		return r.validationAlone(full[0])
	case len(full) == 1 && len(p.images) == 0 && (len(full[0].full()) > 0 || len(full[0].texts) > 0):
		return r.understand(full[0])
	}
	return r.unclear(p)
}

// full are the folders in p that have images.
func (p place) full() []place {
	var full []place
	for _, f := range p.folders {
		if f.total > 0 {
			full = append(full, p.in(f))
		}
	}
	return full
}

// settle takes the images of the splits as they were found. Without images for validation some of each class are held out.
func (r *reading) settle(train, val, test []data.Entry) {
	r.images.of[data.Test] = test
	r.images.of[data.Train], r.images.of[data.Val] = train, val
	if len(val) > 0 {
		r.said.validation = "from " + inside(r.dir, r.images.origins[data.Val])
		return
	}
	r.images.origins[data.Val], r.images.sampledVal = r.images.origins[data.Train]+" (for validation)", true
	if r.share == 0 {
		_, r.images.of[data.Val] = holdBack(train, r.around, len(r.classes), usualShare)
		r.said.validation = "a sample of the training images, because nothing is held out (--val-split none)"
		return
	}
	r.images.of[data.Train], r.images.of[data.Val] = holdBack(train, r.around, len(r.classes), r.share)
	r.said.validation = "held out of the training images"
}

// sortedUnique sorts names and takes away those that are there twice.
func sortedUnique(names []string) []string {
	slices.Sort(names)
	return slices.Compact(names)
}
