package bench

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"mp/app/bench"
	"mp/cmd/cli"
	"mp/internal/table"
)

// NewBenchCommand returns `mp bench`.
func NewBenchCommand(e *cli.Env) *cobra.Command {
	return cli.NewGroup("bench", "Measure speed and memory, compared with PyTorch in the same run",
		newBenchConvCommand(e), newBenchStepCommand(e), newBenchDecodeCommand(e), newBenchLoaderCommand(e), newBenchDataCommand(e),
		newBenchRingCommand(e), newBenchAttackCommand(e), newBenchMethodCommand(e), newBenchControlCommand(e),
		newBenchFusionCommand(e), newBenchPredictCommand(e), newBenchPackCommand(e), newBenchGPUCommand(e))
}

// printBench prints the results as a table, or as one JSON object with --json.
func printBench(e *cli.Env, rows []bench.Row) error {
	if e.JSON {
		return e.PrintJSON(map[string][]bench.Row{"rows": rows})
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
	_, err := io.WriteString(e.Stdout, table.Align("  ", lines, true, true, true, true, false))
	return err
}

// runAndPrint runs a benchmark and prints its rows.
func runAndPrint[O any](ctx context.Context, e *cli.Env, run func(context.Context, bench.Host, O) ([]bench.Row, error), o O) error {
	rows, err := run(ctx, newHost(e), o)
	if err != nil {
		return err
	}
	return printBench(e, rows)
}

// peakHelp explains peakRow in the help of the commands.
const peakHelp = "\"of the peak\" divides mp's nominal FLOP/s by those of the CPU's fastest matrix multiplication, measured in the same run.\n" +
	"Winograd convolutions need fewer operations than the nominal count, so it can exceed 1."

func addPythonFlags(p *bench.Python, c *cobra.Command) {
	c.Flags().StringVar(&p.Interpreter, "python", "", "Python interpreter with torch; empty: that of build/venv next to mp, else as for mp export")
	c.Flags().BoolVar(&p.Venv, "venv", false, "create build/venv first if it is missing; downloads 30 MB")
}

// addMeasureFlag adds the hidden flag with which a benchmark starts its child processes.
func addMeasureFlag(c *cobra.Command, spec *string) {
	c.Flags().StringVar(spec, "measure", "", "internal: the measurement of a child process, as JSON")
	if err := c.Flags().MarkHidden("measure"); err != nil {
		panic(err) // the flag was just declared
	}
}
