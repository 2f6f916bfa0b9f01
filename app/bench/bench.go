package bench

import (
	"fmt"

	"mp/run/result"
)

// Row is one benchmark result, optionally compared with a baseline, such as PyTorch in the same
// run.
type Row result.BenchRow

// appendRows appends rows, and prints them as progress.
func appendRows(h Host, rows []Row, more ...Row) []Row {
	for _, r := range more {
		fmt.Fprintf(h.Progress, "%-44s %8.4g %s  %s\n", r.Name, r.Value, r.Unit, r.Baseline)
	}
	return append(rows, more...)
}
