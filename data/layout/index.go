package layout

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"mp/data"
	"mp/data/container"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
)

// An index saves the result of opening a dataset of shards, so that the next Open only compares the sizes
// and times of its files. Each way of reading the dataset has its own.
const (
	indexPrefix = ".mp-index."
	// indexVersion must change with the format, and whenever shards give another Root or other facts.
	indexVersion     = 5
	minIndexedImages = 1000
)

// savedRoot is a Root without its entries. Its paths are relative to the dataset, except for Validation.Dir.
type savedRoot struct {
	ID         string   // random; ties facts to this version of the index
	Stamp      string   // of the dataset's folder, before it was read
	Read       []string // the files that were read, which may be outside it
	ReadStamp  string
	Validation *validationSource // may be nil

	Classes                  []string
	Summary                  dataset.Summary
	Description, ImageColumn string
	Counts                   map[data.Split]int
	Origins                  map[data.Split]string
	Missing                  map[string]bool
	SampledVal, TestIsVal    bool
	ReservesTest             bool
	Groups                   map[string]uint64
}

// validationSource identifies the dataset of embedded validation images.
type validationSource struct{ Dir, LabelColumn, Stamp string }

// indexedSplit is a split whose entries are loaded on first use.
type indexedSplit struct {
	count   int
	entries func() ([]data.Entry, error)
}

// index loads and saves the index of one dataset. A nil index does neither.
type index struct {
	dir     string
	options reading.Options
	listing *container.Listing
	stamp   string
}

// locateIndex returns nil if the dataset cannot have an index.
func locateIndex(dir string, o reading.Options) *index {
	if len(o.IndexFolders) == 0 || o.Unpacked {
		return nil
	}

	listing := container.List(dir)
	if listing == nil {
		return nil
	}

	folder, names, looseImages := listing.Files()
	names = slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		isLog := strings.HasSuffix(name, ".log") || strings.HasSuffix(name, ".out")
		return isLog || naming.KindOf(filepath.Base(name)) == naming.SystemFile
	})
	return &index{dir: strings.TrimSuffix(dir, "/"), options: o, listing: listing, stamp: fmt.Sprint(stampFiles(folder, names), " ", looseImages)}
}

// stampFiles hashes the names, sizes and times of files in dir. The change time reveals a file whose
// modification time was restored.
func stampFiles(dir string, names []string) string {
	h := sha256.New()
	for _, name := range names {
		var s unix.Stat_t
		err := unix.Stat(filepath.Join(dir, name), &s)
		fmt.Fprintln(h, name, err, s.Size, s.Mtim, s.Ctim)
	}
	return fmt.Sprintf("%x", h.Sum(nil))
}

// stampValidation identifies the images that r contributes as --val-data.
func (r *Root) stampValidation() string {
	if r.HasIndex() {
		return r.facts.id
	}
	entries, _ := r.entriesForValidation()
	files := make([]string, len(entries))
	for i, e := range entries {
		files[i] = r.Source(e.Name).File()
	}
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%q %v %s", r.classes, entries, stampFiles("", slices.Compact(files)))))
}

func absolute(path string) string {
	result, _ := filepath.Abs(path)
	return cmp.Or(result, path)
}

func relativeTo(dir, path string) string {
	result, _ := filepath.Rel(absolute(dir), absolute(path))
	return result
}

// listPaths returns where the index of a new or a recorded reading may be.
func (x *index) listPaths(isRecorded bool) (paths []string) {
	o := x.options
	fraction, _ := o.ValFraction() // Open has checked it
	key := sha256.Sum256(fmt.Append(nil, indexVersion, strconv.Quote(relativeTo(o.IndexFolders[0], x.dir)), fmt.Sprintf("%q %q", o.Choices, o.Description),
		fraction, o.Legacy, isRecorded))
	for _, folder := range o.IndexFolders {
		paths = append(paths, filepath.Join(folder, fmt.Sprintf("%s%.8x", indexPrefix, key)))
	}
	return paths
}

// load returns the dataset from a current index, or nil. A resumed run uses that of a new run, if it reads the same images.
func (x *index) load(ctx context.Context) *Root {
	if x == nil || x.options.Reindex {
		return nil
	}

	for _, isRecorded := range slices.Compact([]bool{false, x.options.IsRecorded}) {
		for _, path := range x.listPaths(isRecorded) {
			f, err := openIndexFile(path)
			if err != nil {
				continue
			}
			if root := x.restore(ctx, f); root != nil {
				root.facts = newFactCache(f.root.ID, x.listPaths(isRecorded), func() bool { return x.options.SaveIndex && ctx.Err() == nil })
				return root
			}
			f.Close()
		}
	}
	return nil
}

