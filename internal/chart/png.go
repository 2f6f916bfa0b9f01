package chart

import (
	"bytes"
	"cmp"
	"fmt"
	"image"
	"image/color"
	"image/draw"
	"image/png"
	"math"

	"golang.org/x/image/font"
	"golang.org/x/image/font/opentype"
	"golang.org/x/image/math/fixed"
	"golang.org/x/image/vector"

	"mp/internal/fonts"
	"mp/internal/lists"
	"mp/internal/outputs"
)

// pngMargin is the empty border of a PNG, in figure units.
const pngMargin = 24

// PNG renders a figure in the light theme, with scale pixels per figure unit.
func PNG(f Figure, scale float64) ([]byte, error) {
	w, h := f.Size()
	faces, err := newFontSet()
	if err != nil {
		return nil, err
	}

	m := image.NewRGBA(image.Rect(0, 0, int(math.Ceil((w+2*pngMargin)*scale)), int(math.Ceil((h+2*pngMargin)*scale))))
	draw.Draw(m, m.Bounds(), image.NewUniform(outputs.PageColor()), image.Point{}, draw.Src)
	p := &pngPen{m: m, scale: scale, faces: faces}
	if err := f.Draw(p); err != nil {
		return nil, fmt.Errorf("draw figure: %w", err)
	}
	if p.err != nil {
		return nil, fmt.Errorf("draw figure: %w", p.err)
	}

	var b bytes.Buffer
	if err := png.Encode(&b, m); err != nil {
		return nil, fmt.Errorf("encode figure: %w", err)
	}
	return b.Bytes(), nil
}

// pngPen is a Pen that rasterizes into an image.
type pngPen struct {
	m     *image.RGBA
	scale float64
	faces *fontSet
	err   error // the first error
}

// toPixels converts figure coordinates to pixel coordinates.
func (p *pngPen) toPixels(q Point) Point {
	return Point{(q.X + pngMargin) * p.scale, (q.Y + pngMargin) * p.scale}
}

// fillPolygon fills an outline that is given in pixel coordinates.
func (p *pngPen) fillPolygon(outline []Point, c color.RGBA) {
	// Rasterize only the bounding box, since the cost is proportional to the area.
	box := image.Rectangle{image.Pt(math.MaxInt32, math.MaxInt32), image.Pt(math.MinInt32, math.MinInt32)}
	for _, q := range outline {
		box.Min.X = min(box.Min.X, int(math.Floor(q.X)))
		box.Min.Y = min(box.Min.Y, int(math.Floor(q.Y)))
		box.Max.X = max(box.Max.X, int(math.Ceil(q.X))+1)
		box.Max.Y = max(box.Max.Y, int(math.Ceil(q.Y))+1)
	}

	r := vector.NewRasterizer(box.Dx(), box.Dy())
	for i, q := range outline {
		x := float32(q.X - float64(box.Min.X))
		y := float32(q.Y - float64(box.Min.Y))
		if i == 0 {
			r.MoveTo(x, y)
		} else {
			r.LineTo(x, y)
		}
	}
	r.ClosePath()
	r.Draw(p.m, box, image.NewUniform(c), image.Point{})
}

// circleOutline returns a polygon that approximates a circle.
func circleOutline(at Point, radius float64) []Point {
	const corners = 24
	var out []Point
	for i := range corners {
		sin, cos := math.Sincos(2 * math.Pi * float64(i) / corners)
		out = append(out, Point{at.X + radius*cos, at.Y + radius*sin})
	}
	return out
}

func (p *pngPen) Line(points []Point, s Stroke) {
	half := s.Width * p.scale / 2
	for i := 1; i < len(points); i++ {
		from := p.toPixels(points[i-1])
		to := p.toPixels(points[i])
		if s.Dashed {
			p.drawDashes(from, to, half, s.Color.RGB())
			continue
		}
		p.drawSegment(from, to, half, s.Color.RGB())
		if i > 1 {
			p.fillPolygon(circleOutline(from, half), s.Color.RGB())
		}
	}
}

