package report

import (
	"mp/internal/checkpoint"
	"mp/internal/metrics"
	"mp/internal/table"
)

// CSV files written next to a report.
const (
	EpochsFile      = checkpoint.EpochsFile
	ConfusionFile   = checkpoint.ConfusionFile
	PredictionsFile = checkpoint.PredictionsFile // written by the code that evaluates the model
)

// Tables returns the run's CSV files by name. The confusion matrix is included only if the run has saved results
// on the validation images (evaluation).
func (r *Run) Tables() map[string][]byte {
	all := map[string][]byte{EpochsFile: table.CSV(metrics.EpochTable(r.epochs, r.validations))}
	if r.evaluation != nil {
		all[ConfusionFile] = table.CSV(ConfusionTable(r.evaluation.Classes, r.evaluation.Cells))
	}
	return all
}
