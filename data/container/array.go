package container

import (
	"archive/zip"
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"regexp"
	"strconv"
	"strings"
	"sync"

	"github.com/klauspost/compress/flate"
	"github.com/klauspost/compress/gzip"
)

// Limits of an array file.
const (
	maxArrays    = 1000   // in an .npz
	maxHeader    = 10_000 // bytes, as in NumPy
	maxDims      = 8
	maxLabelData = 4 << 30  // bytes of an array of labels
	maxInflation = 1032 + 8 // deflate cannot compress better
)

// array is an array in an .npy, .npz or idx file, or a CIFAR batch.
type array struct {
	name, file string // below the dataset's folder
	key        string // in an .npz
	title

	kind    byte // as in NumPy: u, i, f, b, U or S; others are not readable
	width   int  // of an element in bytes
	order   binary.ByteOrder
	fortran bool
	shape   []int

	start  int64                     // of the elements in the stream
	gap    int                       // bytes before each row that are not elements
	stream func() (io.Reader, error) // the file's content; it ends with an error if a checksum is wrong
	direct io.ReaderAt               // the same; nil if it is compressed
	verify func() error              // checks direct; may be nil
}

// loadArrays reads the headers of the arrays in a file.
func (d *Dataset) loadArrays(name string) ([]*array, error) {
	f, size, err := d.open(name)
	if err != nil {
		return nil, err
	}
	if !strings.HasSuffix(strings.ToLower(name), ".npz") {
		a := &array{name: strings.TrimSuffix(name, ".gz"), file: name, title: parseTitle(name, false), direct: f}
		a.stream = func() (io.Reader, error) { return io.NewSectionReader(f, 0, size), nil }
		if magic, _ := appendAt(nil, f, 0, 2); string(magic) == "\x1f\x8b" {
			a.stream = func() (io.Reader, error) { return gzip.NewReader(io.NewSectionReader(f, 0, size)) }
			a.direct = nil
		}
		return []*array{a}, a.readHeader(size)
	}
	z, err := zip.NewReader(io.NewSectionReader(f, 0, size), size)
	if err != nil {
		return nil, corrupt(err)
	}
	if len(z.File) > maxArrays {
		return nil, fmt.Errorf("it has %d arrays; the limit is %d", len(z.File), maxArrays)
	}
	z.RegisterDecompressor(zip.Deflate, flate.NewReader)
	var arrays []*array
	for _, member := range z.File {
		key := strings.TrimSuffix(member.Name, ".npy")
		a := &array{name: name + "/" + key, file: name, key: key, title: parseTitle(name+"/"+key, false)}
		if unnamed.MatchString(key) {
			a.title = parseTitle(name, false)
		} else if own := parseTitle(key, false); own.split != "" || own.role == "" { // data.npz states no role, and a_64.npz is not a shard
			a.role, a.family = own.role, parseTitle(name, false).family+"/"+own.family
		}
		a.stream = func() (io.Reader, error) { return member.Open() }
		if at, err := member.DataOffset(); err == nil && member.Method == zip.Store {
			a.direct = io.NewSectionReader(f, at, size-at)
			a.verify = sync.OnceValue(func() error { return a.rows(func([]byte) error { return nil }) })
		}
		if err := a.readHeader(int64(min(member.CompressedSize64, uint64(size)))); err != nil {
			return nil, fmt.Errorf("array %s: %w", key, err)
		}
		arrays = append(arrays, a)
	}
	return arrays, nil
}

var (
	unnamed    = regexp.MustCompile(`^arr_\d+$`)
	npyType    = regexp.MustCompile(`'descr': *'([<>|=])([a-zA-Z])(\d{1,6})'`)
	npyShape   = regexp.MustCompile(`'shape': *\(([\dL, ]*)\)`)
	npyFortran = regexp.MustCompile(`'fortran_order': *True`)
)

// readHeader reads the header of an .npy or idx file, and compares the declared size with the stored bytes.
func (a *array) readHeader(stored int64) error {
	r, err := a.stream()
	if err != nil {
		return corrupt(err)
	}
	head, _ := bufio.NewReaderSize(r, 12+maxHeader).Peek(12 + maxHeader)
	var dims []string
	switch {
	case len(head) >= 12 && string(head[:6]) == "\x93NUMPY":
		a.start = 10 + int64(binary.LittleEndian.Uint16(head[8:]))
		if head[6] > 1 {
			a.start = 12 + int64(binary.LittleEndian.Uint32(head[8:]))
		}
		if a.start > int64(len(head)) {
			return corrupt(fmt.Errorf("a header of %d bytes; the limit is %d", a.start, maxHeader))
		}
		text := string(head[:a.start])
		shape := npyShape.FindStringSubmatch(text)
		if shape == nil {
			return corrupt(errors.New("its header has no shape"))
		}
		dims = strings.FieldsFunc(shape[1], func(c rune) bool { return c < '0' || c > '9' })
		a.fortran, a.order = npyFortran.MatchString(text), binary.LittleEndian
		if t := npyType.FindStringSubmatch(text); t != nil { // else Python objects or records
			a.kind = t[2][0]
			if a.width, _ = strconv.Atoi(t[3]); a.kind == 'U' {
				a.width *= 4
			}
			if t[1] == ">" {
				a.order = binary.BigEndian
			}
		}
	case len(head) >= 4 && head[0] == 0 && head[1] == 0 && head[2] >= 8 && head[2] <= 14 && head[2] != 10 && len(head) >= 4+4*int(head[3]):
		a.kind, a.width, a.order, a.start = "ui iiff"[head[2]-8], []int{1, 1, 0, 2, 4, 4, 8}[head[2]-8], binary.BigEndian, 4+4*int64(head[3])
		for i := range int(head[3]) {
			dims = append(dims, fmt.Sprint(a.order.Uint32(head[4+4*i:])))
		}
	default:
		return corrupt(errors.New("it has neither a NumPy nor an idx header"))
	}
	bytes := float64(a.width)
	for _, dim := range dims {
		n, err := strconv.Atoi(dim)
		if err != nil || len(dims) > maxDims || n > math.MaxInt32 {
			return fmt.Errorf("its shape exceeds the limit of %d dimensions of %d elements", maxDims, math.MaxInt32)
		}
		a.shape, bytes = append(a.shape, n), bytes*float64(n)
	}
	if bytes += float64(a.start); a.width > 0 && (a.direct != nil && bytes != float64(stored) || bytes > float64(stored)*maxInflation) {
		return corrupt(fmt.Errorf("shape %v takes %.0f bytes, but %d are stored", a.shape, bytes, stored))
	}
	return nil
}