// restore returns the dataset that f describes, or nil if that is out of date.
func (x *index) restore(ctx context.Context, f *indexFile) *Root {
	s := f.root
	hasOtherSplits := s.ReservesTest != x.options.ReservesTest() && (s.TestIsVal || s.Counts[data.Test] > 0)
	if hasOtherSplits || s.Stamp != x.stamp || s.ReadStamp != stampFiles(absolute(x.dir), s.Read) {
		return nil
	}

	options := container.Options{ImageColumn: s.ImageColumn, SpoolBytes: x.options.SpoolBytes}
	root := &Root{
		dir: x.dir, classes: s.Classes, summary: s.Summary, description: s.Description, missing: s.Missing, groups: s.Groups,
		containers: x.listing.Restore(ctx, options, f.readShard),
	}

	if v := s.Validation; v != nil {
		o := validationOptions(x.options)
		o.LabelColumn = v.LabelColumn
		var err error
		if root.validation, err = Open(ctx, v.Dir, o); err != nil || root.validation.stampValidation() != v.Stamp {
			return nil
		}
	}

	l := &listedLayout{
		Mounts: filetree.Mounts{Dir: root.containers.Dir}, sampledVal: s.SampledVal, testIsVal: s.TestIsVal,
		origins: map[data.Split]string{}, indexed: map[data.Split]indexedSplit{},
	}
	for split, origin := range s.Origins {
		l.origins[split] = filepath.Join(x.dir, origin)
	}
	for split, count := range s.Counts {
		l.indexed[split] = indexedSplit{count, sync.OnceValues(func() ([]data.Entry, error) { return x.loadEntries(ctx, f, split) })}
	}

	root.layout = l
	return root
}

// loadEntries reads a split from f or, if that is damaged, from the shards.
func (x *index) loadEntries(ctx context.Context, f *indexFile, split data.Split) ([]data.Entry, error) {
	if entries, err := f.readEntries(split); err == nil {
		return entries, nil
	}

	o := x.options
	o.Reindex = true
	root, err := Open(ctx, x.dir, o)
	if err != nil {
		return nil, err
	}
	return root.Entries(split)
}

// save writes the index of root, which r has opened. Without one, the next Open reads the shards again.
func (x *index) save(root *Root, r *opener) {
	l := root.layout.(*listedLayout)
	if x == nil || !x.options.SaveIndex || len(r.Finder.Images) < minIndexedImages || len(l.Outside) > 0 {
		return
	}
	if root.summary.AssumedNames != "" { // they belong to another dataset, which the index does not identify
		return
	}

	s := savedRoot{
		ID: rand.Text(), Stamp: x.stamp, Validation: r.validationSource,
		Classes: root.classes, Summary: root.summary, Description: root.description, ImageColumn: r.Containers.ImageColumn,
		Counts: map[data.Split]int{}, Origins: map[data.Split]string{}, Missing: root.missing, Groups: root.groups,
		SampledVal: l.sampledVal, TestIsVal: l.testIsVal, ReservesTest: x.options.ReservesTest(),
	}

	for _, path := range slices.Concat(r.Containers.Paths(), slices.Collect(maps.Keys(r.Used))) {
		s.Read = append(s.Read, relativeTo(x.dir, path))
	}
	s.ReadStamp = stampFiles(absolute(x.dir), s.Read)
	if s.Validation != nil {
		s.Validation.Stamp = root.validation.stampValidation()
	}

	for split, origin := range l.origins {
		s.Origins[split] = relativeTo(x.dir, origin)
	}
	for _, split := range l.splits() {
		s.Counts[split] = len(l.bySplit[split])
	}

	members := listIndexMembers(s, l.bySplit, r.Containers)
	paths := x.listPaths(x.options.IsRecorded)
	if slices.ContainsFunc(paths, func(path string) bool { return writeMembers(path, members, r.Containers.Paths()) == nil }) {
		root.facts = newFactCache(s.ID, paths, func() bool { return true })
		root.Summary() // every later command needs these facts, and they are cheap while the shards are indexed
		_, _ = root.CountTrainingClasses()
		for split := range s.Counts {
			_, _ = root.SplitInfo(split)
		}
	}
}
