package report

import (
	"mp/checkpoint"
	"mp/internal/table"
	"mp/metrics"
)

// Files beside a report, for spreadsheets and other programs.
const (
	EpochsFile      = checkpoint.EpochsFile
	ConfusionFile   = checkpoint.ConfusionFile
	PredictionsFile = checkpoint.PredictionsFile // written by whoever asks the network
)

// Tables are the run's figures by the name of their file. Those of which nothing is known are missing.
func (r *Run) Tables() map[string][]byte {
	all := map[string][]byte{EpochsFile: table.CSV(metrics.EpochTable(r.epochs, r.validations))}
	if r.evaluation != nil {
		all[ConfusionFile] = table.CSV(ConfusionTable(r.evaluation.Classes, r.evaluation.Cells))
	}
	return all
}
