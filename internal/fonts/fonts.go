// Package fonts lays out single lines of text in any script, for images and PDF documents. It finds
// system fonts for characters that the Go fonts lack, performs shaping and bidirectional ordering,
// and returns glyph outlines. Start reading at Normalize and Shape.
package fonts

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"log"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"unicode"

	"github.com/go-text/typesetting/di"
	"github.com/go-text/typesetting/font"
	"github.com/go-text/typesetting/font/opentype"
	"github.com/go-text/typesetting/fontscan"
	"github.com/go-text/typesetting/language"
	"github.com/go-text/typesetting/shaping"
	"golang.org/x/image/font/gofont/goregular"
	"golang.org/x/image/math/fixed"
	"golang.org/x/text/unicode/norm"

	"mp/internal/perm"
	"mp/internal/tempdir"
)

// Style selects the font size and weight.
type Style struct {
	Size float64 // in the units of the drawing surface
	Bold bool
}

// Line is a shaped line of text, with its glyphs in left-to-right order.
type Line struct {
	Width  float64
	glyphs []glyph
}

// glyph is a positioned outline, with y increasing upwards.
type glyph struct {
	outline     []opentype.Segment
	x, y, scale float64
}

// Normalize returns text in NFC form and reports whether the Go fonts cover all of its characters. If
// so, the caller can draw it without this package.
func Normalize(text string) (composed string, covered bool) {
	if !strings.ContainsFunc(text, func(r rune) bool { return r > unicode.MaxASCII }) {
		return text, true
	}
	text = norm.NFC.String(text)
	return text, !strings.ContainsFunc(text, func(r rune) bool {
		_, ok := defaultTypesetter().goFont.NominalGlyph(r)
		return !ok
	})
}

// Shape shapes a line of text with system fonts, falling back to the Go font. The first call scans the
// system's fonts. Characters that no font has are noted for MissingFontHint.
func Shape(text string, s Style) Line {
	t := defaultTypesetter()
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.shape(text, s)
}

// ShapeTruncated is like Shape, but truncates the text with an ellipsis to fit the width.
func ShapeTruncated(text string, s Style, width float64) Line {
	line := Shape(text, s)
	for runes := []rune(text); line.Width > width && len(runes) > 0; {
		runes = runes[:len(runes)-1]
		line = Shape(string(runes)+"…", s)
	}
	return line
}

// MissingFontHint returns a one-line hint that names the packages to install for characters that no font had
// so far. It returns "" if there were none.
func MissingFontHint() string { return defaultTypesetter().missingFontHint() }

func (t *typesetter) missingFontHint() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.missing) == 0 {
		return ""
	}

	var examples []string
	packages := slices.Sorted(maps.Keys(t.missing))
	for _, p := range packages {
		examples = append(examples, string(t.missing[p]))
	}
	return fmt.Sprintf("names with %s are drawn as boxes, because no installed font has these characters; "+
		"install %s (Debian and Ubuntu packages) and run this again",
		strings.Join(examples, ", "), strings.Join(packages, " and "))
}

// typesetter resolves fonts and shapes text. The library's types are not safe for concurrent use.
type typesetter struct {
	goFont *font.Face // Go Regular

	mu            sync.Mutex        // guards the fields below
	system        *fontscan.FontMap // nil until loadSystemFonts has run
	noSystemFonts bool              // no system font is available
	missing       map[string]rune   // first missing character, by the package that provides it
	segmenter     shaping.Segmenter
	shaper        shaping.HarfbuzzShaper
	wrapper       shaping.LineWrapper
}

// defaultTypesetter is shared by the process, so that system fonts are scanned once and only if
// needed.
var defaultTypesetter = sync.OnceValue(func() *typesetter {
	goFont, err := font.ParseTTF(bytes.NewReader(goregular.TTF))
	if err != nil {
		panic(fmt.Sprintf("fonts: the Go font cannot be read: %v", err))
	}
	return &typesetter{goFont: goFont, missing: map[string]rune{}}
})

// loadSystemFonts scans the system's fonts, using an index in the user's cache directory.
func (t *typesetter) loadSystemFonts() {
	t.system = fontscan.NewFontMap(log.New(io.Discard, "", 0)) // drops warnings about individual fonts
	dir, err := os.UserCacheDir()
	if err == nil {
		dir = filepath.Join(dir, "mp", "fonts")
		err = os.MkdirAll(dir, perm.Dir)
	}

	if err == nil { // the library loads no fonts if it cannot write its index
		var f *os.File
		if f, err = os.CreateTemp(dir, "try-"); err == nil {
			f.Close()
			os.Remove(f.Name())
		}
	}

	if err != nil {
		if dir, err = tempdir.New("fonts"); err != nil {
			t.noSystemFonts = true
			return
		}
		defer os.RemoveAll(dir)
	}

	t.noSystemFonts = t.system.UseSystemFonts(dir) != nil
}

