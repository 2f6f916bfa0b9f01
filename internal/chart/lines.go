package chart

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
)

// ErrEmpty is returned by Draw if there is no data.
var ErrEmpty = errors.New("no data to plot")

// Lines is a line chart. Each curve is labelled at its right end. It is a Figure: a chart that draws itself with a
// Pen, the rendering backend.
type Lines struct {
	Title, Subtitle string // above the chart; may be empty
	XLabel, YLabel  string
	LogX            bool // positive values only
	IntegerX        bool // the x ticks are integers
	FromZero        bool // the y axis includes 0
	Width, Height   float64
	Curves          []Curve
}

// Curve is one data series of Lines. A non-finite point leaves a gap.
type Curve struct {
	Name   string
	Points [][2]float64
	Color  ThemeColor
	Dashed bool
	Dots   bool // draw a marker at each point
}

// Layout of Lines.
const (
	titleSize, subtitleSize = 15, 11
	textSize, nameSize      = 10.5, 10.5
	curveWidth              = 1.8
	dotRadius               = 2.3
	maxNameWidth            = 190
)

// Size implements Figure. Width and Height default to 640 and 280.
func (c Lines) Size() (float64, float64) { return cmp.Or(c.Width, 640), cmp.Or(c.Height, 280) }

// Alt implements Figure. It lists each curve's first and last point.
func (c Lines) Alt() string {
	var parts []string
	for _, l := range c.Curves {
		first, last, ok := l.endpoints()
		if !ok {
			continue
		}
		parts = append(parts, fmt.Sprintf("%s from %s at %s to %s at %s",
			l.Name, formatShort(first[1]), formatShort(first[0]), formatShort(last[1]), formatShort(last[0])))
	}
	return fmt.Sprintf("Plot of %s against %s: %s.", c.YLabel, c.XLabel, strings.Join(parts, "; "))
}

// endpoints returns the first and last finite points of a curve.
func (l Curve) endpoints() (first, last [2]float64, ok bool) {
	for _, p := range l.Points {
		if isFinite(p) {
			if !ok {
				first = p
			}
			last = p
			ok = true
		}
	}
	return first, last, ok
}

func isFinite(p [2]float64) bool {
	finite := func(v float64) bool { return !math.IsNaN(v) && !math.IsInf(v, 0) }
	return finite(p[0]) && finite(p[1])
}

// plot is the layout of a line chart: the plot area in figure units, and the data ranges and ticks
// of the axes.
type plot struct {
	Lines
	faces                *fontSet // measures text
	left, right          float64
	top, bottom          float64
	x0, x1               float64
	y0, y1               float64
	xTicks, yTicks       []float64
	xDecimals, yDecimals int // decimals of ticks
}

// Draw implements Figure.
func (c Lines) Draw(pen Pen) error {
	faces, err := newFontSet()
	if err != nil {
		return err
	}
	pl := &plot{Lines: c, faces: faces}
	if !pl.computeAxes() {
		return ErrEmpty
	}

	w, h := c.Size()
	pl.top = 22
	pl.bottom = h - 38
	if c.Title != "" {
		pen.Text(Point{0, 16}, c.Title, TextStyle{Color: ColorText, Size: titleSize, Bold: true})
		pen.Text(Point{0, 32}, c.Subtitle, TextStyle{Color: ColorMuted, Size: subtitleSize})
		pl.top += 40
	}

	label := TextStyle{Color: ColorMuted, Size: textSize}
	for _, y := range pl.yTicks {
		pl.left = max(pl.left, faces.width(formatNumber(y, pl.yDecimals), label)+8)
	}
	names := 0.
	for _, l := range c.Curves {
		names = max(names, 1.08*faces.width(l.Name, TextStyle{Size: nameSize})) // browser fonts may be wider
	}
	pl.right = w - min(names, maxNameWidth) - 14

	pl.drawAxes(pen)
	for _, l := range c.Curves {
		pl.drawCurve(pen, l)
	}
	pl.drawNames(pen)
	return nil
}

// computeAxes computes the ranges and ticks of the axes. It returns false if there is no finite
// point.
func (pl *plot) computeAxes() bool {
	pl.x0 = math.Inf(1)
	pl.y0 = math.Inf(1)
	pl.x1 = math.Inf(-1)
	pl.y1 = math.Inf(-1)
	for _, l := range pl.Curves {
		for _, p := range l.Points {
			if isFinite(p) {
				pl.x0 = min(pl.x0, p[0])
				pl.x1 = max(pl.x1, p[0])
				pl.y0 = min(pl.y0, p[1])
				pl.y1 = max(pl.y1, p[1])
			}
		}
	}
	if math.IsInf(pl.x0, 0) {
		return false
	}

	if pl.FromZero {
		pl.y0 = min(pl.y0, 0)
	}

	pl.yTicks, pl.yDecimals = niceTicks(pl.y0, pl.y1, 5, false)

	pl.y0 = min(pl.y0, pl.yTicks[0])
	pl.y1 = max(pl.y1, pl.yTicks[len(pl.yTicks)-1])

	if pl.LogX {
		for _, p := range pl.Curves[0].Points {
			pl.xTicks = append(pl.xTicks, p[0])
		}
		if pl.x1 == pl.x0 {
			pl.x1 = pl.x0 * 2
		}
		return true
	}

	if pl.x1 == pl.x0 {
		pl.x1 = pl.x0 + 1
	}
	ticks, decimals := niceTicks(pl.x0, pl.x1, 8, pl.IntegerX)
	for _, x := range ticks {
		if x >= pl.x0-1e-9 && x <= pl.x1+1e-9 {
			pl.xTicks = append(pl.xTicks, x)
		}
	}
	pl.xDecimals = decimals
	return true
}

