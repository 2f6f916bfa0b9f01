package web

import (
	"net/http"
	"os"
	"path"

	"mp/internal/rundir"
	"mp/internal/table"
	"mp/run/metrics"
)

// availableTables lists a run's CSV files: the epoch table, which always exists, and those written
// by `mp report`.
func availableTables(dir *os.Root) []string {
	all := []string{rundir.EpochsFile}
	for _, name := range []string{rundir.ConfusionFile, rundir.PredictionsFile} {
		if info, err := dir.Stat(path.Join(rundir.ReportFolder, name)); err == nil && info.Mode().IsRegular() {
			all = append(all, name)
		}
	}
	return all
}

// serveTable responds with one of a run's CSV files as a download.
func (s *Server) serveTable(w http.ResponseWriter, r runRequest) {
	file := r.PathValue("file")

	w.Header().Set("Content-Type", "text/csv; charset=utf-8")
	w.Header().Set("Content-Disposition", `attachment; filename="`+file+`"`)
	w.Header().Set("Cache-Control", "no-cache")

	switch file {
	case rundir.EpochsFile:
		b, err := s.runs.loadRun(r.name, r.dir) // the cached content of the run's logs
		if err != nil {
			writeRunError(w, err)
			return
		}
		_, _ = w.Write(b.epochTable()) // fails only if the client has disconnected
		return
	case rundir.ConfusionFile, rundir.PredictionsFile:
		if r.serveFile(w, path.Join(rundir.ReportFolder, file)) {
			return
		}
	}

	w.Header().Del("Content-Disposition")
	writeError(w, http.StatusNotFound, "run %s has no table %s", r.name, file)
}

// epochTable returns the training and validation metrics of each epoch as CSV.
func (b *loadedRun) epochTable() []byte {
	b.mu.Lock()
	defer b.mu.Unlock()
	return table.CSV(metrics.EpochTable(b.history.Epochs(), b.history.Validations(), b.run.Unsupervised))
}
