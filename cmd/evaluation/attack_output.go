package evaluation

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"mp/app/eval/adversarial"
	"mp/cmd/cli"
	"mp/internal/lists"
	"mp/internal/paragraph"
	"mp/internal/plain"
	"mp/run/metrics/classification"
	"mp/run/result"
)

// summaryWidth is the number of columns of the output without --verbose.
const summaryWidth = 80

// printAttack prints a summary of the results, or all of them with --verbose or --json.
func printAttack(e *cli.Env, all *adversarial.Result, o adversarial.Config) error {
	if e.JSON || o.OnlySizes {
		return e.PrintJSON(all)
	}
	byModel := slices.Collect(slices.Chunk(all.Rows, len(all.Rows)/len(o.Checkpoints)))
	if len(byModel[0]) > 1 {
		for _, rows := range byModel {
			fmt.Fprintln(e.Stdout, wrapUnlessVerbose(e, formatHeadline(rows, all, o)))
		}
		fmt.Fprintln(e.Stdout)
	}
	if e.Verbose {
		return printAttackDetails(e, all, byModel, o)
	}

	for i, rows := range byModel {
		if i > 0 {
			fmt.Fprintln(e.Stdout)
		}
		if err := printAttackSummary(e, rows, o); err != nil {
			return err
		}
	}
	printAttackRemarks(e, all, byModel[0], o)
	for _, points := range lists.GroupBy(all.Curve, func(r adversarial.Row) string { return r.Checkpoint }) {
		if err := printCurveSummary(e, points, o.Curve); err != nil {
			return err
		}
	}
	return nil
}

// wrapUnlessVerbose wraps each line of text at summaryWidth, and indents its continuations.
func wrapUnlessVerbose(e *cli.Env, text string) string {
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		if !e.Verbose && utf8.RuneCountInString(line) > summaryWidth {
			lines[i] = paragraph.Wrap(line, summaryWidth, "  ")
		}
	}
	return strings.Join(lines, "\n")
}

// printRemark prints a sentence, which may contain the user's names.
func printRemark(e *cli.Env, format string, args ...any) {
	fmt.Fprintln(e.Stdout, wrapUnlessVerbose(e, plain.Escape(fmt.Sprintf(format, args...))))
}

// printAttackSummary prints the clean and robust accuracy of one model.
func printAttackSummary(e *cli.Env, rows []adversarial.Row, o adversarial.Config) error {
	heading := []string{"attack", "norm", ">eps", ">clean", ">interval", ">robust", ">interval"}
	cells := lists.Map(rows, func(r adversarial.Row) []string {
		return []string{
			r.Attack, r.NormText(), result.FormatEps(r.Eps),
			fmt.Sprintf("%.1f", r.Clean1), result.ComputeInterval(r.Clean1, r.Images).String(),
			adversarial.PercentText(r.Robust), result.ComputeInterval(*r.Robust, r.Images).String(),
		}
	})
	if err := writeNarrowTable(e, heading, cells); err != nil {
		return err
	}

	first := rows[0]
	printRemark(e, "top-1%s in %%, with 95 %% intervals", formatModel(first))
	printRemark(e, "%s; %s", first.Settings.SplitText(first.Images), first.Settings.WeightsText())
	printResolution(e, first)
	for _, r := range rows {
		if r.Attack == result.CourseAttack {
			printRemark(e, "%s: attacked top-1 %.1f %%, which counts all correct predictions", r.Name(), r.Attacked)
		}
		isTop5Wanted := r.Attack == result.CourseAttack || o.EveryStep != nil
		if isTop5Wanted && r.Top5 != nil && r.Classes >= classification.MinTop5Classes {
			printRemark(e, "%s: top-5 %.1f %% clean, %.1f %% attacked", r.Name(), r.Clean5, *r.Top5)
		}
		printPredictions(e, r)
	}
	return nil
}

// printCurveSummary prints the points of one model's curves.
func printCurveSummary(e *cli.Env, points []adversarial.Row, curve string) error {
	fmt.Fprintln(e.Stdout)
	if points[0].Checkpoint != "" {
		printRemark(e, "curve%s:", formatModel(points[0]))
	}
	return writeNarrowTable(e, []string{"attack", "norm", ">" + curve, ">top-1", ">interval"}, lists.Map(points, func(r adversarial.Row) []string {
		return []string{r.Attack, r.NormText(), formatPosition(r, curve), fmt.Sprintf("%.1f", r.Top1), result.ComputeInterval(r.Top1, r.Images).String()}
	}))
}

func formatPosition(point adversarial.Row, curve string) string {
	if curve == adversarial.CurveSteps {
		return fmt.Sprint(point.Steps)
	}
	return result.FormatEps(point.Eps)
}

