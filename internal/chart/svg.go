package chart

import (
	"fmt"
	"html"
	"math"
	"strconv"
	"strings"

	"mp/internal/lists"
)

// SVG renders a figure as an inline SVG element. The page must include CSS, which sets its colours
// and scales it to the available width.
func SVG(f Figure) (string, error) {
	w, h := f.Size()
	p := &svgPen{}
	fmt.Fprintf(&p.b, `<svg class="chart" viewBox="0 0 %s %s" role="img" aria-label="%s" xmlns="http://www.w3.org/2000/svg">`,
		formatCoordinate(w), formatCoordinate(h), html.EscapeString(f.Alt()))
	if err := f.Draw(p); err != nil {
		return "", err
	}
	p.b.WriteString("</svg>")
	return p.b.String(), nil
}

// CSS returns the style rules for the output of SVG, in the light and dark themes.
func CSS() string {
	var light, dark strings.Builder
	for _, c := range palette() {
		fmt.Fprintf(&light, ".chart .%s{color:#%02x%02x%02x}\n", c.name, c.light.R, c.light.G, c.light.B)
		fmt.Fprintf(&dark, ".chart .%s{color:#%02x%02x%02x}\n", c.name, c.dark.R, c.dark.G, c.dark.B)
	}
	return ".chart{width:100%;height:auto;display:block;overflow:visible}\n" +
		".chart text{fill:currentColor}\n.chart path,.chart circle{fill:currentColor}\n" +
		".chart polyline{fill:none;stroke:currentColor;stroke-linejoin:round;stroke-linecap:round}\n" + light.String() +
		"@media screen and (prefers-color-scheme:dark){\n" + dark.String() + "}\n"
}

// svgPen is a Pen that writes SVG elements.
type svgPen struct{ b strings.Builder }

func formatCoordinate(v float64) string { return strconv.FormatFloat(math.Round(v*10)/10, 'f', -1, 64) }

func joinPoints(points []Point, within, between string) string {
	return strings.Join(lists.Map(points, func(q Point) string { return formatCoordinate(q.X) + within + formatCoordinate(q.Y) }), between)
}

func (p *svgPen) Line(points []Point, s Stroke) {
	fmt.Fprintf(&p.b, `<polyline class="%s" stroke-width="%g"`, palette()[s.Color].name, s.Width)
	if s.Dashed {
		p.b.WriteString(` stroke-dasharray="5 4"`)
	}
	fmt.Fprintf(&p.b, ` points="%s"/>`, joinPoints(points, ",", " "))
}

func (p *svgPen) Fill(outlines [][]Point, color ThemeColor, opacity float64) {
	fmt.Fprintf(&p.b, `<path class="%s"`, palette()[color].name)
	if opacity < 1 {
		fmt.Fprintf(&p.b, ` fill-opacity="%.2f"`, opacity)
	}

	p.b.WriteString(` d="`)
	for _, outline := range outlines {
		p.b.WriteString("M" + joinPoints(outline, " ", "L") + "Z")
	}
	p.b.WriteString(`"/>`)
}

func (p *svgPen) Dot(at Point, radius float64, color ThemeColor, tip string) {
	fmt.Fprintf(&p.b, `<circle class="%s" cx="%s" cy="%s" r="%g"><title>%s</title></circle>`,
		palette()[color].name, formatCoordinate(at.X), formatCoordinate(at.Y), radius, html.EscapeString(tip))
}

func (p *svgPen) Text(at Point, text string, l TextStyle) {
	fmt.Fprintf(&p.b, `<text class="%s" x="%s" y="%s" font-size="%g"`,
		palette()[l.Color].name, formatCoordinate(at.X), formatCoordinate(at.Y), l.Size)
	if l.Bold {
		p.b.WriteString(` font-weight="700"`)
	}
	if l.Anchor != Start {
		p.b.WriteString(` text-anchor="` + [...]string{"start", "middle", "end"}[l.Anchor] + `"`)
	}
	if l.Rotated {
		fmt.Fprintf(&p.b, ` transform="rotate(-90 %s %s)"`, formatCoordinate(at.X), formatCoordinate(at.Y))
	}
	p.b.WriteString(">" + html.EscapeString(text) + "</text>")
}
