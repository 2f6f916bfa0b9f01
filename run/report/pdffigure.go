package report

import (
	"bytes"
	"fmt"
	"image"
	"image/draw"
	"image/png"
	"slices"

	"codeberg.org/go-pdf/fpdf"

	"mp/internal/chart"
)

// drawCaption draws the caption below a figure.
func (s *typesetter) drawCaption(text string) {
	s.y += 5
	s.drawParagraph([]Span{{Text: text}}, captionStyle())
	s.y += 12
}

func captionStyle() style {
	return style{size: captionSize, leading: captionLeading, color: mutedColor()}
}

// captionHeight returns the height that drawCaption uses.
func (s *typesetter) captionHeight(text string) float64 {
	return 5 + float64(len(s.wrapLines([]Span{{Text: text}}, captionStyle(), textWidth)))*captionLeading + 12
}

// plotScale returns the points per chart unit that fit the text width and the page height.
func (s *typesetter) plotScale(p Plot) float64 {
	w, h := p.Figure.Size()
	scale := textWidth / w
	if p.Narrow {
		scale *= .78
	}
	return min(scale, (pageEnd-marginTop-s.captionHeight(p.Caption)-12)/h)
}

// plotHeight returns the height of a plot with its caption.
func (s *typesetter) plotHeight(p Plot) float64 {
	_, h := p.Figure.Size()
	return h*s.plotScale(p) + s.captionHeight(p.Caption) + 6
}

func (s *typesetter) drawPlot(p Plot) {
	_, h := p.Figure.Size()
	scale := s.plotScale(p)
	s.ensureSpace(s.plotHeight(p))
	s.y += 6
	s.drawFigure(p, marginSide, scale)
	s.y += h * scale
	s.pageEmpty = false
	s.drawCaption(p.Caption)
}

func (s *typesetter) drawFigure(p Plot, x, scale float64) {
	if err := p.Figure.Draw(&pdfPen{s, x, s.y, scale}); err != nil {
		s.pdf.SetError(fmt.Errorf("draw %q: %w", p.Caption, err))
	}
}

// Geometry of a PlotRow, in points.
const (
	plotGap   = 12.
	halfWidth = (textWidth - plotGap) / 2
)

func (s *typesetter) plotRowHeight(row PlotRow) (height float64) {
	for _, p := range row.Plots {
		w, h := p.Figure.Size()
		caption := s.wrapLines([]Span{{Text: p.Caption}}, captionStyle(), halfWidth)
		height = max(height, h*halfWidth/w+float64(len(caption))*captionLeading+18)
	}
	return height
}

func (s *typesetter) drawPlotRow(row PlotRow) {
	height := s.plotRowHeight(row)
	s.ensureSpace(height)

	top := s.y
	for i, p := range row.Plots {
		x := marginSide + float64(i)*(halfWidth+plotGap)
		w, h := p.Figure.Size()
		s.y = top + 4
		s.drawFigure(p, x, halfWidth/w)

		s.y += h*halfWidth/w + 4
		for _, line := range s.wrapLines([]Span{{Text: p.Caption}}, captionStyle(), halfWidth) {
			s.drawLine(line, captionStyle(), x)
			s.y += captionLeading
		}
	}
	s.y = top + height
}

// drawImage sets the PDF's error on failure.
func (s *typesetter) drawImage(m Image, x, y, w, h float64) {
	s.imageCount++
	name := fmt.Sprintf("image %d", s.imageCount)
	kind := m.Type
	content := m.Bytes
	if kind == "png" { // re-encode, because fpdf does not support all PNG features, such as interlacing
		decoded, _, err := image.Decode(bytes.NewReader(content))
		if err != nil {
			s.pdf.SetError(fmt.Errorf("decode image: %w", err))
			return
		}
		opaque := image.NewRGBA(decoded.Bounds())
		draw.Draw(opaque, opaque.Bounds(), image.White, image.Point{}, draw.Src)
		draw.Draw(opaque, opaque.Bounds(), decoded, decoded.Bounds().Min, draw.Over)
		var b bytes.Buffer
		if err := png.Encode(&b, opaque); err != nil {
			s.pdf.SetError(fmt.Errorf("encode image: %w", err))
			return
		}
		content = b.Bytes()
	}

	s.pdf.RegisterImageOptionsReader(name, fpdf.ImageOptions{ImageType: kind}, bytes.NewReader(content))
	s.pdf.ImageOptions(name, x, y, w, h, false, fpdf.ImageOptions{}, 0, "")
}

// imageBlockSize fits an image to the text width, at no more than one point per pixel. It takes at most half a page,
// unless it would become too narrow to read.
func (s *typesetter) imageBlockSize(p ImageBlock) (w, h float64) {
	const halfPage, fullPage, readableWidth = 310, 620, 300
	w = float64(p.Image.Width)
	h = float64(p.Image.Height)
	scale := min(textWidth/w, max(halfPage/h, readableWidth/w), fullPage/h, 1)
	return w * scale, h * scale
}

// imageBlockHeight returns the height of an image with its caption.
func (s *typesetter) imageBlockHeight(p ImageBlock) float64 {
	_, h := s.imageBlockSize(p)
	return h + s.captionHeight(p.Caption) + 6
}

