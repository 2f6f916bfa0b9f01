package evaluation

import (
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"mp/app/eval/adversarial"
	"mp/cmd/cli"
	"mp/internal/plain"
	"mp/internal/quantity"
	"mp/run/result"
)

// printAttack prints the lowest robust accuracy, the table of results with their settings and
// warnings, the worst classes, and the accuracy curve, if there is one.
func printAttack(e *cli.Env, result *adversarial.Result, o adversarial.Config) error {
	if e.JSON || o.OnlySizes {
		return e.PrintJSON(result)
	}
	byModel := slices.Collect(slices.Chunk(result.Rows, len(result.Rows)/len(o.Checkpoints)))
	if len(byModel[0]) > 1 {
		for _, rows := range byModel {
			fmt.Fprintln(e.Human(), formatHeadline(rows, result, o))
		}
		fmt.Fprintln(e.Human())
	}
	if err := printAttackRows(e, result.Rows); err != nil {
		return err
	}
	for i, path := range o.Checkpoints {
		r := byModel[i][0]
		fmt.Fprintf(e.Stdout, "measured %s: %s\n", path, r.Settings.Text(r.Images))
		if text := r.Settings.Describe(); r.Settings.OriginalSize > 0 && !r.Settings.OriginalPixels {
			fmt.Fprintln(e.Stdout, text+"; --original-pixels perturbs the originals")
		} else if text != "" {
			fmt.Fprintln(e.Stdout, text)
		}
	}
	settings := result.Rows[0].Settings
	if s := settings.SurrogateInfo; s != nil {
		fmt.Fprintf(e.Stdout, "surrogate %s: %s; %s\n", o.Surrogate, s.Spec, s.WeightsText())
	}
	if s := settings.Smoothing; s != nil {
		fmt.Fprintf(e.Stdout, "smoothed classifier: sigma %g, majority of %d noisy copies; the attack averages %d\n", s.Sigma, s.Votes, s.AttackSamples)
	}
	printSteps(e, byModel[0])
	for _, r := range result.Rows {
		// Before and After are the predictions for a single image, without and with the attack.
		if r.Before != "" {
			fmt.Fprintf(e.Stdout, "%s: %s before, %s after\n", r.Name(), plain.Escape(r.Before), plain.Escape(r.After))
		}
		if r.Median != nil {
			fmt.Fprintf(e.Stdout, "%s: the median smallest eps is %s, over correctly classified images\n", r.Name(), r.MedianText())
		}
	}
	for _, w := range result.Warnings() {
		fmt.Fprintln(e.Stdout, "warning:", plain.Escape(w))
	}
	for _, rows := range byModel {
		if err := printRobustClasses(e, rows); err != nil {
			return err
		}
	}
	return printAttackCurve(e, result.Curve, o.Curve)
}

// printSteps prints the step size of each attack that has a fixed one.
func printSteps(e *cli.Env, rows []adversarial.Row) {
	for _, r := range rows {
		if r.Step > 0 {
			fmt.Fprintf(e.Stdout, "%s: steps %d, step size %s\n", r.Name(), r.Steps, result.FormatEps(r.Step))
		}
	}
}

// formatHeadline summarizes the rows of one model.
func formatHeadline(rows []adversarial.Row, all *adversarial.Result, o adversarial.Config) string {
	conditions := formatTargetAndSurrogate(rows[0], o)
	if !o.HasSeveralNorms() {
		return formatRobustAccuracy(findStrongest(rows), all.WorstCases, conditions)
	}
	for _, union := range all.Unions {
		if union.Checkpoint == rows[0].Checkpoint {
			return formatUnion(union, formatModel(rows[0]), conditions)
		}
	}

	var lines []string // A randomized model has no union.
	for ofNorm := range slices.Chunk(rows, len(o.Attacks)) {
		lines = append(lines, formatRobustAccuracy(findStrongest(ofNorm), nil, conditions))
	}
	return strings.Join(lines, "\n")
}

// formatTargetAndSurrogate names the target and the surrogate, if any. Both make a model appear more robust.
func formatTargetAndSurrogate(r adversarial.Row, o adversarial.Config) (text string) {
	if o.Targeted != nil {
		text += ", target " + r.Settings.Goal
	}
	if o.Surrogate != "" {
		text += ", transferred from " + o.Surrogate
	}
	return plain.Escape(text)
}

// formatUnion returns a line for the union, and one for each of its threat models.
func formatUnion(u result.Union, ofModel, conditions string) string {
	text := fmt.Sprintf("Robust top-1%s: %.1f %% under %s (union of %d norms%s), the worst case per image; standard error %.1f. Clean: %.1f %%.",
		ofModel, u.Top1, strings.Join(u.Threats[0].Attacks, " + "), len(u.Threats), conditions, u.StandardError, u.Clean1)
	for _, w := range u.Threats {
		text += fmt.Sprintf("\n  %5.1f %% in %s, eps %s", w.Top1, w.Norm, result.FormatEps(w.Eps)+w.Suffix())
	}
	return text
}

