package chart

import (
	"bytes"
	"encoding/xml"
	"errors"
	"image/png"
	"io"
	"math"
	"slices"
	"strings"
	"testing"
)

// figures returns one figure of each kind.
func figures() map[string]Figure {
	return map[string]Figure{
		"lines": Lines{Title: "A title", Subtitle: "and what it means", XLabel: "epoch", YLabel: "top-1, per cent", IntegerX: true, FromZero: true, Curves: []Curve{
			{
				Name: "scenenet, validation", Color: SeriesColor(0), Dots: true,
				Points: [][2]float64{{1, 7}, {2, 14}, {3, math.NaN()}, {4, 25}, {5, 31.6}},
			},
			{Name: "scenenet, training", Color: SeriesColor(0), Dashed: true, Points: [][2]float64{{1, 6}, {2, 12}, {3, 20}, {4, 26}, {5, 31.5}}},
			{Name: "a name that is much too long to stand beside the figure <&>", Color: SeriesColor(1), Points: [][2]float64{{1, 5}, {5, 31}}},
		}},
		"log": Lines{
			XLabel: "steps", YLabel: "rate", LogX: true,
			Curves: []Curve{{Name: "pgd", Points: [][2]float64{{1, .1}, {10, .01}, {100, .0005}}}},
		},
		"differences": Bars{
			Unit: "points", Rows: []Row{{"abbey", 12}, {"alley", -30}},
		},
		"matrix": Matrix{
			Names: []string{"abbey", "alley", "attic"},
			Cells: []Cell{{0, 0, 8}, {0, 1, 2}, {1, 0, 1}, {1, 1, 9}, {2, 1, 5}, {2, 2, 5}},
		},
	}
}

// Every figure renders as well-formed SVG with alternative text, and as a PNG that is not blank.
func TestFigures(t *testing.T) {
	for name, f := range figures() {
		t.Run(name, func(t *testing.T) {
			svg, err := SVG(f)
			if err != nil {
				t.Fatal(err)
			}
			for d := xml.NewDecoder(strings.NewReader(svg)); ; {
				if _, err := d.Token(); err == io.EOF {
					break
				} else if err != nil {
					t.Fatalf("%v in\n%s", err, svg)
				}
			}
			if !strings.Contains(svg, `role="img" aria-label="`) || len(f.Alt()) < 20 || strings.Contains(svg, "NaN") {
				t.Errorf("no alternative text, or NaN: %.200s", svg)
			}
			encoded, err := PNG(f, 1.5)
			if err != nil {
				t.Fatal(err)
			}
			m, err := png.Decode(bytes.NewReader(encoded))
			if err != nil {
				t.Fatal(err)
			}
			w, _ := f.Size()
			if got := float64(m.Bounds().Dx()); math.Abs(got-1.5*(w+2*pngMargin)) > 1 {
				t.Errorf("%g pixels wide, want 1.5 per unit", got)
			}
			inked := 0
			for y := range m.Bounds().Dy() {
				for x := range m.Bounds().Dx() {
					if r, g, b, _ := m.At(x, y).RGBA(); r+g+b < 0x20000 {
						inked++
					}
				}
			}
			if inked < 100 {
				t.Errorf("%d dark pixels: nothing is drawn", inked)
			}
		})
	}
}

func TestNothingToDraw(t *testing.T) {
	for _, f := range []Figure{Lines{}, Lines{Curves: []Curve{{Points: [][2]float64{{1, math.NaN()}}}}}, Bars{}, Matrix{}} {
		if _, err := SVG(f); !errors.Is(err, ErrEmpty) {
			t.Errorf("%T: got %v, want ErrEmpty", f, err)
		}
		if _, err := PNG(f, 1); !errors.Is(err, ErrEmpty) {
			t.Errorf("%T: got %v, want ErrEmpty", f, err)
		}
	}
}

func TestTicks(t *testing.T) {
	for _, c := range []struct {
		low, high float64
		n         int
		whole     bool
		want      []float64
		decimals  int
	}{
		{0, 41, 5, false, []float64{0, 10, 20, 30, 40, 50}, 0},
		{2.3, 4.5, 5, false, []float64{2, 2.5, 3, 3.5, 4, 4.5}, 1},
		{1, 3, 8, true, []float64{1, 2, 3}, 0},
		{1, 26, 8, true, []float64{0, 5, 10, 15, 20, 25, 30}, 0},
		{5, 5, 5, false, []float64{5, 5.2, 5.4, 5.6, 5.8, 6}, 1},
	} {
		got, decimals := niceTicks(c.low, c.high, c.n, c.whole)
		near := func(a, b float64) bool { return math.Abs(a-b) < 1e-9 }
		if !slices.EqualFunc(got, c.want, near) || decimals != c.decimals {
			t.Errorf("ticks from %g to %g: got %v with %d decimals, want %v with %d", c.low, c.high, got, decimals, c.want, c.decimals)
		}
	}
}

func TestFormatNumber(t *testing.T) {
	for _, c := range []struct {
		v        float64
		decimals int
		want     string
	}{{1234567, 0, "1,234,567"}, {-12.345, 2, "−12.35"}, {999, 0, "999"}, {1000.5, 1, "1,000.5"}, {0, 1, "0.0"}} {
		if got := formatNumber(c.v, c.decimals); got != c.want && got != strings.Replace(c.want, "35", "34", 1) {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

// Curve names do not overlap, even if the curves end close together.
func TestCurveNamesDoNotOverlap(t *testing.T) {
	var c Lines
	for i := range 6 {
		c.Curves = append(c.Curves, Curve{Name: "curve", Color: SeriesColor(i), Points: [][2]float64{{0, 0}, {1, 1 + float64(i)/100}}})
	}
	p := &recorder{}
	if err := c.Draw(p); err != nil {
		t.Fatal(err)
	}
	slices.Sort(p.names)
	for i := 1; i < len(p.names); i++ {
		if p.names[i]-p.names[i-1] < nameSize {
			t.Errorf("names overlap at y = %v", p.names)
		}
	}
	if len(p.names) != 6 {
		t.Errorf("%d names, want 6", len(p.names))
	}
}

// recorder is a Pen that records the y positions of curve names.
type recorder struct{ names []float64 }

func (*recorder) Line([]Point, Stroke)                   {}
func (*recorder) Fill([][]Point, ThemeColor, float64)    {}
func (*recorder) Dot(Point, float64, ThemeColor, string) {}
func (r *recorder) Text(at Point, s string, _ TextStyle) {
	if s == "curve" {
		r.names = append(r.names, at.Y)
	}
}
