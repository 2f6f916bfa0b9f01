package report

import (
	"fmt"
	"slices"
	"strings"

	"mp/internal/chart"
	"mp/internal/quantity"
)

// runSet is the runs of a report, in the order in which it shows them.
type runSet []*Run

func (rs runSet) where(match func(*Run) bool) []*Run {
	return slices.DeleteFunc(slices.Clone(rs), func(r *Run) bool { return !match(r) })
}

// bestWhere returns the run with the highest top-1 among those that match, or nil.
func (rs runSet) bestWhere(match func(*Run) bool) *Run {
	var out *Run
	for _, r := range rs {
		if match(r) && (out == nil || r.bestTop1() > out.bestTop1()) {
			out = r
		}
	}
	return out
}

// isComparison reports whether the report covers more than one run.
func (rs runSet) isComparison() bool { return len(rs) > 1 }

// indexOf returns the position of r among the runs, which also determines its colour.
func (rs runSet) indexOf(r *Run) int {
	for i, o := range rs {
		if o == r {
			return i
		}
	}
	return 0
}

func (rs runSet) colorOf(r *Run) chart.ThemeColor { return chart.SeriesColor(rs.indexOf(r)) }

// ofRun returns " of NAME" for a caption, or "" if the report covers one run.
func (rs runSet) ofRun(r *Run) string {
	if rs.isComparison() {
		return " of " + r.Name
	}
	return ""
}

// datasetWarnings returns a warning if the runs may have used different images, which makes their
// accuracies incomparable.
func (rs runSet) datasetWarnings() []string {
	var out []string
	images := map[int][]string{}
	digests := map[string][]string{}
	for _, r := range rs {
		if n := len(r.validations); n > 0 {
			images[r.validations[n-1].Images] = append(images[r.validations[n-1].Images], r.Name)
		}
		if r.evaluation != nil {
			digests[r.evaluation.Data] = append(digests[r.evaluation.Data], r.Name) // Data: digest of the validation images
		}
	}

	switch {
	case len(images) > 1:
		var parts []string
		for _, r := range rs {
			if n := len(r.validations); n > 0 {
				parts = append(parts, fmt.Sprintf("%s on %s", r.Name, quantity.Count(r.validations[n-1].Images, "image")))
			}
		}
		out = append(out, fmt.Sprintf("The runs were validated on different datasets (%s), so their accuracies are not comparable.",
			strings.Join(parts, ", ")))
	case len(digests) > 1:
		out = append(out, "The runs were evaluated on different validation sets of the same size, so their accuracies are not comparable.")
	}

	folders := map[string]bool{}
	for _, r := range rs {
		folders[r.option("data")] = true
	}
	if len(out) == 0 && len(folders) > 1 && len(digests) != 1 {
		out = append(out, "The runs use different dataset directories of the same size, which may not contain the same images.")
	}
	return out
}
