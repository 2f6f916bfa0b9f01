package result

import ()

// BenchRow is a row of the output of `mp bench --json`.
type BenchRow struct {
	Name  string  `json:"name"`
	Value float64 `json:"value"`
	Unit  string  `json:"unit"`
	Ratio float64 `json:"ratio"` // Value divided by the baseline's value; 0 without a baseline
	// what the benchmark is compared with
	Baseline string `json:"peer"`
}
