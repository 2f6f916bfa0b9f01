package report

import (
	"math"
	"slices"

	"mp/internal/chart"
	"mp/internal/lists"
)

// draft is a Document under construction. It does not know which runs the report covers.
type draft struct {
	doc        Document
	inAppendix bool
	missing    []string // results that the report lacks, with the commands that produce them
}

// startSection starts a section, to which add appends.
func (d *draft) startSection(level int, id, title string) {
	d.doc.Sections = append(d.doc.Sections, Section{ID: id, Title: title, Level: level, Appendix: d.inAppendix})
}

func (d *draft) add(blocks ...Block) {
	s := &d.doc.Sections[len(d.doc.Sections)-1]
	s.Blocks = append(s.Blocks, blocks...)
}

// addTable adds a table unless it has no rows.
func (d *draft) addTable(t Table) {
	if len(t.Rows) > 0 {
		d.add(t)
	}
}

// addGallery adds a gallery unless it has no images.
func (d *draft) addGallery(g Gallery) {
	if len(g.Tiles) > 0 {
		d.add(g)
	}
}

// addPlot adds a line plot unless it has no points.
func (d *draft) addPlot(caption string, c chart.Lines) {
	if !(linePlot{caption, c}).isEmpty() {
		d.add(Plot{Figure: c, Caption: caption})
	}
}

// linePlot is a Plot whose size is still open.
type linePlot struct {
	caption string
	lines   chart.Lines
}

func (p linePlot) isEmpty() bool {
	isFinite := func(point [2]float64) bool { return !math.IsNaN(point[1]) && !math.IsInf(point[1], 0) }
	return !slices.ContainsFunc(p.lines.Curves, func(c chart.Curve) bool { return slices.ContainsFunc(c.Points, isFinite) })
}

// needsFullWidth reports whether the curves' names would crowd a small plot.
func (p linePlot) needsFullWidth() bool {
	hasLongName := slices.ContainsFunc(p.lines.Curves, func(c chart.Curve) bool { return len(c.Name) > 22 })
	return hasLongName || len(p.lines.Curves) > 10
}

// addPlotsInPairs adds the plots that have points, side by side where they fit.
func (d *draft) addPlotsInPairs(plots ...linePlot) {
	for pair := range slices.Chunk(slices.DeleteFunc(plots, linePlot.isEmpty), 2) {
		isRow := len(pair) == 2 && !slices.ContainsFunc(pair, linePlot.needsFullWidth)
		var row PlotRow
		for _, p := range pair {
			p.lines.Height = max(200, 60+14*float64(len(p.lines.Curves)))
			if !isRow {
				d.addPlot(p.caption, p.lines)
				continue
			}
			p.lines.Width = 380
			p.lines.Height = 220
			row.Plots = append(row.Plots, Plot{Figure: p.lines, Caption: p.caption})
		}
		if isRow {
			d.add(row)
		}
	}
}

// addMissingSection adds the list of results that the report lacks.
func (d *draft) addMissingSection() {
	if len(d.missing) == 0 {
		return
	}
	d.startSection(2, "missing", "Missing results")
	d.add(paragraphf("The course asks for these parts. Add them as `mp help course` shows, then run `mp report` again."))
	d.add(List{lists.Map(d.missing, parseSpans)})
}
