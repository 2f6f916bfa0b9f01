package fonts

import (
	"image"
	"io"
	"log"
	"math"
	"strings"
	"testing"

	"github.com/go-text/typesetting/fontscan"

	"mp/test/testenv"
)

func TestNormalize(t *testing.T) {
	for _, c := range []struct {
		text, composed string
		plain          bool
	}{
		{"abbey 93 %", "abbey 93 %", true},
		{"Cafe\u0301", "Caf\u00e9", true}, // NFD, as in macOS file names
		{"Öl, naïve, 50 × 30", "Öl, naïve, 50 × 30", true},
		{"猫", "猫", false},
		{"قطة", "قطة", false},
	} {
		if composed, covered := Normalize(c.text); composed != c.composed || covered != c.plain {
			t.Errorf("%q: got %q, %v; want %q, %v", c.text, composed, covered, c.composed, c.plain)
		}
	}
}

// A character that no font has is drawn as a box, and the hint names its font package.
func TestShapeHandlesAnyScript(t *testing.T) {
	for _, text := range []string{"a", "猫咪", "ねこ", "고양이", "قطة 12", "חתול", "бегемот", "Việt Nam", "बिल्ली", "a\nb"} {
		m := image.NewAlpha(image.Rect(0, 0, 200, 40))
		line := Shape(text, Style{Size: 20})
		line.Draw(m, image.Opaque, 10, 25, false)
		var ink int
		for _, v := range m.Pix {
			ink += int(v)
		}
		if line.Width < 5 || ink < 20*255 {
			t.Errorf("%q: got width %.1f and %d covered pixels", text, line.Width, ink/255)
		}
		if half := Shape(text, Style{Size: 10}).Width; math.Abs(2*half-line.Width) > .01 {
			t.Errorf("%q: got width %.2f, and %.2f at half the size", text, line.Width, half)
		}
	}
	// A system without fonts.
	bare := &typesetter{
		goFont: defaultTypesetter().goFont, system: fontscan.NewFontMap(log.New(io.Discard, "", 0)),
		noSystemFonts: true, missing: map[string]rune{},
	}
	if line := bare.shape("猫 قطة a", Style{Size: 20}); line.Width < 20 {
		t.Errorf("without fonts a line is %.1f wide", line.Width)
	}
	a := bare.missingFontHint()
	if !strings.Contains(a, "names with 猫, ق are") || !strings.Contains(a, "install fonts-noto-cjk and fonts-noto-core ") ||
		strings.Contains(a, "\n") {
		t.Errorf("got hint %q, want one line with both characters and packages", a)
	}
	if Shape("", Style{Size: 20}).Width != 0 {
		t.Error("the empty string has a nonzero width")
	}
}

// Arabic is joined and runs from right to left, where the system has a font for it.
func TestArabic(t *testing.T) {
	c := defaultTypesetter()
	c.mu.Lock()
	if c.system == nil {
		c.loadSystemFonts()
	}
	face := c.ResolveFace('ق')
	c.mu.Unlock()
	testenv.Require(t, face != c.goFont, "a font with Arabic letters: run scripts/testtools.sh fonts-dejavu-core")
	word, apart := Shape("بيت", Style{Size: 100}), 0.
	for _, r := range "بيت" {
		apart += Shape(string(r), Style{Size: 100}).Width
	}
	if word.Width > .8*apart {
		t.Errorf("a word is %.0f wide and its letters alone %.0f: they are not joined", word.Width, apart)
	}
	// The first letter, Alef, must be the rightmost. Neither it nor Dal changes form here.
	line, alef := Shape("اد", Style{Size: 100}), Shape("ا", Style{Size: 100})
	if last := line.glyphs[len(line.glyphs)-1]; len(line.glyphs) != 2 || len(last.outline) != len(alef.glyphs[0].outline) {
		t.Errorf("got %d glyphs, want 2 with the first letter on the right", len(line.glyphs))
	}
}

// In a left-to-right sentence, a number stays to the right of a preceding right-to-left word.
func TestEmbedInLTR(t *testing.T) {
	if got := EmbedInLTR("abbey"); got != "abbey" {
		t.Errorf("got %q, want it unchanged", got)
	}
	width := func(text string) float64 { return Shape(text, Style{Size: 100}).Width }
	line, tail := Shape("said "+EmbedInLTR("قطة")+", 27", Style{Size: 100}), width("27")
	if last := line.glyphs[len(line.glyphs)-2]; math.Abs(last.x-(line.Width-tail)) > 1 {
		t.Errorf("the number starts at %.0f of %.0f, want it at the end", last.x, line.Width)
	}
}

func TestShapeTruncated(t *testing.T) {
	if w := ShapeTruncated("猫猫猫猫猫猫猫猫猫猫", Style{Size: 20}, 60).Width; w > 60 || w < 20 {
		t.Errorf("got width %.1f, want at most 60", w)
	}
}
