package chart

import (
	"fmt"

	"golang.org/x/image/font"
	"golang.org/x/image/font/gofont/gobold"
	"golang.org/x/image/font/gofont/goregular"
	"golang.org/x/image/font/opentype"

	"mp/internal/fonts"
)

// fontSet measures text in the Go fonts. PNG and PDF use these, with system fonts for other
// scripts; browser fonts have similar widths.
type fontSet struct {
	regular, bold         *opentype.Font
	regularFace, boldFace font.Face
}

// measureSize is the font size in pixels at which text is measured.
const measureSize = 100

func newFontSet() (*fontSet, error) {
	l := &fontSet{}
	for _, f := range []struct {
		ttf  []byte
		font **opentype.Font
		face *font.Face
	}{{goregular.TTF, &l.regular, &l.regularFace}, {gobold.TTF, &l.bold, &l.boldFace}} {
		var err error
		if *f.font, err = opentype.Parse(f.ttf); err != nil {
			return nil, fmt.Errorf("read font: %w", err)
		}
		if *f.face, err = opentype.NewFace(*f.font, &opentype.FaceOptions{Size: measureSize, DPI: 72}); err != nil {
			return nil, fmt.Errorf("read font: %w", err)
		}
	}
	return l, nil
}

// width returns the width of text in the given style.
func (l *fontSet) width(text string, style TextStyle) float64 {
	text, plain := fonts.Normalize(text)
	if !plain { // the Go fonts lack some of the characters
		return fonts.Shape(text, fonts.Style{Size: style.Size, Bold: style.Bold}).Width
	}
	face := l.regularFace
	if style.Bold {
		face = l.boldFace
	}
	return float64(font.MeasureString(face, text)) / 64 / measureSize * style.Size
}

// truncate shortens text to fit width, adding an ellipsis.
func (l *fontSet) truncate(text string, style TextStyle, width float64) string {
	if l.width(text, style) <= width {
		return text
	}
	runes := []rune(text)
	for len(runes) > 1 && l.width(string(runes)+"…", style) > width {
		runes = runes[:len(runes)-1]
	}
	return string(runes) + "…"
}
