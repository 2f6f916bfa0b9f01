package chart

import (
	"fmt"
	"math"
	"strings"

	"mp/internal/lists"
)

// Bars is a horizontal bar chart with one bar per row. It is a Figure: a chart that draws itself with a
// Pen, the rendering backend.
type Bars struct {
	Unit string // of the values
	Rows []Row
}

// Row is a category and its value.
type Row struct {
	Name  string
	Value float64
}

// Layout of Bars.
const (
	barHeight, barGap = 11, 3
	rowGap            = 9
)

// Size implements Figure. The height depends on the number of bars.
func (b Bars) Size() (float64, float64) {
	return 640, 4 + float64(len(b.Rows))*(barHeight+barGap+rowGap)
}

func (b Bars) formatValue(v float64) string { return formatShort(v) + " " + b.Unit }

// Alt implements Figure. It lists every value.
func (b Bars) Alt() string {
	rows := lists.Map(b.Rows, func(r Row) string { return r.Name + ": " + b.formatValue(r.Value) })
	return fmt.Sprintf("Bar chart. %s.", strings.Join(rows, "; "))
}

// Draw implements Figure.
func (b Bars) Draw(pen Pen) error {
	faces, err := newFontSet() // measures text
	if err != nil {
		return err
	}

	label := TextStyle{Color: ColorText, Size: textSize, Anchor: End}
	left := 0.
	high := 0.
	low := 0.
	for _, r := range b.Rows {
		left = max(left, faces.width(r.Name, label)+10)
		high = max(high, r.Value)
		low = min(low, r.Value)
	}
	if high == low {
		return ErrEmpty
	}

	w, _ := b.Size()
	left = min(left, w/3)
	// space for the value at a bar's end
	labelWidth := func(v float64) float64 { return faces.width(b.formatValue(v), label) + 8 }
	from := left
	to := w - labelWidth(high)
	if low < 0 {
		from += labelWidth(low)
	}
	zero := from + -low/(high-low)*(to-from)
	unit := (to - from) / (high - low)

	y := 2.
	for _, r := range b.Rows {
		pen.Text(Point{left - 8, y + (barHeight+barGap)/2 + 2.5}, faces.truncate(r.Name, label, left-10), label)

		end := zero + r.Value*unit
		color := SeriesColor(0)
		value := TextStyle{Color: ColorMuted, Size: textSize - 1}
		at := Point{end + 5, y + barHeight - 2}
		if r.Value < 0 {
			color = SeriesColor(1)
			value.Anchor = End
			at.X = end - 5
		}
		pen.Fill([][]Point{rectangle(min(zero, end), y, math.Abs(r.Value)*unit, barHeight)}, color, 1)
		pen.Text(at, b.formatValue(r.Value), value)
		y += barHeight + barGap + rowGap
	}

	pen.Line([]Point{{zero, 0}, {zero, y - rowGap}}, Stroke{Color: ColorMuted, Width: .8})
	return nil
}

// rectangle returns the outline of a rectangle.
func rectangle(x, y, w, h float64) []Point {
	return []Point{{x, y}, {x + w, y}, {x + w, y + h}, {x, y + h}}
}
