package result

import (
	"fmt"

	"mp/internal/chart"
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
	Resolution                            // of sigma and the radii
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
		rows = append(rows, []string{FormatFloat(p.Radius, 3), FormatFloat(p.Top1, 1)})
	}
	return rows
}

// Chart plots the certified accuracy against the radius.
func (c Certified) Chart() chart.Lines {
	l := chart.Curve{Name: fmt.Sprintf("sigma %g", c.Sigma), Color: chart.SeriesColor(0), Dots: true}
	for _, p := range c.Curve {
		l.Points = append(l.Points, [2]float64{p.Radius, p.Top1})
	}
	return chart.Lines{XLabel: "radius (L2 norm of the perturbation" + c.Suffix() + ")", YLabel: "certified top-1 (%)",
		FromZero: true, Height: 360, Curves: []chart.Curve{l}}
}
