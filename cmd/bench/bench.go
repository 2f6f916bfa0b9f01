package bench

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/internal/table"
)

// Row is one benchmark result, optionally compared with a baseline, such as PyTorch in the same
// run.
type Row struct {
	Name     string  `json:"name"`
	Value    float64 `json:"value"`
	Unit     string  `json:"unit"`
	Ratio    float64 `json:"ratio"` // Value divided by the baseline's value; 0 without a baseline
	Baseline string  `json:"peer"`  // describes the baseline
}

// NewBenchCommand returns `mp bench`.
func NewBenchCommand(e *cli.Env) *cobra.Command {
	return cli.NewGroup("bench", "Measure speed and memory, compared with PyTorch in the same run",
		newBenchConvCommand(e), newBenchStepCommand(e), newBenchDecodeCommand(e), newBenchLoaderCommand(e),
		newBenchRingCommand(e), newBenchAttackCommand(e), newBenchMethodCommand(e), newBenchControlCommand(e),
		newBenchFusionCommand(e), newBenchPredictCommand(e))
}

// appendRows appends rows, and prints them as progress.
func appendRows(e *cli.Env, rows []Row, more ...Row) []Row {
	for _, r := range more {
		if !e.Quiet {
			fmt.Fprintf(e.Stderr, "%-44s %8.4g %s  %s\n", r.Name, r.Value, r.Unit, r.Baseline)
		}
	}
	return append(rows, more...)
}

// printBench prints the results as a table, or as one JSON object with --json.
func printBench(e *cli.Env, rows []Row) error {
	if e.JSON {
		return e.PrintJSON(map[string][]Row{"rows": rows})
	}
	// The column "peer" describes the baseline.
	lines := [][]string{{"name", "value", "unit", "ratio", "peer"}}
	for _, r := range rows {
		ratio := ""
		if r.Ratio != 0 {
			ratio = fmt.Sprintf("%.2fx", r.Ratio)
		}
		lines = append(lines, []string{r.Name, fmt.Sprintf("%.5g", r.Value), r.Unit, ratio, r.Baseline})
	}
	_, err := io.WriteString(e.Stdout, table.Align("  ", lines, true, true, true, true, true))
	return err
}
