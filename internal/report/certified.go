package report

import (
	"fmt"

	"mp/internal/report/chart"
)

// Certified holds the radii certified by randomised smoothing, from `mp evaluate --smoothing`.
type Certified struct {
	Sigma             float64             `json:"sigma"` // standard deviation of the noise, for pixel values in [0, 1]
	SelectionSamples  int                 `json:"n0"`    // noise samples used to select the class
	EstimationSamples int                 `json:"n"`     // noise samples used to estimate the radius
	Alpha             float64             `json:"alpha"` // probability that a radius is wrong
	Seed              uint64              `json:"seed"`
	Data              string              `json:"images_sha256"` // of the images' names and labels
	Abstained         float64             `json:"abstained"`     // per cent of the images
	Curve             []CertifiedAccuracy `json:"curve"`
	Images            []CertifiedImage    `json:"images"`
}

// CertifiedAccuracy is the accuracy that is certified under every perturbation within a radius.
type CertifiedAccuracy struct {
	Radius float64 `json:"radius"` // L2 norm, for pixel values in [0, 1]
	Top1   float64 `json:"top1"`   // per cent
}

// CertifiedImage is the certificate of one image.
type CertifiedImage struct {
	Image  string  `json:"image"`
	Label  int     `json:"label"`
	Class  int     `json:"class"`  // -1 if the classifier abstained
	Radius float64 `json:"radius"` // within which the prediction is Class
}

// Table returns the certified accuracy at each radius.
func (c Certified) Table() (rows [][]string) {
	for _, p := range c.Curve {
		rows = append(rows, []string{formatFloat(p.Radius, 3), formatFloat(p.Top1, 1)})
	}
	return rows
}

// Chart plots the certified accuracy against the radius.
func (c Certified) Chart() chart.Lines {
	l := chart.Curve{Name: fmt.Sprintf("sigma %g", c.Sigma), Color: chart.SeriesColor(0), Dots: true}
	for _, p := range c.Curve {
		l.Points = append(l.Points, [2]float64{p.Radius, p.Top1})
	}
	return chart.Lines{XLabel: "radius (L2 norm of the perturbation)", YLabel: "certified top-1 (%)",
		FromZero: true, Height: 360, Curves: []chart.Curve{l}}
}

// addCertifiedSection adds the section on certified radii, if any run has them.
func (b *builder) addCertifiedSection() {
	started := false
	for _, r := range b.runs {
		for i, m := range r.evaluateResults { // the saved outputs of `mp evaluate`
			c := m.Smoothing
			if c == nil {
				continue
			}
			if !started {
				b.startSection(2, "certified", "Certified radii")
				started = true
			}
			if b.isComparison() {
				b.startSection(3, fmt.Sprintf("certified-%d-%d", b.runIndex(r)+1, i+1), r.Name)
			}
			b.add(paragraphf("An image is certified at a radius if it is classified correctly under every perturbation within that "+
				"radius. The smoothed classifier takes a majority vote over %d noisy copies (sigma %g). It abstains on %s %% of "+
				"the images, and each certificate is wrong with probability at most %g.",
				c.EstimationSamples, c.Sigma, formatFloat(c.Abstained, 1), c.Alpha),
				Table{Caption: fmt.Sprintf("Certified top-1%s, in %% of %s.", b.ofRun(r), formatCount(m.Images, "image")),
					Columns: []Column{{"L2 radius", true}, {"top-1", true}}, Rows: c.Table()})
			b.addPlot("Certified top-1 by radius"+b.ofRun(r)+".", c.Chart())
		}
	}
}
