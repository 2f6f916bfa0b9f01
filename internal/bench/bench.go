package bench

import "fmt"

// Row is one benchmark result, optionally compared with a baseline, such as PyTorch in the same
// run.
type Row struct {
	Name     string  `json:"name"`
	Value    float64 `json:"value"`
	Unit     string  `json:"unit"`
	Ratio    float64 `json:"ratio"` // Value divided by the baseline's value; 0 without a baseline
	Baseline string  `json:"peer"`  // describes the baseline
}

// appendRows appends rows, and prints them as progress.
func appendRows(h Host, rows []Row, more ...Row) []Row {
	for _, r := range more {
		fmt.Fprintf(h.Progress, "%-44s %8.4g %s  %s\n", r.Name, r.Value, r.Unit, r.Baseline)
	}
	return append(rows, more...)
}
