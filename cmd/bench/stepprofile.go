package bench

import (
	"context"
	"fmt"
	"strings"

	"mp/app/bench"
	"mp/cmd/cli"
)

// maxNameLength shortens the names of kernels, which are C++ templates.
const maxNameLength = 150

// printProfiles prints each profile as it is measured, or all at the end with --json.
func printProfiles(ctx context.Context, e *cli.Env, o bench.StepOptions) error {
	var all []bench.StepProfile
	err := bench.Profile(ctx, newHost(e), o, func(p bench.StepProfile) error {
		all = append(all, p)
		if e.JSON {
			return nil
		}
		return printProfile(p, e)
	})
	if err != nil || !e.JSON {
		return err
	}
	return e.PrintJSON(all)
}

// printProfile prints the profile as a table with bars. Operators below 0.5 % of the step share one row.
func printProfile(p bench.StepProfile, e *cli.Env) error {
	fmt.Fprintf(e.Stdout, "%s %s: %.1f ms per step\n", p.Model, p.Mode, p.Seconds*1e3)
	var rows [][]string
	var small bench.OperatorRow
	for _, c := range p.Costs {
		if c.Seconds < p.Seconds/200 && c.Name != p.Costs[len(p.Costs)-1].Name {
			small.Calls += c.Calls
			small.Seconds += c.Seconds
			continue
		}
		rows = append(rows, operatorCells(c, p.Seconds))
	}

	small.Name = "other operations"
	rows = append(rows, operatorCells(small, p.Seconds))
	if err := cli.WriteTable(e.Stdout, []string{"operation", ">calls", ">ms", ">share", ""}, rows); err != nil {
		return err
	}
	_, err := fmt.Fprintln(e.Stdout)
	return err
}

// operatorCells returns the operator's table row. step is the duration of a step in seconds.
func operatorCells(r bench.OperatorRow, step float64) []string {
	name := strings.TrimPrefix(strings.TrimPrefix(r.Name, "aten::"), "autograd::engine::evaluate_function: ")
	name = strings.NewReplacer("void ", "", "at::native::", "", "(anonymous namespace)::", "").Replace(name)
	return []string{fmt.Sprintf("%.*s", maxNameLength, name), fmt.Sprintf("%.4g", r.Calls), fmt.Sprintf("%.2f", r.Seconds*1e3), fmt.Sprintf("%.1f %%", 100*r.Seconds/step),
		strings.Repeat("█", int(r.Seconds/step*40+.5))}
}
