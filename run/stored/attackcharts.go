package stored

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"mp/internal/lists"
	"mp/run/checkpoint"
	"mp/run/result"
)

// The horizontal axes of an AttackChart.
const (
	AxisEps   = "eps"
	AxisSteps = "steps"
)

// AttackChart has the accuracy under attack against eps or steps, for one set of images, weights and norm.
type AttackChart struct {
	Axis       string        `json:"axis"`
	Label      string        `json:"label"`      // of the axis, such as "eps × 255"
	Conditions string        `json:"conditions"` // such as "linf, on 100 images of val"
	Curves     []AttackCurve `json:"curves"`
	Warnings   []string      `json:"warnings,omitempty"` // the first of each kind for each curve
}

// AttackCurve is the result of one algorithm, from `mp attack --curve` or from separate commands.
type AttackCurve struct {
	Name   string        `json:"name"`
	Points []AttackPoint `json:"points"` // by ascending X; eps starts at 0, with the clean accuracy
}

// AttackPoint is result.AttackRow.Top1 at a position of an axis.
type AttackPoint struct {
	X    float64 `json:"x"`
	Top1 float64 `json:"top1"`
	result.Interval
}

// ListAttackCharts returns the charts of the current attacks that were measured at several eps or steps.
func (r Results) ListAttackCharts() (charts []AttackChart) {
	sets := lists.GroupBy(r.listAttackPoints(), func(a Attack) string {
		return a.Conditions.Without(ThreatKey).Key() + a.DescribeThreatWithoutBall() + a.Norm + a.Checkpoint
	})
	differing := ListConditionsToName(slices.Concat(sets...))
	for _, axis := range []string{AxisEps, AxisSteps} {
		for _, set := range sets {
			if chart := newAttackChart(set, axis, differing); len(chart.Curves) > 0 {
				charts = append(charts, chart)
			}
		}
	}
	return charts
}

// listAttackPoints returns the current attacks and the points of their curves, except the clean accuracy.
func (r Results) listAttackPoints() (points []Attack) {
	for _, record := range r.Current() {
		rows, _ := record.ListAttacks() // Notes has the error
		curve, _ := record.ListCurve()
		for _, row := range slices.Concat(rows, curve) {
			if row.Eps > 0 {
				points = append(points, classifySettings(row, &record))
			}
		}
	}
	return points
}

func newAttackChart(points []Attack, axis string, conditions []string) AttackChart {
	label, position := describeAxis(points[0], axis)
	chart := AttackChart{Axis: axis, Label: label, Conditions: describeChart(points[0], conditions)}

	points = slices.Clone(points)
	for i, a := range points {
		points[i].Search = a.Search.Without(axis)
	}
	curves := lists.GroupBy(points, func(a Attack) string {
		if axis == AxisSteps {
			return a.Key() + a.ball
		}
		// Some attacks scale their step size with eps. Without one, it follows from eps and steps.
		return fmt.Sprint(a.Algorithm(), a.Search.Without(stepSizeKey).Key(), a.Search[stepSizeKey] == "")
	})
	curves = lists.Map(curves, func(curve []Attack) []Attack { return keepStrongest(curve, position) })
	curves = slices.DeleteFunc(curves, func(curve []Attack) bool { return len(curve) < 2 })

	names := DescribeAttacks(lists.Map(curves, omitVaryingSettings))
	for i, attacks := range curves {
		first := attacks[0]
		curve := AttackCurve{Name: names[i]}
		if axis == AxisSteps {
			curve.Name += ", eps " + result.FormatEps(first.Eps)
		} else {
			curve.add(0, first.Clean1, first.Images)
		}
		if first.Algorithm() == result.CourseAttack || first.Robust == nil {
			curve.Name += ", attacked top-1"
		}

		for _, a := range attacks {
			curve.add(position(a), a.Top1, a.Images)
		}
		chart.Curves = append(chart.Curves, curve)
		chart.Warnings = append(chart.Warnings, listCurveWarnings(attacks, axis)...)
	}
	return chart
}

// omitVaryingSettings returns the first attack, with only the settings that all share.
func omitVaryingSettings(curve []Attack) Attack {
	a := curve[0]
	a.Search = a.Search.Without(ListDifferences(lists.Map(curve, func(a Attack) Values { return a.Search })...)...)
	return a
}

func (c *AttackCurve) add(x, top1 float64, images int) {
	c.Points = append(c.Points, AttackPoint{X: x, Top1: top1, Interval: result.ComputeInterval(top1, images)})
}

// describeAxis returns the label of an axis, and the position of an attack on it.
func describeAxis(first Attack, axis string) (label string, position func(Attack) float64) {
	eps := func(a Attack) float64 { return a.Eps }
	switch {
	case axis == AxisSteps:
		return axis, func(a Attack) float64 { return float64(a.Steps) }
	case first.Unit == "area":
		return "eps, fraction of the image", eps
	case first.Unit == "normalised" || first.Algorithm() == result.CourseAttack:
		return "eps, normalised", eps
	case first.Norm == "linf":
		return "eps × 255", func(a Attack) float64 { return 255 * a.Eps }
	}
	return "eps (" + first.Norm + ")", eps
}

func describeChart(a Attack, conditions []string) string {
	parts := []string{a.Norm + a.Settings.Resolution().Suffix(), fmt.Sprintf("on %d images", a.Images)}
	if split := a.Settings.Get("split"); split != "" {
		parts[1] += " of " + split
	}
	if a.Conditions[WeightsKey] == checkpoint.WeightsLast {
		parts = append(parts, "last weights")
	}
	if other := a.Conditions.Describe(conditions); other != "" {
		parts = append(parts, other)
	}
	return strings.Join(parts, ", ")
}

// keepStrongest sorts attacks by position. Of several at one position, as with other seeds, it keeps the lowest accuracy.
func keepStrongest(attacks []Attack, position func(Attack) float64) []Attack {
	slices.SortStableFunc(attacks, func(a, b Attack) int {
		return cmp.Or(cmp.Compare(position(a), position(b)), cmp.Compare(a.Top1, b.Top1))
	})
	return slices.CompactFunc(attacks, func(a, b Attack) bool { return position(a) == position(b) })
}

// listCurveWarnings returns the first warning of each kind, with all points that have one of that kind.
func listCurveWarnings(curve []Attack, axis string) []string {
	type warning struct{ text, place string }
	var all []warning
	for _, a := range curve {
		place := result.FormatEps(a.Eps)
		if axis == AxisSteps {
			place = fmt.Sprint(a.Steps)
		}
		for _, text := range slices.Concat(a.Settings.ListWarnings(), a.Warnings) {
			all = append(all, warning{text: text, place: place})
		}
	}

	kinds := lists.GroupBy(all, func(w warning) string { return result.AttackWarningKind(w.text) })
	return lists.Map(kinds, func(same []warning) string {
		places := slices.Compact(lists.Map(same, func(w warning) string { return w.place }))
		text := same[0].text
		if slices.ContainsFunc(same, func(w warning) bool { return w.text != text }) {
			text += fmt.Sprintf(" (the figures are for %s)", same[0].place)
		}
		return fmt.Sprintf("%s at %s %s: %s", curve[0].Algorithm(), axis, strings.Join(places, ", "), text)
	})
}