// drawSegment draws a straight line between two pixel positions. half is half its width.
func (p *pngPen) drawSegment(from, to Point, half float64, c color.RGBA) {
	dx := to.X - from.X
	dy := to.Y - from.Y
	length := math.Hypot(dx, dy)
	if length == 0 {
		return
	}
	nx := -dy / length * half
	ny := dx / length * half
	p.fillPolygon([]Point{{from.X + nx, from.Y + ny}, {to.X + nx, to.Y + ny}, {to.X - nx, to.Y - ny}, {from.X - nx, from.Y - ny}}, c)
}

// drawDashes is like drawSegment for a dashed line.
func (p *pngPen) drawDashes(from, to Point, half float64, c color.RGBA) {
	length := math.Hypot(to.X-from.X, to.Y-from.Y)
	on := 5 * p.scale
	off := 4 * p.scale
	along := func(d float64) Point {
		return Point{from.X + (to.X-from.X)*d/length, from.Y + (to.Y-from.Y)*d/length}
	}
	for d := 0.; d < length; d += on + off {
		p.drawSegment(along(d), along(min(d+on, length)), half, c)
	}
}

func (p *pngPen) Fill(outlines [][]Point, fill ThemeColor, opacity float64) {
	c := fill.RGB()
	faded := color.RGBA{ // premultiplied alpha
		uint8(float64(c.R) * opacity), uint8(float64(c.G) * opacity), uint8(float64(c.B) * opacity), uint8(255 * opacity),
	}
	for _, outline := range outlines {
		p.fillPolygon(lists.Map(outline, p.toPixels), faded)
	}
}

func (p *pngPen) Dot(at Point, radius float64, fill ThemeColor, _ string) {
	p.fillPolygon(circleOutline(p.toPixels(at), radius*p.scale), fill.RGB())
}

func (p *pngPen) Text(at Point, text string, l TextStyle) {
	text, plain := fonts.Normalize(text)
	if !plain { // the Go fonts lack some of the characters, so system fonts are used
		line := fonts.Shape(text, fonts.Style{Size: l.Size * p.scale, Bold: l.Bold})
		offset := [...]float64{0, .5, 1}[l.Anchor] * line.Width
		to := p.toPixels(at)
		if l.Rotated {
			to.Y += offset
		} else {
			to.X -= offset
		}
		line.Draw(p.m, image.NewUniform(l.Color.RGB()), to.X, to.Y, l.Rotated)
		return
	}

	f := p.faces.regular
	if l.Bold {
		f = p.faces.bold
	}
	face, err := opentype.NewFace(f, &opentype.FaceOptions{Size: l.Size * p.scale, DPI: 72, Hinting: font.HintingNone})
	if err != nil {
		p.err = cmp.Or(p.err, err)
		return
	}

	width := font.MeasureString(face, text).Ceil()
	offset := [...]int{0, width / 2, width}[l.Anchor]
	to := p.toPixels(at)
	if !l.Rotated {
		d := font.Drawer{Dst: p.m, Src: image.NewUniform(l.Color.RGB()), Face: face, Dot: fixed.P(int(to.X)-offset, int(to.Y))}
		d.DrawString(text)
		return
	}

	ascent := face.Metrics().Ascent.Ceil()
	descent := face.Metrics().Descent.Ceil()
	horizontal := image.NewAlpha(image.Rect(0, 0, width, ascent+descent))
	d := font.Drawer{Dst: horizontal, Src: image.Opaque, Face: face, Dot: fixed.P(0, ascent)}
	d.DrawString(text)

	rotated := image.NewAlpha(image.Rect(0, 0, ascent+descent, width))
	for y := range ascent + descent {
		for x := range width {
			rotated.SetAlpha(y, width-1-x, horizontal.AlphaAt(x, y))
		}
	}
	corner := image.Pt(int(to.X)-ascent, int(to.Y)-width+offset)
	draw.DrawMask(p.m, rotated.Bounds().Add(corner), image.NewUniform(l.Color.RGB()), image.Point{}, rotated, image.Point{}, draw.Over)
}
