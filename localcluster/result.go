package localcluster

import "mp/metrics"

// Result is the result of `mp train` as JSON.
type Result struct {
	Headline        string  `json:"headline,omitempty"` // what weighs more than the accuracy, such as catastrophic overfitting
	BestTop1        float64 `json:"best_top1"`          // per cent
	BestTop5        float64 `json:"best_top5"`
	Epochs          int     `json:"epochs"`
	Ended           string  `json:"ended,omitempty"` // why before its last epoch
	Seconds         float64 `json:"seconds"`
	Checkpoint      string  `json:"checkpoint"`
	SHA256          string  `json:"sha256"`
	OptimizerSHA256 string  `json:"optimizer_sha256,omitempty"`
	Directory       string  `json:"directory"`
	Goodput         float64 `json:"goodput,omitempty"` // share of the time that committed steps took, 0 to 1; 0: too short to tell
	Faults          int     `json:"faults"`            // survived by this call
	Skipped         int     `json:"skipped"`           // images that were left out, since their files cannot be read

	// Of an adversarial run, as in metrics.Summary:
	Adversarial string          `json:"adversarial,omitempty"`
	Robust      *metrics.Robust `json:"robust,omitempty"`
	Warnings    []string        `json:"warnings,omitempty"`
}
