package tables

import (
	"math"
	"net/url"
	"regexp"
	"strconv"
	"strings"

	"mp/data/layout/filetree"
	"mp/data/layout/naming"
)

// This file finds the image that a cell names.

// Resolver finds the images that a table names.
type Resolver interface {
	// FindPath returns the index of an image, or a negative value such as filetree.Missing.
	FindPath(name string, q filetree.Query) int
	// FindUpload is FindPath for a base name in the form of naming.FormatUploadName.
	FindUpload(name string, q filetree.Query) int
	// FindNumber is FindPath for a stem that is a number with any leading zeros.
	FindNumber(digits string, q filetree.Query) int
	// IsExternalFile reports whether name is the absolute path of an existing file that may be used.
	IsExternalFile(name string) bool
}

// pathStyle is the one way in which all cells of a column name images. In the zero value, a cell is the end of a path.
type pathStyle struct {
	isExact    bool // the paths are relative to the table
	components int  // only so many last components count, because the paths are from another machine; 0: all

	// These need --image-column.
	omitsZeros        bool // 7 names 0007.png
	hasOtherExtension bool // the images were converted
}

func (s pathStyle) needsDeclaration() bool { return s.omitsZeros || s.hasOtherExtension }

// listStyles returns the styles for paths of up to depth components, the strictest first.
func listStyles(depth int) []pathStyle {
	styles := []pathStyle{{isExact: true}, {}}
	for n := depth - 1; n > 0; n-- {
		styles = append(styles, pathStyle{components: n})
	}
	return append(styles, pathStyle{omitsZeros: true}, pathStyle{components: 1, hasOtherExtension: true})
}

// uploadPath matches the path of a file that was uploaded to Label Studio, which adds a random prefix.
var uploadPath = regexp.MustCompile(`(?:^|/)upload/(?:\d+/)?[0-9a-f]{8}-([^/]+)$`)

// FindImage returns the index of the image that a column of a row names, as Finder.Find does.
func (t *Table) FindImage(r Resolver, cells []string, column int, q filetree.Query) int {
	return t.findInStyle(r, CellAt(cells, column), t.styles[column], q)
}

func (t *Table) findInStyle(r Resolver, cell string, style pathStyle, q filetree.Query) int {
	if t.IDs != nil {
		cell = t.IDs[cell]
	}
	q.Base = t.Folder
	q.Exact = style.isExact

	at := findSpelling(r, cell, style, q)
	if at == filetree.Missing {
		if decoded := decodeCell(cell); decoded != cell {
			at = findSpelling(r, decoded, style, q)
		}
	}
	if at == filetree.Missing && style.components == 1 && strings.Contains(cell, "upload/") {
		if upload := uploadPath.FindStringSubmatch(extractPath(cell)); upload != nil {
			return r.FindUpload(upload[1], q)
		}
	}
	return at
}

func findSpelling(r Resolver, name string, style pathStyle, q filetree.Query) int {
	if style.omitsZeros {
		return r.FindNumber(name, q)
	}

	name = filetree.LastComponents(filetree.NormalizePath(name), style.components)
	if style.hasOtherExtension {
		if !fileExtension.MatchString(name) {
			return filetree.Missing
		}
		name = naming.Stem(name)
	}
	return r.FindPath(name, q)
}

var fileExtension = regexp.MustCompile(`\.\pL\w{2,4}$`)

// HasFileExtension reports whether a cell ends like the name of any file.
func HasFileExtension(cell string) bool { return fileExtension.MatchString(cell) }

// decodeCell returns the integer in a float, as pandas and NumPy write it, or the path in a URL.
func decodeCell(cell string) string {
	if digits, ok := strings.CutSuffix(cell, ".0"); ok && naming.IsDigits(digits) {
		return digits
	}
	if digits, ok := ParseScientific(cell); ok {
		return digits
	}
	if strings.ContainsAny(cell, "%?") {
		return extractPath(cell)
	}
	return cell
}

// namesImage reports whether a cell names an existing image in any style.
func (t *Table) namesImage(r Resolver, cell string) bool {
	isFound := func(style pathStyle) bool { return t.findInStyle(r, cell, style, filetree.Query{}) != filetree.Missing }
	if isFound(pathStyle{components: 1}) || isFound(pathStyle{omitsZeros: true}) || isFound(pathStyle{components: 1, hasOtherExtension: true}) {
		return true
	}
	return naming.IsImageName(cell) && r.IsExternalFile(cell)
}

var scientificNumber = regexp.MustCompile(`^\d(\.\d+)?e\+\d\d$`)

// ParseScientific returns the digits of an integer that is written as 7.000000e+00 by NumPy, or as 1e+05 by R.
func ParseScientific(cell string) (digits string, ok bool) {
	const maxExact = 1 << 53
	if !strings.Contains(cell, "e+") || !scientificNumber.MatchString(cell) {
		return "", false
	}
	value, err := strconv.ParseFloat(cell, 64)
	if err != nil || value != math.Trunc(value) || value > maxExact {
		return "", false
	}
	return strconv.FormatInt(int64(value), 10), true
}

// extractPath returns the normalised path in a cell. That of a URL is decoded, and is a parameter
// if one names an image, as in /data/local-files/?d=cat/1.jpg.
func extractPath(cell string) string {
	name, query, _ := strings.Cut(cell, "?")
	for parameter := range strings.SplitSeq(query, "&") {
		if _, value, _ := strings.Cut(parameter, "="); naming.IsImageName(value) && !naming.IsImageName(name) {
			name = value
		}
	}

	if decoded, err := url.PathUnescape(name); err == nil {
		name = decoded
	}
	return filetree.NormalizePath(name)
}