// ResolveFace implements shaping.Fontmap. It records characters that no font has.
func (t *typesetter) ResolveFace(r rune) *font.Face {
	if !t.noSystemFonts {
		if face := t.system.ResolveFace(r); face != nil {
			if _, ok := face.NominalGlyph(r); ok {
				return face
			}
		}
	}
	if _, ok := t.goFont.NominalGlyph(r); !ok && unicode.IsGraphic(r) && !unicode.IsSpace(r) {
		if p := fontPackage(r); t.missing[p] == 0 {
			t.missing[p] = r
		}
	}
	return t.goFont
}

// SetScript implements shaping.FontmapScript.
func (t *typesetter) SetScript(s language.Script) {
	if !t.noSystemFonts {
		t.system.SetScript(s)
	}
}

// fontPackage returns the Debian package that has a font for r.
func fontPackage(r rune) string {
	isCJKLetter := unicode.In(r, unicode.Han, unicode.Hiragana, unicode.Katakana, unicode.Hangul, unicode.Bopomofo)
	isCJKPunctuation := r >= 0x3000 && r < 0x3040
	isFullwidthForm := r >= 0xFF00 && r < 0xFFF0
	switch {
	case isCJKLetter || isCJKPunctuation || isFullwidthForm:
		return "fonts-noto-cjk"
	case unicode.Is(unicode.So, r):
		return "fonts-symbola"
	}
	return "fonts-noto-core"
}

// shapingSize is the font size used for shaping, large enough that fixed-point rounding is
// negligible.
const shapingSize = 1000

// shape implements Shape. t.mu must be held.
func (t *typesetter) shape(text string, s Style) Line {
	if t.system == nil {
		t.loadSystemFonts()
	}

	runes := []rune(strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, norm.NFC.String(text)))
	if len(runes) == 0 {
		return Line{}
	}

	weight := font.WeightNormal
	if s.Bold {
		weight = font.WeightBold
	}
	t.system.SetQuery(fontscan.Query{Families: []string{"Noto Sans", "DejaVu Sans", fontscan.SansSerif}, Aspect: font.Aspect{Weight: weight}})

	direction := baseDirection(runes)
	var runs []shaping.Output
	input := shaping.Input{
		Text: runes, RunEnd: len(runes), Direction: direction,
		Size: fixed.I(shapingSize), Language: language.NewLanguage("en"),
	}
	for _, in := range t.segmenter.Split(input, t) {
		runs = append(runs, t.shaper.Shape(in))
	}

	// The wrapper is used only to compute the visual order of the runs.
	const maxWidth = 1 << 24
	config := shaping.WrapConfig{Direction: direction, BreakPolicy: shaping.Never, DisableTrailingWhitespaceTrim: true}
	lines, _ := t.wrapper.WrapParagraph(config, maxWidth, runes, shaping.NewSliceIterator(runs))

	var out Line
	for _, line := range lines {
		ordered := slices.SortedFunc(slices.Values(line), func(a, b shaping.Output) int { return cmp.Compare(a.VisualIndex, b.VisualIndex) })
		for _, run := range ordered {
			out.appendRun(run, s.Size)
		}
	}
	return out
}

// appendRun adds a shaped run, text with one font and direction, at the right end of the line.
func (l *Line) appendRun(run shaping.Output, size float64) {
	length := func(v fixed.Int26_6) float64 { return float64(v) / 64 / shapingSize * size }
	for _, g := range run.Glyphs {
		if o, ok := run.Face.GlyphDataOutline(g.GlyphID); ok && len(o.Segments) > 0 {
			l.glyphs = append(l.glyphs, glyph{o.Segments, l.Width + length(g.XOffset), length(g.YOffset), size / float64(run.Face.Upem())})
		}
		l.Width += length(g.Advance)
	}
}

// EmbedInLTR prepares text for embedding in a left-to-right sentence. If it has right-to-left letters,
// a left-to-right mark is appended, so that following numbers keep their position.
func EmbedInLTR(text string) string {
	if strings.ContainsFunc(text, isRTL) {
		return text + "\u200e"
	}
	return text
}

// isRTL reports whether r belongs to a right-to-left script.
func isRTL(r rune) bool {
	return unicode.In(r, unicode.Arabic, unicode.Hebrew, unicode.Syriac, unicode.Thaana, unicode.Nko, unicode.Adlam)
}

// baseDirection returns the direction of the first letter of text.
func baseDirection(text []rune) di.Direction {
	for _, r := range text {
		switch {
		case isRTL(r):
			return di.DirectionRTL
		case unicode.IsLetter(r):
			return di.DirectionLTR
		}
	}
	return di.DirectionLTR
}
