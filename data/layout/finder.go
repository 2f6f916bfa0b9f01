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

// finder resolves the paths in tables. They may be absolute paths of another machine, use backslashes, omit folders or the extension, or
// differ in letter case and Unicode normalisation. A lookup takes constant time unless it is ambiguous.
type finder struct {
	images  []data.Entry       // all of the dataset, in tree order
	indexes map[int]*pathIndex // by the number of trailing path components in the key; 0: the whole path
}

// pathIndex is a chained hash table, which is several times faster to build than a map. Links are an image's index plus 1; 0 ends a chain.
type pathIndex struct {
	first []int32 // by key modulo the length
	links []pathLink
}

type pathLink struct {
	key  uint64
	next int32
}

// query is the context of a lookup.
type query struct {
	base  string           // the table's folder, to which paths are preferably relative
	scope func(i int) bool // the eligible images; nil: all
	split data.Split       // images in a folder of this split are preferred
	loose bool             // the table was written for other folders, so the longest common suffix decides
}

// pathKey hashes the last n components of a path, or all if n is 0, without the extension.
func pathKey(name string, n int) uint64 {
	name = lastComponents(name, n)
	if kindOfEnding(name) == imageFile {
		name = name[:strings.LastIndexByte(name, '.')]
	}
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

func lastComponents(name string, n int) string {
	at := len(name)
	for ; n > 0 && at >= 0; n-- {
		at = strings.LastIndexByte(name[:at], '/')
	}
	if at == len(name) {
		return name
	}
	return name[at+1:]
}

// plainPath writes a path from a table with forward slashes and without a leading "./" or "/".
func plainPath(text string) string {
	text = strings.ReplaceAll(text, `\`, "/")
	if strings.Contains(text, "//") || strings.Contains(text, "./") {
		text = path.Clean(text)
	}
	return strings.TrimLeft(text, "/")
}

// maxComponents bounds the suffixes that are indexed.
const maxComponents = 16

// find returns the index of the image that text names, or missing, outside or ambiguous. One of the two paths must end in the other.
func (f *finder) find(text string, q query) int {
	if text = plainPath(text); text == "" {
		return missing
	}
	n := min(strings.Count(text, "/")+1, maxComponents)
	found := f.best(n, n, text, q)
	for n--; n > 0 && found == missing; n-- {
		if q.loose {
			found = f.best(n, n, text, q)
		} else {
			found = f.best(0, n, text, q)
		}
	}
	return found
}

// best looks up the last n components of text in the index of a depth.
func (f *finder) best(depth, n int, text string, q query) int {
	index := f.index(depth)
	found, most := missing, 0
	extension := ""
	if kindOfEnding(text) == imageFile {
		extension = path.Ext(text)
	}
	key := pathKey(text, n)
	for at := index.first[key%uint64(len(index.first))] - 1; at >= 0; at = index.links[at].next - 1 {
		if index.links[at].key != key {
			continue
		}
		name := f.images[at].Name
		if extension == "" {
			name = strings.TrimSuffix(name, path.Ext(name))
		} else if !strings.EqualFold(extension, path.Ext(name)) {
			continue
		}
		if q.scope != nil && !q.scope(int(at)) {
			if found == missing {
				found = outside
			}
			continue
		}
		points := 1
		if folder, exact := strings.CutSuffix(name, lastComponents(text, n)); exact && strings.TrimSuffix(folder, "/") == q.base {
			points += 6
		} else if exact {
			points += 2
		}
		if q.split != "" && (most > 0 || index.links[at].next > 0) && splitOfPath(name) == q.split {
			points++
		}
		if points > most {
			found, most = int(at), points
		} else if points == most {
			found = ambiguous
		}
	}
	return found
}

func (f *finder) index(depth int) *pathIndex {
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

// isElsewhere reports whether a table names a file by an absolute path that exists. A table from an archive must not.
func (r *reading) isElsewhere(name string) bool {
	return !r.options.unpacked && filepath.IsAbs(name) && isFile(name)
}

// lostName names a listed image that is not below the dataset. Packing reports it, unless it exists elsewhere.
func (r *reading) lostName(name string) string {
	if r.isElsewhere(name) {
		return filepath.Clean(name)
	}
	if name = path.Clean(plainPath(name)); !filepath.IsLocal(name) {
		name = path.Base(name)
	}
	return strings.Clone(name)
}