// formatRobustAccuracy summarizes the attacks with the threat model of the strongest.
func formatRobustAccuracy(strongest adversarial.Row, worstCases []result.WorstCase, conditions string) string {
	top1, attacks, method := *strongest.Robust, strongest.Attack, "the strongest attack below"
	for _, w := range worstCases {
		if w.Includes(strongest.AttackRow) {
			top1, attacks = w.Top1, strings.Join(w.Attacks, " + ")
			method = fmt.Sprintf("the worst case per image; standard error %.1f", w.StandardError)
		}
	}
	return fmt.Sprintf("Robust top-1%s: %.1f %% under %s (%s, eps %s%s), %s. Clean: %.1f %%.",
		formatModel(strongest), top1, attacks, strongest.NormText(), result.FormatEps(strongest.Eps)+strongest.Settings.Suffix(), conditions, method, strongest.Clean1)
}

// findStrongest returns the row of lowest robust accuracy within eps; of equal ones, the last.
func findStrongest(rows []adversarial.Row) adversarial.Row {
	strongest := rows[0]
	for _, r := range rows {
		if strongest.ExceedsEps() || *r.Robust <= *strongest.Robust && !r.ExceedsEps() {
			strongest = r
		}
	}
	return strongest
}

// formatModel returns " of MODEL" if several models were attacked.
func formatModel(r adversarial.Row) string {
	if r.Checkpoint == "" {
		return ""
	}
	return " of " + plain.Escape(filepath.Base(r.Checkpoint))
}

// printAttackRows prints the main table. "8-bit top-1" is the accuracy after rounding the adversarial
// images to 8 bits. For the other columns, see adversarial.Row.
func printAttackRows(e *cli.Env, rows []adversarial.Row) error {
	heading := []string{
		"attack", "norm", ">eps", ">images", ">clean top-1", top5Heading,
		">robust top-1", ">attacked top-1", ">8-bit top-1", top5Heading, ">success", ">queries", ">linf x255", ">l2", ">time",
	}
	return writeAttackTable(e, rows, heading, func(r adversarial.Row) []string {
		return []string{
			r.Attack, r.NormText(), result.FormatEps(r.Eps), fmt.Sprint(r.Images),
			fmt.Sprintf("%.1f", r.Clean1), fmt.Sprintf("%.1f", r.Clean5),
			adversarial.PercentText(r.Robust), fmt.Sprintf("%.1f", r.Attacked), adversarial.PercentText(r.Rounded), adversarial.PercentText(r.Top5),
			fmt.Sprintf("%.1f %%", r.Success), fmt.Sprintf("%.1f", r.Queries),
			fmt.Sprintf("%.2f", 255*r.Linf), fmt.Sprintf("%.2f", r.L2),
			quantity.FormatDuration(time.Duration(math.Round(r.Seconds*1000)) * time.Millisecond),
		}
	})
}

// printRobustClasses prints the classes that are worst under the strongest attack on one model,
// with a column for each attack.
func printRobustClasses(e *cli.Env, rows []adversarial.Row) error {
	strongest := findStrongest(rows)
	ranked := strongest.RankClasses()
	if len(ranked) < 2 {
		return nil
	}
	heading := []string{"class", ">images", ">clean"}
	for _, r := range rows {
		heading = append(heading, ">"+r.Name())
	}
	var cells [][]string
	for _, i := range ranked[:min(len(ranked), shownClasses)] {
		c := strongest.PerClass[i]
		line := []string{plain.Escape(c.Name), fmt.Sprint(c.Support), fmt.Sprintf("%.1f", c.Clean1)}
		for _, r := range rows {
			line = append(line, fmt.Sprintf("%.1f", r.PerClass[i].Top1))
		}
		cells = append(cells, line)
	}
	fmt.Fprintf(e.Stdout, "\n%s:\n", titleWorstClasses(len(ranked), "top-1"+formatModel(strongest)+" under "+strongest.Name()))
	return cli.WriteTable(e.Stdout, heading, cells)
}

func printAttackCurve(e *cli.Env, points []adversarial.Row, curve string) error {
	if len(points) == 0 {
		return nil
	}
	fmt.Fprintln(e.Stdout)
	return writeAttackTable(e, points, []string{"attack", "norm", ">" + curve, ">top-1", top5Heading}, func(r adversarial.Row) []string {
		x := result.FormatEps(r.Eps)
		if curve == adversarial.CurveSteps {
			x = fmt.Sprint(r.Steps)
		}
		return []string{r.Attack, r.NormText(), x, fmt.Sprintf("%.1f", r.Top1), adversarial.PercentText(r.Top5)}
	})
}

// writeAttackTable prints rows as a table, with a leading model column if there are several models.
func writeAttackTable(e *cli.Env, rows []adversarial.Row, heading []string, format func(adversarial.Row) []string) error {
	if rows[0].Checkpoint != "" {
		heading = append([]string{"model"}, heading...)
	}
	cells, classes := [][]string{heading}, 0
	for _, r := range rows {
		line := format(r)
		if r.Checkpoint != "" {
			line = append([]string{filepath.Base(r.Checkpoint)}, line...)
		}
		cells, classes = append(cells, line), max(classes, r.Classes)
	}
	return writeAccuracyTable(e, cells, classes)
}
