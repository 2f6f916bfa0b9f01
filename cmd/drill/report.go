package drill

import (
	"fmt"
	"strconv"
	"strings"

	"mp/app/drill"
	"mp/cmd/cli"
	"mp/internal/paragraph"
	"mp/internal/quantity"
)

// printSummary prints a row for each drill.
func printSummary(r *drill.Report, e *cli.Env) error {
	var rows [][]string
	for _, v := range r.Drills {
		rows = append(rows, summaryRow(v))
	}
	// ">" is a right-aligned column without a title. "detected" and "next step" are the longest
	// times after a fault. "lost, repeated" counts samples. "weights" compares with a run without
	// faults.
	header := []string{">", "drill", "result", "detected", "next step", "steps", "lost, repeated", "weights", "duration"}
	if err := cli.WriteTable(e.Stdout, header, rows); err != nil {
		return err
	}

	tls := "without TLS"
	if r.TLS {
		tls = "with TLS"
	}
	_, err := fmt.Fprintf(e.Stdout, "%d passed, %d failed, %d skipped, in %s %s; %s, load average up to %.1f\n",
		r.Passed, r.Failed, r.Skipped, quantity.FormatSeconds(r.Seconds), tls, quantity.Count(r.Cores, "core"), r.Load)
	return err
}

func formatStatus(v drill.Result) string {
	switch {
	case v.SkipReason != "":
		return "skipped"
	case v.Passed:
		return "passed"
	}
	return "FAILED"
}

// summaryRow returns the drill's cells in the summary table.
func summaryRow(v drill.Result) []string {
	row := []string{strconv.Itoa(v.Number), v.Drill, formatStatus(v), "-", "-", "-", "-", "-", quantity.FormatSeconds(v.Seconds)}
	if v.SkipReason != "" {
		return row
	}

	if v.Detect > 0 {
		row[3] = quantity.FormatSeconds(v.Detect)
	}
	if v.Recover > 0 {
		row[4] = quantity.FormatSeconds(v.Recover)
	}

	if v.Steps == 0 { // the drill stopped before it compared the results
		return row
	}
	row[5] = quantity.Thousands(v.Steps)
	row[6] = fmt.Sprintf("%d, %d", v.Lost, v.Repeated)
	row[7] = "DIFFERENT"
	if v.BitIdentical {
		row[7] = "same"
	}
	return row
}

// formatChecks renders the result as a table of its checks.
func formatChecks(v drill.Result) string {
	var b strings.Builder
	if v.SkipReason != "" {
		fmt.Fprintf(&b, "  %s: skipped: %s\n\n", v.Drill, v.SkipReason)
		return b.String()
	}

	var rows [][]string
	for _, c := range v.Checks {
		mark := "passed"
		if !c.Passed {
			mark = "FAILED"
		}
		rows = append(rows, []string{"  " + mark, paragraph.Wrap(c.What, 60, ""), paragraph.Wrap(c.Got, 50, ""), paragraph.Wrap(c.Want, 40, "")})
	}
	_ = cli.WriteTable(&b, []string{"", "check", "got", "want"}, rows)

	fmt.Fprintf(&b, "  %s: %s in %s", v.Drill, formatStatus(v), quantity.FormatSeconds(v.Seconds))
	if v.Error != "" {
		fmt.Fprintf(&b, ": %s", v.Error)
	}
	b.WriteString("\n\n")
	return b.String()
}