func (s *typesetter) drawImageBlock(p ImageBlock) {
	w, h := s.imageBlockSize(p)
	s.ensureSpace(s.imageBlockHeight(p))
	s.y += 6
	s.drawImage(p.Image, marginSide, s.y, w, h)
	s.y += h
	s.pageEmpty = false
	s.drawCaption(p.Caption)
}

// drawGallery draws a grid of labelled images.
func (s *typesetter) drawGallery(g Gallery) {
	const gap, labelHeight = 7., 27.
	columns := max(g.Columns, 1)
	tileWidth := (textWidth - gap*float64(columns-1)) / float64(columns)
	s.y += 6
	for first := 0; first < len(g.Tiles); first += columns {
		row := g.Tiles[first:min(first+columns, len(g.Tiles))]
		rowHeight := 0.
		for _, t := range row {
			rowHeight = max(rowHeight, tileWidth*float64(t.Image.Height)/float64(t.Image.Width))
		}

		captionHeight := 0.
		if first+columns >= len(g.Tiles) {
			captionHeight = s.captionHeight(g.Caption)
		}
		s.ensureSpace(rowHeight + labelHeight + 6 + captionHeight)

		for i, t := range row {
			x := marginSide + float64(i)*(tileWidth+gap)
			s.drawImage(t.Image, x, s.y, tileWidth, tileWidth*float64(t.Image.Height)/float64(t.Image.Width))
			s.setFont(fontText, bold, 6.6, textColor())
			drawText(s.pdf, x, s.y+rowHeight+8.5, s.truncate(t.Title, tileWidth))
			s.setFont(fontText, "", 6.4, mutedColor())
			for k, line := range slices.DeleteFunc([]string{t.Note, t.File}, func(line string) bool { return line == "" }) {
				drawText(s.pdf, x, s.y+rowHeight+16.5+8*float64(k), s.truncate(line, tileWidth))
			}
		}

		s.y += rowHeight + labelHeight + 6
		s.pageEmpty = false
	}
	s.drawCaption(g.Caption)
}

// pdfPen is the chart.Pen, or rendering backend, that draws a chart on the page with its top left corner at (x,
// y).
type pdfPen struct {
	s     *typesetter
	x, y  float64
	scale float64
}

func (p *pdfPen) toPage(q chart.Point) (float64, float64) {
	return p.x + q.X*p.scale, p.y + q.Y*p.scale
}

// Line draws a line with round corners and ends.
func (p *pdfPen) Line(points []chart.Point, st chart.Stroke) {
	c := st.Color.RGB()
	pdf := p.s.pdf
	pdf.SetDrawColor(int(c.R), int(c.G), int(c.B))
	pdf.SetLineWidth(st.Width * p.scale)
	pdf.SetLineCapStyle("round")
	pdf.SetLineJoinStyle("round")
	if st.Dashed {
		pdf.SetDashPattern([]float64{5 * p.scale, 4 * p.scale}, 0)
	}

	for i, q := range points {
		x, y := p.toPage(q)
		if i == 0 {
			pdf.MoveTo(x, y)
		} else {
			pdf.LineTo(x, y)
		}
	}

	pdf.DrawPath("D")
	if st.Dashed {
		pdf.SetDashPattern(nil, 0)
	}
	pdf.SetLineCapStyle("butt")
	pdf.SetLineJoinStyle("miter")
}

// Fill fills outlines; what is transparent is mixed with the white of the page.
func (p *pdfPen) Fill(outlines [][]chart.Point, color chart.ThemeColor, opacity float64) {
	c := color.RGB()
	mix := func(v uint8) int { return int(255 - opacity*(255-float64(v)) + .5) }
	p.s.pdf.SetFillColor(mix(c.R), mix(c.G), mix(c.B))
	for _, outline := range outlines {
		var points []fpdf.PointType
		for _, q := range outline {
			x, y := p.toPage(q)
			points = append(points, fpdf.PointType{X: x, Y: y})
		}
		p.s.pdf.Polygon(points, "F")
	}
}

// Dot draws a disc. PDF has no tooltips.
func (p *pdfPen) Dot(at chart.Point, radius float64, color chart.ThemeColor, _ string) {
	c := color.RGB()
	p.s.pdf.SetFillColor(int(c.R), int(c.G), int(c.B))
	x, y := p.toPage(at)
	p.s.pdf.Circle(x, y, radius*p.scale, "F")
}

// Text draws a label.
func (p *pdfPen) Text(at chart.Point, text string, l chart.TextStyle) {
	c := l.Color.RGB()
	weight := ""
	pdf := p.s.pdf
	if l.Bold {
		weight = bold
	}
	p.s.setFont(fontText, weight, l.Size*p.scale, rgb{int(c.R), int(c.G), int(c.B)})
	text = stripControl(text)
	back := [...]float64{0, .5, 1}[l.Anchor] * stringWidth(pdf, text)
	x, y := p.toPage(at)

	if !l.Rotated {
		drawText(pdf, x-back, y, text)
		return
	}
	pdf.TransformBegin()
	pdf.TransformRotate(90, x, y)
	drawText(pdf, x-back, y, text)
	pdf.TransformEnd()
}