// rowBytes is the size of one index of the first dimension, or 0 if that exceeds maxImage.
func (a *array) rowBytes() int {
	n := a.width
	for _, dim := range a.shape[1:] {
		if n *= dim; n > maxImage {
			return 0
		}
	}
	return n
}

// rows passes each row to visit, and verifies the checksum.
func (a *array) rows(visit func(row []byte) error) error {
	r, err := a.stream()
	if err != nil {
		return corrupt(err)
	}
	r = bufio.NewReaderSize(r, 1<<20)
	if _, err := io.CopyN(io.Discard, r, a.start); err != nil {
		return corrupt(err)
	}
	row := make([]byte, a.gap+a.rowBytes())
	for range a.shape[0] {
		if _, err := io.ReadFull(r, row); err != nil {
			return corrupt(err)
		}
		if err := visit(row[a.gap:]); err != nil {
			return err
		}
	}
	if _, err := io.ReadFull(r, row[:1]); err == nil {
		return corrupt(errors.New("data follows the array"))
	} else if err != io.EOF {
		return corrupt(err)
	}
	return nil
}

// numeric reports whether at can read the elements.
func (a *array) numeric() bool {
	return strings.ContainsRune("uib", rune(a.kind)) && a.width == 1 || strings.ContainsRune("uif", rune(a.kind)) && (a.width == 2 || a.width == 4 || a.width == 8)
}

// at returns element i of some bytes of a numeric array.
func (a *array) at(b []byte, i int) float64 {
	b = b[i*a.width:]
	bits := uint64(b[0])
	switch a.width {
	case 2:
		bits = uint64(a.order.Uint16(b))
	case 4:
		bits = uint64(a.order.Uint32(b))
	case 8:
		bits = a.order.Uint64(b)
	}
	switch shift := 64 - 8*a.width; {
	case a.kind == 'i':
		return float64(int64(bits<<shift) >> shift)
	case a.kind != 'f':
		return float64(bits)
	case a.width == 2: // a float32 with the same bits differs only in the exponent's bias
		return float64(math.Float32frombits(uint32(bits&0x8000<<16|bits&0x7fff<<13))) * 0x1p112
	case a.width == 4:
		return float64(math.Float32frombits(uint32(bits)))
	}
	return math.Float64frombits(bits)
}

// labels reads class indices [N] or [N 1], one-hot rows [N K], or strings.
func (a *array) labels() (l labels, err error) {
	text := a.kind == 'U' || a.kind == 'S'
	if len(a.shape) == 0 || !text && !a.numeric() || a.rowBytes() == 0 || text && a.rowBytes() != a.width {
		return l, errors.New("labels must be numbers or strings, not Python objects; save them with astype(int) or astype(str)")
	}
	n, k := a.shape[0], a.rowBytes()/a.width
	if n > maxImages || n*a.rowBytes() > maxLabelData {
		return l, fmt.Errorf("shape %v exceeds the limit of %d labels or %d GiB", a.shape, maxImages, maxLabelData>>30)
	}
	l.count = n
	at := 0 // the position in the file, in elements
	err = a.rows(func(row []byte) error {
		if text {
			l.texts = append(l.texts, a.text(row))
			return nil
		}
		for j := range k {
			v, image, class := a.at(row, j), at/k, j
			if a.fortran {
				image, class = at%n, at/n
			}
			if at++; image == len(l.numbers) {
				l.numbers = append(l.numbers, -1)
			}
			if k == 1 {
				if l.numbers[image], err = classIndex(v, image); err != nil {
					return err
				}
			} else if v != 0 && (v != 1 || l.numbers[image] >= 0 || k > maxClasses) {
				return fmt.Errorf("row %d of shape %v is not one-hot; each image must have exactly one class", image, a.shape)
			} else if v == 1 {
				l.numbers[image] = int32(class)
			}
		}
		return nil
	})
	return l, err
}

func (a *array) text(element []byte) string {
	if a.kind == 'S' {
		return strings.TrimRight(string(element), "\x00")
	}
	runes := make([]rune, len(element)/4)
	for i := range runes {
		runes[i] = rune(a.order.Uint32(element[4*i:]))
	}
	return strings.TrimRight(string(runes), "\x00")
}
