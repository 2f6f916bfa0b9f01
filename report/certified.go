package report

import (
	"fmt"

	"mp/report/chart"
)

// Certified are the radii that randomised smoothing has proved, as `mp evaluate --smoothing` finds them.
type Certified struct {
	Sigma     float64          `json:"sigma"` // deviation of the noise, for colours of 0 to 1
	Choose    int              `json:"n0"`    // noisy copies that chose the class
	Copies    int              `json:"n"`     // those that proved the radius
	Alpha     float64          `json:"alpha"` // probability that a radius is wrong
	Seed      uint64           `json:"seed"`
	Data      string           `json:"images_sha256"` // of the images' names and labels
	Abstained float64          `json:"abstained"`     // per cent of the images
	Curve     []CertifiedShare `json:"curve"`
	Images    []CertifiedImage `json:"images"`
}

// CertifiedShare is how many images are right whatever changes them within a radius.
type CertifiedShare struct {
	Radius float64 `json:"radius"` // L2 norm of the change, for colours of 0 to 1
	Top1   float64 `json:"top1"`   // per cent
}

// CertifiedImage is what was proved of one image.
type CertifiedImage struct {
	Image  string  `json:"image"`
	Label  int     `json:"label"`
	Class  int     `json:"class"`  // -1: none could be certified
	Radius float64 `json:"radius"` // within which the answer is that class
}

// Table is the certified accuracy at each radius.
func (c Certified) Table() (rows [][]string) {
	for _, p := range c.Curve {
		rows = append(rows, []string{figure(p.Radius, 3), figure(p.Top1, 1)})
	}
	return rows
}

// Chart is the certified accuracy over the radius.
func (c Certified) Chart() chart.Lines {
	l := chart.Curve{Name: fmt.Sprintf("sigma %g", c.Sigma), Ink: chart.Series(0), Dots: true}
	for _, p := range c.Curve {
		l.Points = append(l.Points, [2]float64{p.Radius, p.Top1})
	}
	return chart.Lines{XLabel: "radius (L2 norm of the perturbation)", YLabel: "certified top-1 (%)", FromZero: true, Height: 360, Curves: []chart.Curve{l}}
}

// certified is the chapter on radii that are proved, where a run has some.
func (b *builder) certified() {
	begun := false
	for _, r := range b.runs {
		for i, m := range r.measured {
			c := m.Smoothing
			if c == nil {
				continue
			}
			if !begun {
				b.section(2, "certified", "Certified radii")
				begun = true
			}
			if b.several() {
				b.section(3, fmt.Sprintf("certified-%d-%d", b.index(r)+1, i+1), r.Name)
			}
			b.add(prose("An image is certified at a radius if it is classified correctly under every perturbation within that radius. The smoothed classifier "+
				"takes a majority vote over %d noisy copies (sigma %g). It abstains on %s %% of the images, and each certificate is wrong with probability "+
				"at most %g.",
				c.Copies, c.Sigma, figure(c.Abstained, 1), c.Alpha),
				Table{Caption: fmt.Sprintf("Certified top-1%s, in %% of %s.", b.of(r), count(m.Images, "image")), Columns: []Column{{"L2 radius", true}, {"top-1", true}}, Rows: c.Table()})
			b.plot("Certified top-1 by radius"+b.of(r)+".", c.Chart())
		}
	}
}
