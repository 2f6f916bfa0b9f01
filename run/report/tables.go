package report

import (
	"mp/internal/rundir"
	"mp/internal/table"
	"mp/run/metrics"
	"mp/run/result"
)

// Tables returns the run's CSV files by name. The confusion matrix is included only if the run has saved results
// on the validation images (evaluation).
func (r *Run) Tables() map[string][]byte {
	all := map[string][]byte{rundir.EpochsFile: table.CSV(metrics.EpochTable(r.epochs, r.validations, r.start.IsUnsupervised()))}
	if r.evaluation != nil {
		all[rundir.ConfusionFile] = table.CSV(result.ConfusionTable(r.evaluation.Classes, r.evaluation.Cells))
	}
	return all
}
