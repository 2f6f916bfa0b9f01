package adversarial

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"mp/app/eval"
	"mp/attack"
	"mp/internal/outputs"
	"mp/run/result"
)

// The names of the files in Config.Out. A suffix follows the name of an attack, and a prefix precedes that of a chart.
const (
	sheetSuffix          = ".png"
	confusionTableSuffix = "-classes.csv"
	confusionChartSuffix = "-classes.png"
	changeSuffix         = "-change.png"
	smallestPrefix       = "smallest-"
	curvePrefix          = "curve-"
	detailsJSONFile      = "images.json"
	detailsCSVFile       = "images.csv"
)

// prepareOut checks the files that the evaluations will write to c.Out. It returns a function that removes the other
// parts of an earlier attack.
func (c Config) prepareOut(ctx context.Context, evaluations []*evaluation) (removeStale func() error, err error) {
	planned := outputs.Parts{}
	for i, ev := range evaluations {
		planned.Add(eval.OutFolder(".", c.Checkpoints, i), ev.listPlannedParts())
	}
	earlier := eval.FindEarlierParts(c.Out, result.AttackFile, listEarlierParts)
	return func() error { return planned.RemoveStale(ctx, c.Out, earlier) }, planned.Check(ctx, "--out", c.Out)
}

// listPlannedParts returns the files that writeOutputs writes to Config.Out.
func (ev *evaluation) listPlannedParts() outputs.Parts {
	parts := listSummaryParts()
	var rows, curvePoints []Row
	for _, p := range ev.plans {
		row := Row{AttackRow: p.describe()}
		if p.isCurvePoint {
			curvePoints = append(curvePoints, row)
			continue
		}
		row.Label = ev.nameRow(row.AttackRow)
		rows = append(rows, row)
		addAttackParts(parts, row.Name())
		if ev.writesModelCard(p) {
			parts[ev.nameCardFile(row.Norm)] = cardKind()
		}
	}

	for name := range groupByChart(curvePoints, ev.Curve) {
		parts[curvePrefix+name+".png"] = outputs.Picture()
	}
	if ev.SmallestEps {
		for name := range groupByChart(rows, CurveEps) {
			parts[smallestPrefix+name+".png"] = outputs.Picture()
		}
	}
	if p := ev.plans[0]; ev.Universal != "" && !p.fromFile {
		addUniversalParts(parts, p.name)
	}
	return parts
}

var (
	chartName = regexp.MustCompile(`^(` + smallestPrefix + `|` + curvePrefix + `)(eps|steps)(-l(inf|\d)(-normalised|-share)?)?\.png$`)
	cardName  = regexp.MustCompile(`^model-card(-l(inf|\d))?\.json$`)
)

// listEarlierParts returns the files that an earlier attack may have written to dir.
func listEarlierParts(dir string) outputs.Parts {
	parts := listSummaryParts()
	for _, row := range eval.ReadRows[struct{ Attack, Label string }](filepath.Join(dir, result.AttackFile)) {
		addAttackParts(parts, cmp.Or(row.Label, row.Attack))
		if row.Attack == attack.Universal || row.Attack == attack.Patch {
			addUniversalParts(parts, row.Attack)
		}
	}

	entries, _ := os.ReadDir(dir) // it may not exist yet
	for _, entry := range entries {
		switch name := entry.Name(); {
		case chartName.MatchString(name):
			parts[name] = outputs.Picture()
		case cardName.MatchString(name):
			parts[name] = cardKind()
		}
	}
	return parts
}

func listSummaryParts() outputs.Parts {
	const columns = `attack,norm,unit,eps,image,class,before,after,after_8bit,target,linf,l2,l1,smallest_eps(,eps_size)?`
	return outputs.Parts{
		result.AttackFile: outputs.JSON("the result of an attack", "rows", "attack", "eps"),
		detailsJSONFile:   outputs.JSON("a list of attacked images", "attacks", "attack", "unit"),
		detailsCSVFile:    outputs.Table("a table of attacked images", columns),
	}
}

func addAttackParts(parts outputs.Parts, name string) {
	parts[name+sheetSuffix] = outputs.Picture()
	parts[name+confusionTableSuffix] = eval.ConfusionKind()
	parts[name+confusionChartSuffix] = outputs.Picture()
}

func addUniversalParts(parts outputs.Parts, name string) {
	tensor := outputs.Tensors("a shared perturbation", func(names []string) bool { return slices.Equal(names, []string{name}) })
	parts[name+safetensors] = tensor
	parts[name+changeSuffix] = outputs.Kind{
		Name: "the picture of a shared perturbation",
		// Its pixels are arbitrary, so the perturbation next to it identifies it.
		Matches: func(c outputs.Content) bool {
			return tensor.Describes(filepath.Join(filepath.Dir(c.Path), name+safetensors))
		},
	}
}

func cardKind() outputs.Kind {
	return outputs.JSON("a model card from mp", "number_forward_passes", "threat_model")
}