// position converts data coordinates to figure coordinates.
func (pl *plot) position(p [2]float64) Point {
	fraction := func(v, from, to float64, log bool) float64 {
		if log {
			v = math.Log(v)
			from = math.Log(from)
			to = math.Log(to)
		}
		return (v - from) / (to - from)
	}
	return Point{
		pl.left + fraction(p[0], pl.x0, pl.x1, pl.LogX)*(pl.right-pl.left),
		pl.bottom - fraction(p[1], pl.y0, pl.y1, false)*(pl.bottom-pl.top),
	}
}

// drawAxes draws the grid lines, ticks and axis labels.
func (pl *plot) drawAxes(pen Pen) {
	label := TextStyle{Color: ColorMuted, Size: textSize}
	for _, y := range pl.yTicks {
		p := pl.position([2]float64{pl.x1, y})
		color := ColorGrid
		if y == pl.yTicks[0] {
			color = ColorMuted
		}
		pen.Line([]Point{{pl.left, p.Y}, {pl.right, p.Y}}, Stroke{Color: color, Width: .7})
		end := label
		end.Anchor = End
		pen.Text(Point{pl.left - 6, p.Y + 3.5}, formatNumber(y, pl.yDecimals), end)
	}

	last := math.Inf(-1)
	center := label
	center.Anchor = Middle
	for _, x := range pl.xTicks {
		p := pl.position([2]float64{x, pl.y0})
		text := formatNumber(x, pl.xDecimals)
		if pl.LogX {
			text = fmt.Sprintf("%.4g", x)
		}
		half := pl.faces.width(text, label) / 2
		if p.X-half < last+6 { // it would overlap the previous label
			continue
		}
		last = p.X + half
		pen.Line([]Point{{p.X, pl.bottom}, {p.X, pl.bottom + 3}}, Stroke{Color: ColorMuted, Width: .7})
		pen.Text(Point{p.X, pl.bottom + 14}, text, center)
	}

	pen.Text(Point{0, pl.top - 10}, pl.YLabel, label)
	pen.Text(Point{(pl.left + pl.right) / 2, pl.bottom + 30}, pl.XLabel, center)
}

// drawCurve draws one curve, with gaps at non-finite points.
func (pl *plot) drawCurve(pen Pen, l Curve) {
	var polyline []Point
	end := func() {
		if len(polyline) > 1 {
			pen.Line(polyline, Stroke{Color: l.Color, Width: curveWidth, Dashed: l.Dashed})
		}
		polyline = nil
	}
	for _, p := range l.Points {
		if !isFinite(p) {
			end()
			continue
		}
		polyline = append(polyline, pl.position(p))
	}
	isolated := len(polyline) == 1
	end()

	for _, p := range l.Points {
		if isFinite(p) && (l.Dots || isolated) {
			pen.Dot(pl.position(p), dotRadius, l.Color,
				fmt.Sprintf("%s: %s at %s %s", l.Name, formatShort(p[1]), pl.XLabel, formatShort(p[0])))
		}
	}
}

// drawNames labels each curve at its end, moving the labels apart so that they do not overlap.
func (pl *plot) drawNames(pen Pen) {
	type name struct {
		text  string
		color ThemeColor
		y     float64
	}
	var all []name
	for _, l := range pl.Curves {
		if _, last, ok := l.endpoints(); ok {
			all = append(all, name{l.Name, l.Color, pl.position(last).Y})
		}
	}

	slices.SortStableFunc(all, func(a, b name) int { return cmp.Compare(a.y, b.y) })
	const spacing = nameSize + 2.5
	for range 100 { // push neighbours apart until none touches another
		moved := false
		for i := 1; i < len(all); i++ {
			if gap := spacing - (all[i].y - all[i-1].y); gap > .01 {
				all[i-1].y -= gap / 2
				all[i].y += gap / 2
				moved = true
			}
		}
		if n := len(all); n > 0 && all[n-1].y > pl.bottom {
			all[n-1].y = pl.bottom
		}
		if !moved {
			break
		}
	}

	for _, n := range all {
		l := TextStyle{Color: n.color, Size: nameSize}
		pen.Text(Point{pl.right + 8, n.y + 3.5}, pl.faces.truncate(n.text, l, maxNameWidth), l)
	}
}
