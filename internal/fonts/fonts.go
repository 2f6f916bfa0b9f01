// Package fonts sets a line of text of any script in pictures and documents: it finds fonts of the system for the letters that the Go fonts
// lack, joins and orders these as their script wants it, and returns their outlines. It knows nothing of what the text is about. Start
// reading at Plain and Set.
package fonts

import (
	"bytes"
	"cmp"
	"fmt"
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
)

// Style is how a text is set.
type Style struct {
	Size float64 // in the unit of what is drawn on
	Bold bool
}

// Line is a text as it is drawn, from left to right.
type Line struct {
	Width  float64
	glyphs []glyph
}

// glyph is an outline and where it lies, with y upwards.
type glyph struct {
	outline     []opentype.Segment
	x, y, scale float64
}

// Plain returns the text with composed accents, and whether the Go fonts have all its letters: whoever draws with them can go on so.
func Plain(text string) (composed string, plain bool) {
	if !strings.ContainsFunc(text, func(r rune) bool { return r > unicode.MaxASCII }) {
		return text, true
	}
	text = norm.NFC.String(text)
	return text, !strings.ContainsFunc(text, func(r rune) bool {
		_, ok := shared().own.NominalGlyph(r)
		return !ok
	})
}

// Set sets a line in fonts of the system, and in the Go fonts where it has none.
func Set(text string, s Style) Line {
	c := shared()
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.set(text, s)
}

// Cut is Set for a text that may be too wide: then it ends with an ellipsis.
func Cut(text string, s Style, width float64) Line {
	line := Set(text, s)
	for runes := []rune(text); line.Width > width && len(runes) > 0; {
		runes = runes[:len(runes)-1]
		line = Set(string(runes)+"…", s)
	}
	return line
}

// Advice says which package brings the letters that no font had since the program began, in one line; empty: there were none.
func Advice() string { return shared().advice() }

func (c *chooser) advice() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.missing) == 0 {
		return ""
	}
	var examples []string
	packages := slices.Sorted(maps.Keys(c.missing))
	for _, p := range packages {
		examples = append(examples, string(c.missing[p]))
	}
	return fmt.Sprintf("names with %s are drawn as boxes, because no installed font has these characters; install %s (Debian and Ubuntu packages) and run this again",
		strings.Join(examples, ", "), strings.Join(packages, " and "))
}

// chooser chooses fonts. The library's parts are for one goroutine at a time.
type chooser struct {
	own *font.Face // Go Regular

	mu        sync.Mutex        // guards what follows
	system    *fontscan.FontMap // nil: not looked for yet
	none      bool              // the system has no font
	missing   map[string]rune   // the first letter that no font had, by the package that brings it
	segmenter shaping.Segmenter
	shaper    shaping.HarfbuzzShaper
	wrapper   shaping.LineWrapper
}

// shared looks for fonts once a process, and only where a text needs them.
var shared = sync.OnceValue(func() *chooser {
	own, err := font.ParseTTF(bytes.NewReader(goregular.TTF))
	if err != nil {
		panic(fmt.Sprintf("fonts: the Go font cannot be read: %v", err))
	}
	return &chooser{own: own, missing: map[string]rune{}}
})

// silent hears what the library says of single fonts.
type silent struct{}

func (silent) Printf(string, ...any) {}

// find lists the system's fonts, or what has changed since an earlier list in the user's cache.
func (c *chooser) find() {
	c.system = fontscan.NewFontMap(silent{})
	dir, err := os.UserCacheDir()
	if err == nil {
		dir = filepath.Join(dir, "mp", "fonts")
		err = os.MkdirAll(dir, 0o755)
	}
	if err == nil { // the library uses no font at all where it cannot write its list
		var f *os.File
		if f, err = os.CreateTemp(dir, "try-"); err == nil {
			f.Close()
			os.Remove(f.Name())
		}
	}
	if err != nil {
		if dir, err = os.MkdirTemp("", "mp-fonts-"); err != nil {
			c.none = true
			return
		}
		defer os.RemoveAll(dir)
	}
	c.none = c.system.UseSystemFonts(dir) != nil
}

