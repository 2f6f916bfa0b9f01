package layout

import (
	"path"
	"path/filepath"
	"strings"
	"unicode/utf8"

	"mp/data"
	"mp/internal/splitmix"
	"mp/internal/textfile"
)

// Results of finder.find other than an index.
const (
	missing   = -1 - iota
	outside   // the image exists, but not in the query's scope
	ambiguous // several images match equally well
)

// finder resolves the paths in label files (tables). They may be absolute paths of another machine,
// use backslashes, omit folders or the extension, or differ in letter case and Unicode
// normalisation. A lookup takes constant time unless it is ambiguous.
type finder struct {
	images  []data.Entry       // all images of the dataset, in tree order
	indexes map[int]*pathIndex // by the number of trailing path components that are hashed; 0: the whole path
}

// pathIndex is a chained hash table, which is several times faster to build than a map. Links are an image's index plus 1; 0 ends a chain.
type pathIndex struct {
	first []int32    // by key modulo the length
	links []pathLink // by image index
}

type pathLink struct {
	key  uint64 // hash of the path's last components, without the image extension
	next int32
}

// query is the context of a lookup.
type query struct {
	base  string           // the table's folder, to which paths are preferably relative
	scope func(i int) bool // the eligible images; nil: all
	split data.Split       // images in a folder of this split are preferred
	loose bool             // the table was written for another folder structure, so match the longest common suffix
}

// pathKey hashes the last n components of a path, or all if n is 0, without the extension.
func pathKey(name string, n int) uint64 {
	name = lastComponents(name, n)
	if kindOfExtension(name) == imageFile {
		name = name[:strings.LastIndexByte(name, '.')]
	}
	// Compute nameHash (FNV-1a) of the lower-case name, without allocating for ASCII.
	h := fnvStart
	for i := range len(name) {
		c := name[i]
		if c >= utf8.RuneSelf {
			return nameHash(textfile.Fold(name))
		}
		if c >= 'A' && c <= 'Z' {
			c += 'a' - 'A'
		}
		h = (h ^ uint64(c)) * fnvPrime
	}
	return splitmix.Mix(h)
}

// lastComponents returns the last n components of a path, or all of it if n is 0.
func lastComponents(name string, n int) string {
	pos := len(name)
	for ; n > 0 && pos >= 0; n-- {
		pos = strings.LastIndexByte(name[:pos], '/')
	}
	if pos == len(name) {
		return name
	}
	return name[pos+1:]
}

// normalizePath converts a path from a table to forward slashes and removes a leading "./" or "/".
func normalizePath(text string) string {
	text = strings.ReplaceAll(text, `\`, "/")
	if strings.Contains(text, "//") || strings.Contains(text, "./") {
		text = path.Clean(text)
	}
	return strings.TrimLeft(text, "/")
}

// maxComponents bounds the suffixes that are indexed.
const maxComponents = 16

// find returns the index of the image that text names, or missing, outside or ambiguous. Unless
// q.loose is set, one of the two paths must be a suffix of the other.
func (f *finder) find(text string, q query) int {
	if text = normalizePath(text); text == "" {
		return missing
	}
	n := min(strings.Count(text, "/")+1, maxComponents)
	found := f.bestMatch(n, n, text, q)
	for n--; n > 0 && found == missing; n-- {
		if q.loose {
			found = f.bestMatch(n, n, text, q)
		} else {
			found = f.bestMatch(0, n, text, q)
		}
	}
	return found
}

// bestMatch looks up the last n components of text in the index for depth, and returns a result
// like that of find. It prefers exact matches relative to q.base, then other exact matches, then
// images in q.split.
func (f *finder) bestMatch(depth, n int, text string, q query) int {
	index := f.indexForDepth(depth)
	found, bestScore := missing, 0
	extension := ""
	if kindOfExtension(text) == imageFile {
		extension = path.Ext(text)
	}
	key := pathKey(text, n)
	for i := index.first[key%uint64(len(index.first))] - 1; i >= 0; i = index.links[i].next - 1 {
		if index.links[i].key != key {
			continue
		}
		name := f.images[i].Name
		if extension == "" {
			name = strings.TrimSuffix(name, path.Ext(name))
		} else if !strings.EqualFold(extension, path.Ext(name)) {
			continue
		}
		if q.scope != nil && !q.scope(int(i)) {
			if found == missing {
				found = outside
			}
			continue
		}
		score := 1
		if folder, exact := strings.CutSuffix(name, lastComponents(text, n)); exact && strings.TrimSuffix(folder, "/") == q.base {
			score += 6
		} else if exact {
			score += 2
		}
		mayHaveRival := bestScore > 0 || index.links[i].next > 0 // otherwise, skip the cost of splitOfPath
		if q.split != "" && mayHaveRival && splitOfPath(name) == q.split {
			score++
		}
		if score > bestScore {
			found, bestScore = int(i), score
		} else if score == bestScore {
			found = ambiguous
		}
	}
	return found
}

// indexForDepth returns the index keyed by the last depth path components. It builds the index on
// first use, and again if images were added.
func (f *finder) indexForDepth(depth int) *pathIndex {
	if index := f.indexes[depth]; index != nil && len(index.links) == len(f.images) {
		return index
	}
	index := &pathIndex{make([]int32, len(f.images)+1), make([]pathLink, len(f.images))}
	for i, e := range f.images {
		index.links[i].key = pathKey(e.Name, depth)
	}
	for i := range index.links {
		first := &index.first[index.links[i].key%uint64(len(index.first))]
		index.links[i].next, *first = *first, int32(i+1)
	}
	f.indexes[depth] = index
	return index
}

// isExternalFile reports whether name is the absolute path of an existing file. It is always false
// for a dataset from an archive, which must not refer to outside files.
func (r *datasetReader) isExternalFile(name string) bool {
	return !r.options.unpacked && filepath.IsAbs(name) && isFile(name)
}

// unscannedName returns the entry name for a listed image that the scan did not find. Packing
// reports it as missing, unless it is an external file.
func (r *datasetReader) unscannedName(name string) string {
	if r.isExternalFile(name) {
		return filepath.Clean(name)
	}
	if name = path.Clean(normalizePath(name)); !filepath.IsLocal(name) {
		name = path.Base(name)
	}
	return strings.Clone(name)
}
