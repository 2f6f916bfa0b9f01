package outputs

import (
	"bytes"
	"encoding/binary"
	"encoding/csv"
	"encoding/json"
	"image/color"
	"image/png"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
)

// Kind is a kind of file that a command writes. It is recognized by its content, so that the outputs of all releases
// are, wherever they have been moved.
type Kind struct {
	Name    string // for messages, as in "a list of predictions"
	Matches func(Content) bool
	// MayBeData reports whether a dataset would read such a file as images or labels. Nil means never.
	MayBeData func(Content) bool
	// IsEdited reports whether another program has saved such a file, which is then not removed as stale. Nil means never.
	IsEdited func(Content) bool
}

// Content is a regular file that is not empty.
type Content struct {
	Path string // without symbolic links
	Head []byte // its first headBytes
	*io.SectionReader
}

const headBytes = 1 << 20

// Describes reports whether path is a regular file of kind k.
func (k Kind) Describes(path string) bool { return testContent(path, k.Matches) }

// testContent applies test, which may be nil, to a file. An empty or unreadable file fails every test.
func testContent(path string, test func(Content) bool) bool {
	info, err := os.Stat(path)
	if test == nil || err != nil || !info.Mode().IsRegular() || info.Size() == 0 {
		return false
	}
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()

	head := make([]byte, min(info.Size(), headBytes))
	if _, err := f.ReadAt(head, 0); err != nil {
		return false
	}
	return test(Content{Path: Follow(path), Head: head, SectionReader: io.NewSectionReader(f, 0, info.Size())})
}

// Text returns the kind of the files whose start matches a regular expression.
func Text(name, pattern string) Kind {
	start := regexp.MustCompile(`\A(?:` + pattern + `)`)
	return Kind{Name: name, Matches: func(c Content) bool { return start.Match(c.Head) }}
}

// Table returns the kind of the CSV files whose whole header matches a regular expression, and that have no longer row.
// A table to which the user has added a column is therefore of another kind.
func Table(name, header string) Kind {
	hasHeader := Text(name, `(?:`+header+`)\n`).Matches
	return Kind{Name: name + " as mp writes it", Matches: func(c Content) bool {
		if !hasHeader(c) {
			return false
		}
		_, _, isTable := c.MeasureTable()
		return isTable
	}}
}

// MeasureTable returns the size of a CSV file, with its header. isTable is false if a row is longer than the header.
func (c Content) MeasureTable() (rows, columns int, isTable bool) {
	r := csv.NewReader(io.NewSectionReader(c, 0, c.Size()))
	r.FieldsPerRecord = -1
	r.ReuseRecord = true
	for ; ; rows++ {
		row, err := r.Read()
		if rows == 0 {
			columns = len(row)
		}
		if err != nil || len(row) > columns {
			return rows, columns, err == io.EOF
		}
	}
}

// JSON returns the kind of the JSON objects that have all keys near their start, at any depth.
func JSON(name string, keys ...string) Kind {
	return Kind{Name: name, Matches: func(c Content) bool {
		isMissing := func(key string) bool { return !bytes.Contains(c.Head, []byte(`"`+key+`":`)) }
		return c.Head[0] == '{' && !slices.ContainsFunc(keys, isMissing)
	}}
}

// Tensors returns the kind of the .safetensors files that mp wrote, and whose sorted tensor names satisfy matches.
func Tensors(name string, matches func(names []string) bool) Kind {
	const (
		lengthBytes    = 8
		maxHeaderBytes = 100 << 20 // the format's limit
	)
	return Kind{Name: name, Matches: func(c Content) bool {
		if len(c.Head) < lengthBytes {
			return false
		}
		length := min(binary.LittleEndian.Uint64(c.Head), maxHeaderBytes)
		var header map[string]map[string]any
		if json.NewDecoder(io.NewSectionReader(c, lengthBytes, int64(length))).Decode(&header) != nil {
			return false
		}

		var names []string
		for name := range header {
			if name != "__metadata__" {
				names = append(names, name)
			}
		}
		slices.Sort(names)
		return header["__metadata__"]["mp.meta"] != nil && matches(names)
	}}
}

// PageColor is the background of contact sheets and charts. Picture recognizes them by it, so it must not change.
func PageColor() color.RGBA { return color.RGBA{R: 0xFA, G: 0xFA, B: 0xF8, A: 0xFF} }

// Picture is the kind of contact sheets and charts.
func Picture() Kind {
	return Kind{Name: "a picture that mp drew", Matches: hasPageMargin, MayBeData: isAmongImages, IsEdited: hasOtherEncoding}
}

// hasPageMargin reports whether c is a PNG file without metadata whose first row has PageColor.
func hasPageMargin(c Content) bool {
	const (
		secondChunkType = 37
		maxPixels       = 1 << 28
	)
	config, err := png.DecodeConfig(bytes.NewReader(c.Head))
	if err != nil || config.Width*config.Height > maxPixels {
		return false
	}
	if !bytes.HasPrefix(c.Head[min(secondChunkType, len(c.Head)):], []byte("IDAT")) {
		return false
	}

	m, err := png.Decode(c)
	if err != nil {
		return false
	}
	for x := range config.Width {
		if color.RGBAModel.Convert(m.At(x, 0)) != PageColor() {
			return false
		}
	}
	return true
}

// hasOtherEncoding reports whether mp's encoder would give another size or head for the pixels of c.
func hasOtherEncoding(c Content) bool {
	m, err := png.Decode(c)
	if err != nil {
		return true
	}
	var encoded bytes.Buffer
	if err := png.Encode(&encoded, m); err != nil {
		return true
	}
	return int64(encoded.Len()) != c.Size() || !bytes.HasPrefix(encoded.Bytes(), c.Head)
}

// isAmongImages reports whether c's folder has no subfolder. A picture next to class folders is not part of a dataset.
func isAmongImages(c Content) bool {
	entries, _ := os.ReadDir(filepath.Dir(c.Path))
	return !slices.ContainsFunc(entries, os.DirEntry.IsDir)
}