// ResolveFace makes a chooser a shaping.Fontmap.
func (c *chooser) ResolveFace(r rune) *font.Face {
	if !c.none {
		if face := c.system.ResolveFace(r); face != nil {
			if _, ok := face.NominalGlyph(r); ok {
				return face
			}
		}
	}
	if _, ok := c.own.NominalGlyph(r); !ok && unicode.IsGraphic(r) && !unicode.IsSpace(r) {
		if p := packageOf(r); c.missing[p] == 0 {
			c.missing[p] = r
		}
	}
	return c.own
}

// SetScript makes it a shaping.FontmapScript.
func (c *chooser) SetScript(s language.Script) {
	if !c.none {
		c.system.SetScript(s)
	}
}

// packageOf names the package with a font for a letter.
func packageOf(r rune) string {
	switch {
	case unicode.In(r, unicode.Han, unicode.Hiragana, unicode.Katakana, unicode.Hangul, unicode.Bopomofo) || r >= 0x3000 && r < 0x3040 || r >= 0xFF00 && r < 0xFFF0:
		return "fonts-noto-cjk"
	case unicode.Is(unicode.So, r):
		return "fonts-symbola"
	}
	return "fonts-noto-core"
}

// units is the size at which the library computes: enough for its fractions not to matter.
const units = 1000

func (c *chooser) set(text string, s Style) Line {
	if c.system == nil {
		c.find()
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
	c.system.SetQuery(fontscan.Query{Families: []string{"Noto Sans", "DejaVu Sans", fontscan.SansSerif}, Aspect: font.Aspect{Weight: weight}})
	direction := directionOf(runes)
	var runs []shaping.Output
	for _, in := range c.segmenter.Split(shaping.Input{Text: runes, RunEnd: len(runes), Direction: direction, Size: fixed.I(units), Language: language.NewLanguage("en")}, c) {
		runs = append(runs, c.shaper.Shape(in))
	}
	// Of a single line the wrapper only says in which order the runs stand.
	const endless = 1 << 24
	lines, _ := c.wrapper.WrapParagraph(shaping.WrapConfig{Direction: direction, BreakPolicy: shaping.Never, DisableTrailingWhitespaceTrim: true}, endless, runes, shaping.NewSliceIterator(runs))
	var out Line
	for _, line := range lines {
		ordered := slices.SortedFunc(slices.Values(line), func(a, b shaping.Output) int { return cmp.Compare(a.VisualIndex, b.VisualIndex) })
		for _, run := range ordered {
			out.append(run, s.Size)
		}
	}
	return out
}

// append adds a run at the right end.
func (l *Line) append(run shaping.Output, size float64) {
	length := func(v fixed.Int26_6) float64 { return float64(v) / 64 / units * size }
	for _, g := range run.Glyphs {
		if o, ok := run.Face.GlyphDataOutline(g.GlyphID); ok && len(o.Segments) > 0 {
			l.glyphs = append(l.glyphs, glyph{o.Segments, l.Width + length(g.XOffset), length(g.YOffset), size / float64(run.Face.Upem())})
		}
		l.Width += length(g.Advance)
	}
}

// Within returns a text as it is to stand in a sentence that runs from left to right: after letters that run the other way an invisible mark
// keeps numbers that follow from joining them.
func Within(text string) string {
	if strings.ContainsFunc(text, runsLeft) {
		return text + "\u200e"
	}
	return text
}

// runsLeft says whether a letter is of a script that runs from right to left.
func runsLeft(r rune) bool {
	return unicode.In(r, unicode.Arabic, unicode.Hebrew, unicode.Syriac, unicode.Thaana, unicode.Nko, unicode.Adlam)
}

// directionOf is that of a text's first letter.
func directionOf(text []rune) di.Direction {
	for _, r := range text {
		switch {
		case runsLeft(r):
			return di.DirectionRTL
		case unicode.IsLetter(r):
			return di.DirectionLTR
		}
	}
	return di.DirectionLTR
}
