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
func (rs runSet) indexOf(r *Run) int { return slices.Index(rs, r) }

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
	var sizes []string
	images := map[int]bool{}
	digests := map[string]bool{} // of the validation images
	folders := map[string]bool{}
	for _, r := range rs {
		if n := len(r.validations); n > 0 {
			images[r.validations[n-1].Images] = true
			sizes = append(sizes, fmt.Sprintf("%s on %s", r.Name, quantity.Count(r.validations[n-1].Images, "image")))
		}
		if r.evaluation != nil {
			digests[r.evaluation.Data] = true
		}
		folders[r.option("data")] = true
	}

	switch {
	case len(images) > 1:
		return []string{fmt.Sprintf("The runs were validated on different datasets (%s), so their accuracies are not comparable.",
			strings.Join(sizes, ", "))}
	case len(digests) > 1:
		return []string{"The runs were evaluated on different validation sets of the same size, so their accuracies are not comparable."}
	case len(folders) > 1 && len(digests) == 0:
		return []string{"The runs use different dataset directories of the same size, which may not contain the same images."}
	}
	return nil
}
