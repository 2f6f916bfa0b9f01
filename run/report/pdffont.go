package report

import (
	"strings"

	"codeberg.org/go-pdf/fpdf"

	"mp/internal/fonts"
)

// stringWidth returns the width of text in the current font.
func stringWidth(pdf *fpdf.Fpdf, text string) float64 {
	text, plain := fonts.Normalize(text)
	if !plain {
		return fonts.Shape(text, currentFontStyle(pdf)).Width
	}
	return pdf.GetStringWidth(text)
}

// drawText draws text in the current font, with its baseline starting at (x, y). fpdf cannot shape
// or reorder glyphs, or embed most system fonts, so text that needs these is drawn as outlines.
func drawText(pdf *fpdf.Fpdf, x, y float64, text string) {
	text, plain := fonts.Normalize(text)
	if plain {
		pdf.Text(x, y, text)
		return
	}
	r, g, b := pdf.GetFillColor()
	pdf.SetFillColor(pdf.GetTextColor())
	fonts.Shape(text, currentFontStyle(pdf)).Trace(pdf, x, y, false)
	pdf.DrawPath("F")
	pdf.SetFillColor(r, g, b)
}

func currentFontStyle(pdf *fpdf.Fpdf) fonts.Style {
	size, _ := pdf.GetFontSize()
	return fonts.Style{Size: size, Bold: strings.Contains(pdf.GetFontStyle(), bold)}
}
