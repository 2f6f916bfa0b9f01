package adversarial

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"mp/app/eval"
	"mp/attack"
	"mp/attack/measure"
	"mp/internal/chart"
	"mp/internal/table"
	"mp/run/result"
)

// writeOutputs writes the files for Config.Save and Config.Out. It writes attack.json last, so that
// its presence implies that the rest is complete.
func (ev *evaluation) writeOutputs(ctx context.Context, r *Result) error {
	var err error
	if strings.HasSuffix(ev.Save, safetensors) {
		err = ev.saveTensors()
	} else if ev.Save != "" {
		err = ev.savePNGs(ctx)
	}
	if err != nil || ev.Out == "" {
		return err
	}

	for i, row := range r.Rows {
		if err := eval.WriteSheet(filepath.Join(ev.Out, row.Name()+sheetSuffix), drawContactSheet(row, ev.listExamples(i))); err != nil {
			return err
		}
	}

	for prefix, charts := range map[string]map[string]chart.Lines{
		smallestPrefix: minimalEpsCharts(r.Rows, ev.outcomes),
		curvePrefix:    curveCharts(r.Curve, ev.Curve),
	} {
		for name, c := range charts {
			if err := eval.WriteChart(filepath.Join(ev.Out, prefix+name+".png"), c); err != nil {
				return err
			}
		}
	}

	if err := ev.writeDetails(r.Rows); err != nil {
		return err
	}
	if p := ev.plans[0]; p.universal != nil && !p.fromFile {
		if err := writeUniversal(ev.Out, *p.universal); err != nil {
			return err
		}
	}

	for _, c := range r.Cards {
		if err := eval.WriteJSON(filepath.Join(ev.Out, ev.nameCardFile(c.Threat)), c); err != nil {
			return err
		}
	}
	return eval.WriteJSON(filepath.Join(ev.Out, result.AttackFile), r)
}

// keptImage returns kept image k in its clean form, RGB [S S 3], and its adversarial form, [C S S].
func (o *outcome) keptImage(k int) (clean []byte, adversarial []float32) {
	return eval.Row(o.clean, len(o.Kept), k), eval.Row(o.Images, len(o.Kept), k)
}

// quantizedImage returns kept adversarial image k after 8-bit quantisation, as RGB [S S 3].
func (ev *evaluation) quantizedImage(p plan, o *outcome, k int) []byte {
	clean, adversarial := o.keptImage(k)
	return attack.Visualize(clean, ev.measureConfig(p).Quantize(clean, adversarial)).Adversarial
}

// Details holds the per-image results of one attack. It is an element of images.json.
type Details struct {
	Attack      string        `json:"attack"`
	Norm        string        `json:"norm"`
	Unit        string        `json:"unit"`
	Eps         float64       `json:"eps"`
	Classes     []string      `json:"classes"` // of the outputs
	Transitions []Transition  `json:"leads"`   // the most frequent first
	Images      []ImageResult `json:"images"`
	result.Resolution
}

// Transition counts the images of a class by their prediction after the attack.
type Transition struct {
	Class  string `json:"class"`
	After  string `json:"after"`
	Images int    `json:"images"`
}

// ImageResult holds the predictions for one image and the norms of its perturbation.
type ImageResult struct {
	Image      string   `json:"image"`
	Class      string   `json:"class"`
	Before     string   `json:"before"`
	After      string   `json:"after"`
	Rounded    string   `json:"after_8bit"`
	Target     string   `json:"target,omitempty"`
	Linf       float64  `json:"linf"`
	L2         float64  `json:"l2"`
	L1         float64  `json:"l1"`
	MinimalEps *float64 `json:"smallest_eps"` // 0: misclassified without an attack; null: more than eps, or not searched
}

// writeDetails writes images.json, images.csv, and each attack's confusion matrix as CSV and PNG.
func (ev *evaluation) writeDetails(rows []Row) error {
	classes := ev.session.ClassNames()
	var all []Details
	lines := [][]string{{
		"attack", "norm", "unit", "eps", "image", "class", "before", "after", "after_8bit", "target", "linf", "l2", "l1",
		"smallest_eps", "eps_size",
	}}
	number := func(v float64) string { return strconv.FormatFloat(v, 'g', 7, 64) }

	for k, row := range rows {
		o := ev.outcomes[k]
		d := Details{Attack: row.Attack, Norm: row.Norm, Unit: row.Unit, Eps: row.Eps, Classes: classes, Resolution: row.Settings.Resolution}
		var pairs [][2]int
		for i, image := range ev.session.Images {
			m := ImageResult{
				Image: image.Name, Class: classes[o.labels[i]],
				Before: classes[o.Clean[i][0]], After: classes[o.Attacked[i][0]], Rounded: classes[o.Quantized[i]],
				Linf: o.Linf[i], L2: o.L2[i], L1: o.L1[i],
			}
			if len(o.Targets) > 0 {
				m.Target = classes[o.Targets[i]]
			}
			smallest := ""
			if len(o.MinimalEps) > 0 && o.MinimalEps[i] != measure.NotFooled {
				m.MinimalEps = &o.MinimalEps[i]
				smallest = number(o.MinimalEps[i])
			}
			d.Images = append(d.Images, m)
			pairs = append(pairs, [2]int{int(o.labels[i]), o.Attacked[i][0]})
			lines = append(lines, []string{
				d.Attack, d.Norm, d.Unit, number(d.Eps), m.Image, m.Class, m.Before, m.After, m.Rounded, m.Target,
				number(m.Linf), number(m.L2), number(m.L1), smallest, strconv.Itoa(d.EpsSize),
			})
		}

		cells := result.CountCells(pairs)
		for _, c := range cells {
			d.Transitions = append(d.Transitions, Transition{classes[c.Label], classes[c.Predicted], c.Count})
		}
		slices.SortFunc(d.Transitions, func(a, b Transition) int {
			return cmp.Or(cmp.Compare(b.Images, a.Images), cmp.Compare(a.Class, b.Class), cmp.Compare(a.After, b.After))
		})
		all = append(all, d)

		confusion := table.CSV(result.ConfusionTable(classes, cells))
		if err := eval.WriteFile(filepath.Join(ev.Out, row.Name()+confusionTableSuffix), confusion); err != nil {
			return err
		}
		if err := eval.WriteChart(filepath.Join(ev.Out, row.Name()+confusionChartSuffix), result.ConfusionChart(classes, cells)); err != nil {
			return err
		}
	}

	if err := eval.WriteJSON(filepath.Join(ev.Out, detailsJSONFile), map[string][]Details{"attacks": all}); err != nil {
		return err
	}
	return eval.WriteFile(filepath.Join(ev.Out, detailsCSVFile), table.CSV(lines))
}
