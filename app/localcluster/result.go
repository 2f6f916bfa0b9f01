package localcluster

import "mp/run/metrics"

// Result is the result of `mp train` as JSON.
type Result struct {
	Headline        string  `json:"headline,omitempty"` // a warning that outweighs the accuracy, such as catastrophic overfitting
	BestTop1        float64 `json:"best_top1"`          // per cent
	BestTop5        float64 `json:"best_top5"`
	Epochs          int     `json:"epochs"`
	Ended           string  `json:"ended,omitempty"` // reason for early stopping
	Seconds         float64 `json:"seconds"`
	Checkpoint      string  `json:"checkpoint"`
	SHA256          string  `json:"sha256"`
	OptimizerSHA256 string  `json:"optimizer_sha256,omitempty"`
	Directory       string  `json:"directory"`
	// fraction of the time spent on committed steps; 0 if the run was too short to measure
	Goodput float64 `json:"goodput,omitempty"`
	Faults  int     `json:"faults"`   // faults recovered from in this invocation
	Skipped int     `json:"skipped"`  // unreadable images
	LeftOut int     `json:"left_out"` // unreadable images, and those that are in no split

	metrics.ClassMetric // of the best epoch, with --best-metric

	// Set for adversarial training; see metrics.Summary.
	Adversarial string          `json:"adversarial,omitempty"` // the training attack, with its norm and eps
	Robust      *metrics.Robust `json:"robust,omitempty"`      // accuracy on held-out images under attack
	Warnings    []string        `json:"warnings,omitempty"`
}
