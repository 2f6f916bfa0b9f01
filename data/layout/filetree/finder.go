package filetree

import (
	"path"
	"strings"
	"unicode/utf8"

	"mp/data"
	"mp/data/layout/naming"
	"mp/internal/splitmix"
	"mp/internal/textfile"
)

// Results of Finder.Find other than an index.
const (
	Missing   = -1 - iota
	Outside   // the image exists, but not in the query's scope
	Ambiguous // several images match equally well
)

// Finder resolves the paths in tables. They may use backslashes, omit outer folders or the extension, or
// differ in letter case and Unicode normalisation. A lookup takes constant time unless it is ambiguous.
type Finder struct {
	Images  []data.Entry       // all images of the dataset, in tree order
	Indexes map[int]*PathIndex // by the number of trailing path components that are hashed; 0: the whole path
}

// PathIndex is a chained hash table, which is several times faster to build than a map. Links are an image's index plus 1; 0 ends a chain.
type PathIndex struct {
	first []int32    // by key modulo the length
	links []pathLink // by image index
}

type pathLink struct {
	key  uint64 // hash of the path's last components, without the image extension
	next int32
}

// Query is the context of a lookup.
type Query struct {
	Base  string           // the table's folder
	Scope func(i int) bool // the eligible images; nil: all
	Split data.Split       // images in a folder of this split are preferred
	Exact bool             // the path is complete, and relative to Base

}

// pathKey hashes the last n components of a path, or all if n is 0, without the extension.
func pathKey(name string, n int) uint64 {
	name = LastComponents(name, n)
	if naming.KindOfExtension(name) == naming.ImageFile {
		name = name[:strings.LastIndexByte(name, '.')]
	}

	// Compute NameHash (FNV-1a) of the lower-case name, without allocating for ASCII.
	h := naming.FnvStart
	for i := range len(name) {
		c := name[i]
		if c >= utf8.RuneSelf {
			return naming.NameHash(textfile.Fold(name))
		}
		if c >= 'A' && c <= 'Z' {
			c += 'a' - 'A'
		}
		h = (h ^ uint64(c)) * naming.FnvPrime
	}
	return splitmix.Mix(h)
}

// LastComponents returns the last n components of a path, or all of it if n is 0.
func LastComponents(name string, n int) string {
	pos := len(name)
	for ; n > 0 && pos >= 0; n-- {
		pos = strings.LastIndexByte(name[:pos], '/')
	}
	if pos == len(name) {
		return name
	}
	return name[pos+1:]
}

// NormalizePath converts a path from a table to forward slashes and removes a leading "./" or "/".
func NormalizePath(text string) string {
	text = strings.ReplaceAll(text, `\`, "/")
	if strings.Contains(text, "//") || strings.Contains(text, "./") {
		text = path.Clean(text)
	}
	return strings.TrimLeft(text, "/")
}

// maxComponents bounds the suffixes that are indexed.
const maxComponents = 16

// Find returns the index of the image whose path ends in text, or Missing, Outside or Ambiguous.
func (f *Finder) Find(text string, q Query) int {
	if text = NormalizePath(text); text == "" {
		return Missing
	}
	if q.Exact {
		return f.findEnd(0, path.Join(q.Base, text), q)
	}
	return f.findEnd(min(strings.Count(text, "/")+1, maxComponents), text, q)
}

// findEnd implements Find for the last n components of text, or the whole path if n is 0. Of several
// images, it prefers those with the same spelling, and then those in q.Split.
func (f *Finder) findEnd(n int, text string, q Query) int {
	index := f.indexForDepth(n)
	found := Missing
	bestScore := 0
	extension := ""
	if naming.KindOfExtension(text) == naming.ImageFile {
		extension = path.Ext(text)
	}

	key := pathKey(text, n)
	for i := index.first[key%uint64(len(index.first))] - 1; i >= 0; i = index.links[i].next - 1 {
		if index.links[i].key != key {
			continue
		}

		name := f.Images[i].Name
		if extension == "" {
			name = strings.TrimSuffix(name, path.Ext(name))
		} else if !strings.EqualFold(extension, path.Ext(name)) {
			continue
		}

		if q.Scope != nil && !q.Scope(int(i)) {
			if found == Missing {
				found = Outside
			}
			continue
		}

		score := 1
		if strings.HasSuffix(name, LastComponents(text, n)) {
			score += 2
		}
		mayHaveRival := bestScore > 0 || index.links[i].next > 0 // otherwise, skip the cost of SplitOfPath
		if q.Split != "" && mayHaveRival && naming.SplitOfPath(name) == q.Split {
			score++
		}

		if score > bestScore {
			found = int(i)
			bestScore = score
		} else if score == bestScore {
			found = Ambiguous
		}
	}
	return found
}

// indexForDepth returns the index keyed by the last depth path components. It builds the index on
// first use, and again if images were added.
func (f *Finder) indexForDepth(depth int) *PathIndex {
	if index := f.Indexes[depth]; index != nil && len(index.links) == len(f.Images) {
		return index
	}

	index := &PathIndex{make([]int32, len(f.Images)+1), make([]pathLink, len(f.Images))}
	for i, e := range f.Images {
		index.links[i].key = pathKey(e.Name, depth)
	}
	for i := range index.links {
		first := &index.first[index.links[i].key%uint64(len(index.first))]
		index.links[i].next = *first
		*first = int32(i + 1)
	}
	f.Indexes[depth] = index
	return index
}
