package report

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"mp/report/chart"
)

// Corrupted is a network's accuracy on corrupted images, as `mp evaluate --corruptions` measures it.
type Corrupted struct {
	Top1 float64        `json:"top1"` // mean over all rows, per cent
	Seed uint64         `json:"seed"`
	Data string         `json:"images_sha256"` // of the images' names and labels
	Rows []CorruptedRow `json:"rows"`

	Constants string `json:"constants,omitempty"` // the benchmark whose constants were used, or PublishedFiles; empty: ImageNet-C
}

// PublishedFiles is Corrupted.Constants for images that were read instead of computed.
const PublishedFiles = "files"

// Origin states where the corrupted images came from.
func (c Corrupted) Origin() string {
	if c.Constants == PublishedFiles {
		return "read from .npy files"
	}
	return "computed with the constants of " + cmp.Or(c.Constants, "ImageNet-C")
}

// CorruptedRow is a corruption at a severity.
type CorruptedRow struct {
	Corruption string  `json:"corruption"`
	Group      string  `json:"group"` // noise, blur, weather, digital
	Severity   int     `json:"severity"`
	Top1       float64 `json:"top1"` // per cent
	Top5       float64 `json:"top5"`
	Loss       float64 `json:"loss"`
}

// fewCurves is how many corruptions have a curve each; of more there is one for each group.
const fewCurves = 6

// severities are those that were measured, in ascending order.
func (c Corrupted) severities() []int {
	var out []int
	for _, r := range c.Rows {
		if !slices.Contains(out, r.Severity) {
			out = append(out, r.Severity)
		}
	}
	slices.Sort(out)
	return out
}

// names are those of different rows, in the order in which they were measured.
func (c Corrupted) names(of func(CorruptedRow) string) []string {
	var out []string
	for _, r := range c.Rows {
		if name := of(r); !slices.Contains(out, name) {
			out = append(out, name)
		}
	}
	return out
}

// means are the mean top-1 at each of the severities, over the rows that count.
func (c Corrupted) means(counts func(CorruptedRow) bool) []float64 {
	var out []float64
	for _, severity := range c.severities() {
		sum, n := 0., 0
		for _, r := range c.Rows {
			if r.Severity == severity && counts(r) {
				sum, n = sum+r.Top1, n+1
			}
		}
		out = append(out, sum/float64(max(n, 1)))
	}
	return out
}

func byName(r CorruptedRow) string  { return r.Corruption }
func byGroup(r CorruptedRow) string { return r.Group }
func every(CorruptedRow) bool       { return true }

// Table is top-1 with a row for each corruption and a column for each severity, and the means.
func (c Corrupted) Table() (heading []string, rows [][]string) {
	heading = []string{"corruption"}
	for _, s := range c.severities() {
		heading = append(heading, fmt.Sprint(s))
	}
	row := func(name string, values []float64) {
		line, sum := []string{strings.ReplaceAll(name, "_", " ")}, 0.
		for _, v := range values {
			line, sum = append(line, figure(v, 1)), sum+v
		}
		rows = append(rows, append(line, figure(sum/float64(len(values)), 1)))
	}
	names := c.names(byName)
	for _, name := range names {
		row(name, c.means(func(r CorruptedRow) bool { return r.Corruption == name }))
	}
	if len(names) > 1 {
		row("mean", c.means(every))
	}
	return append(heading, "mean"), rows
}

// Chart is top-1 over severity, which is 0 for the images as they are.
func (c Corrupted) Chart(clean float64) chart.Lines {
	figure := chart.Lines{XLabel: "severity", YLabel: "top-1 (%)", WholeX: true, FromZero: true, Height: 360}
	curve := func(name string, counts func(CorruptedRow) bool) {
		figure.Curves = append(figure.Curves, c.curve(strings.ReplaceAll(name, "_", " "), chart.Series(len(figure.Curves)), clean, counts))
	}
	of := byName
	many := len(c.names(of)) > fewCurves
	if many {
		of = byGroup
	}
	for _, name := range c.names(of) {
		curve(name, func(r CorruptedRow) bool { return of(r) == name })
	}
	if many {
		curve("mean", every)
	}
	return figure
}

func (c Corrupted) curve(name string, ink chart.Ink, clean float64, counts func(CorruptedRow) bool) chart.Curve {
	l := chart.Curve{Name: name, Ink: ink, Dots: true, Points: [][2]float64{{0, clean}}}
	for i, v := range c.means(counts) {
		l.Points = append(l.Points, [2]float64{float64(c.severities()[i]), v})
	}
	return l
}

// alike says whether two networks were shown the same images, changed alike.
func (c Corrupted) alike(other Corrupted) bool {
	changes := func(c Corrupted) (out []CorruptedRow) {
		for _, r := range c.Rows {
			out = append(out, CorruptedRow{Corruption: r.Corruption, Severity: r.Severity})
		}
		return out
	}
	return c.Seed == other.Seed && c.Origin() == other.Origin() && c.Data == other.Data && reflect.DeepEqual(changes(c), changes(other))
}

// corrupted is the chapter on corrupted images, where a run has results of some.
func (b *builder) corrupted() {
	measured := func(r *Run) []Measured {
		return slices.DeleteFunc(slices.Clone(r.measured), func(m Measured) bool { return m.Corruptions == nil })
	}
	if !slices.ContainsFunc(b.runs, func(r *Run) bool { return len(measured(r)) > 0 }) {
		return
	}
	b.section(2, "corrupted", "Corruption robustness")
	for _, r := range b.runs {
		b.part(r, "corrupted")
		all := measured(r)
		if len(all) == 0 {
			b.add(prose("Not measured: run `mp evaluate %s --checkpoint %s --corruptions all --out %s`.", r.data(), r.place(), r.resultsIn("corrupted")))
		}
		for _, m := range all {
			heading, rows := m.Corruptions.Table()
			t := Table{Caption: fmt.Sprintf("Top-1%s on corrupted images by severity (%%). Clean top-1 is %s %% on the same %s.", b.of(r), figure(m.Top1, 1), count(m.Images, "image")), Rows: rows}
			for i, h := range heading {
				t.Columns = append(t.Columns, Column{h, i > 0})
			}
			b.add(t)
			b.plot("Top-1 by severity"+b.of(r)+"; severity 0 is the clean images.", m.Corruptions.Chart(m.Top1))
		}
	}
	b.corruptedBeside(measured)
}

// corruptedBeside draws the mean over all corruptions of runs that were shown the same images.
func (b *builder) corruptedBeside(measured func(*Run) []Measured) {
	var first *Measured
	c := chart.Lines{XLabel: "severity", YLabel: "top-1 (%)", WholeX: true, FromZero: true, Height: 360}
	for _, r := range b.runs {
		for _, m := range measured(r) {
			if first == nil {
				first = &m
			}
			if first.Corruptions.alike(*m.Corruptions) {
				c.Curves = append(c.Curves, m.Corruptions.curve(r.Name, b.ink(r), m.Top1, every))
				break
			}
		}
	}
	if len(c.Curves) > 1 {
		b.section(3, "corrupted-beside", "Comparison")
		b.plot("Mean top-1 over all corruptions by severity, for runs evaluated on the same images.", c)
	}
}
