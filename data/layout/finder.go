package layout

import (
	"path"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"

	"mp/data"
	"mp/internal/splitmix"
)

// finder finds the files that a list means, however it writes their paths: from the root of another machine's disk, with
// backslashes, without the folder that they lie in, without the ending, in other upper and lower case, or with accents of their own.
type finder struct {
	images   []data.Entry // by path
	next     int          // the image behind the one found last: lists are mostly in the order of names
	prefix   string       // what the paths of images begin with, and lists leave out
	loose    bool         // the list was made where the images lay in other folders: their names must do
	enclosed bool         // the list is from an archive: what it names is in it

	first map[uint64]int32 // by hash of the stem, for whatever is listed in another order or way than it is called
	more  []int32          // the next image with the same stem, -1 behind the last
}

func newFinder(p place) *finder {
	f := &finder{images: appendEntries(nil, p, -1)}
	if p.at != "" {
		f.prefix = p.at + "/"
	}
	return f
}

// stemHash is that of a file's name without folders and ending, in small letters.
func stemHash(name string) uint64 {
	name = name[strings.LastIndexByte(name, '/')+1:]
	if dot := strings.LastIndexByte(name, '.'); dot > 0 && kindOf(name) == imageFile {
		name = name[:dot]
	}
	h := fnvStart
	for i := range len(name) {
		c := name[i]
		if c >= utf8.RuneSelf {
			return nameHash(folded(name))
		}
		if c >= 'A' && c <= 'Z' {
			c += 'a' - 'A'
		}
		h = (h ^ uint64(c)) * fnvPrime
	}
	return splitmix.Mix(h)
}

// folded is a name without what people and programs write differently: capital letters, accents and letters in several forms, and
// no-break spaces.
func folded(name string) string { return strings.ToLower(norm.NFKC.String(name)) }

// plainPath writes a path of a list as the images' are written.
func plainPath(text string) string {
	if strings.IndexByte(text, '\\') >= 0 {
		text = strings.ReplaceAll(text, `\`, "/")
	}
	return strings.TrimPrefix(text, "./")
}

// find returns the image that a list calls so, -1 where there is none or where it may be several. Of those with the same name in
// folders of several splits, it is the one in the folder of split.
func (f *finder) find(text string, split data.Split) int {
	if text == "" {
		return -1
	}
	text = plainPath(text)
	if f.next < len(f.images) && f.images[f.next].Name[len(f.prefix):] == text {
		f.next++
		return f.next - 1
	}
	if f.first == nil {
		f.index()
	}
	best, most, same := -1, 0, 0
	at, ok := f.first[stemHash(text)]
	for ; ok && at >= 0; at = f.more[at] {
		n := likeness(f.images[at].Name, text, split, f.loose)
		switch {
		case n > most:
			best, most, same = int(at), n, 1
		case n == most && n > 0:
			same++
		}
	}
	if same > 1 {
		return -1
	}
	if best >= 0 {
		f.next = best + 1
	}
	return best
}

func (f *finder) index() {
	f.first = make(map[uint64]int32, len(f.images))
	f.more = make([]int32, len(f.images))
	for i := len(f.images) - 1; i >= 0; i-- {
		key := stemHash(f.images[i].Name)
		next, ok := f.first[key]
		if !ok {
			next = -1
		}
		f.more[i], f.first[key] = next, int32(i)
	}
}

// likeness says how well a path of a list fits an image: 0 where it means another one. One of the two must end in the other, but for
// upper and lower case, and the ending of the file where the list has none. Loose, the same file's name is enough.
func likeness(image, text string, split data.Split, loose bool) int {
	folders := image
	if kindOf(path.Base(text)) != imageFile {
		image = strings.TrimSuffix(image, path.Ext(image))
	}
	long, short := image, text
	if len(long) < len(short) {
		long, short = short, long
	}
	points := 0
	switch {
	case strings.HasSuffix(long, short) && (len(long) == len(short) || long[len(long)-len(short)-1] == '/'):
		points = 4*strings.Count(short, "/") + 5
	default:
		n := sameEnd(image, text, loose)
		if n == 0 {
			return 0
		}
		points = 4 * n
	}
	if split == "" {
		return points
	}
	for _, folder := range strings.Split(path.Dir(folders), "/") {
		if s, ok := splitOf(folder); ok && s == split {
			return points + 2
		}
	}
	return points
}

// sameEnd is how many folders and files two paths have in common from their ends on, but for upper and lower case and the way in which
// accents are written: 0 unless that is all of one of the two, or loose.
func sameEnd(image, text string, loose bool) int {
	a, b := strings.Split(image, "/"), strings.Split(text, "/")
	n := min(len(a), len(b))
	for i := 1; i <= n; i++ {
		if folded(a[len(a)-i]) != folded(b[len(b)-i]) {
			if loose {
				return i - 1
			}
			return 0
		}
	}
	return n
}