// writeNarrowTable breaks the cells of the first column where the table would exceed summaryWidth.
func writeNarrowTable(e *cli.Env, heading []string, cells [][]string) error {
	width := summaryWidth
	for i := 1; i < len(heading); i++ {
		widths := lists.Map(cells, func(row []string) int { return utf8.RuneCountInString(row[i]) })
		width -= len("  ") + max(slices.Max(widths), len(strings.TrimPrefix(heading[i], ">")))
	}
	for _, row := range cells {
		pieces := slices.Collect(slices.Chunk([]rune(row[0]), max(width, len(heading[0]))))
		row[0] = strings.Join(lists.Map(pieces, func(piece []rune) string { return string(piece) }), "\n")
	}
	return cli.WriteTable(e.Stdout, heading, cells)
}

func printResolution(e *cli.Env, r adversarial.Row) {
	if text := r.Settings.Describe(); text != "" {
		printRemark(e, "%s", text)
	}
}

// printPredictions prints the results that only a single image or --smallest-eps has.
func printPredictions(e *cli.Env, r adversarial.Row) {
	if r.Before != "" {
		printRemark(e, "%s: %s before, %s after", r.Name(), r.Before, r.After)
	}
	if r.Median != nil {
		printRemark(e, "%s: the median smallest eps is %s, over correctly classified images", r.Name(), r.MedianText())
	}
}

// printAttackRemarks prints the settings that all models share, and the warnings. rows are those of one model.
func printAttackRemarks(e *cli.Env, all *adversarial.Result, rows []adversarial.Row, o adversarial.Config) {
	settings := rows[0].Settings
	if o.Targeted != nil {
		printRemark(e, "target: %s", settings.Goal)
	}
	if s := settings.SurrogateInfo; s != nil {
		printRemark(e, "surrogate %s: %s; %s", o.Surrogate, s.Spec, s.WeightsText())
	}
	if s := settings.Smoothing; s != nil {
		printRemark(e, "smoothed classifier: sigma %g, majority of %d noisy copies; the attack averages %d", s.Sigma, s.Votes, s.AttackSamples)
	}
	if slices.ContainsFunc(all.Rows, func(r adversarial.Row) bool { return r.Settings.SearchPrecision != "" }) {
		printRemark(e, "searched in tf32, and classified in fp32")
	}
	for _, r := range rows {
		if r.Step > 0 {
			printRemark(e, "%s: steps %d, step size %s", r.Name(), r.Steps, result.FormatEps(r.Step))
		}
	}
	for _, w := range all.Warnings() {
		printRemark(e, "warning: %s", w)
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

// formatAccuracies returns the first line of a headline.
func formatAccuracies(ofModel string, robust, clean float64, images int) string {
	return fmt.Sprintf("Robust top-1%s: %.1f %% (95 %% interval %s). Clean: %.1f %%.\n", ofModel, robust, result.ComputeInterval(robust, images), clean)
}

// formatUnion summarizes a union, with a line for each of its threat models.
func formatUnion(u result.Union, ofModel, conditions string) string {
	text := formatAccuracies(ofModel, u.Top1, u.Clean1, u.Images)
	text += fmt.Sprintf("Worst case per image under %s (union of %d norms%s):", strings.Join(u.Threats[0].Attacks, " + "), len(u.Threats), conditions)
	for _, w := range u.Threats {
		text += fmt.Sprintf("\n  %5.1f %% in %s, eps %s", w.Top1, w.Norm, result.FormatEps(w.Eps)+w.Suffix())
	}
	return text
}

// formatRobustAccuracy summarizes the attacks with the threat model of the strongest.
func formatRobustAccuracy(strongest adversarial.Row, worstCases []result.WorstCase, conditions string) string {
	top1 := *strongest.Robust
	attacks := "The strongest attack is " + strongest.Attack
	for _, w := range worstCases {
		if w.Includes(strongest.AttackRow) {
			top1 = w.Top1
			attacks = "Worst case per image under " + strings.Join(w.Attacks, " + ")
		}
	}
	return formatAccuracies(formatModel(strongest), top1, strongest.Clean1, strongest.Images) +
		fmt.Sprintf("%s (%s, eps %s%s).", attacks, strongest.NormText(), result.FormatEps(strongest.Eps)+strongest.Settings.Suffix(), conditions)
}

// findStrongest returns the row of lowest robust accuracy within eps; of equal ones, the last.
func findStrongest(rows []adversarial.Row) adversarial.Row {
	strongest := rows[0]
	for _, r := range rows {
		isStronger := *r.Robust <= *strongest.Robust && !r.ExceedsEps()
		if strongest.ExceedsEps() || isStronger {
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
