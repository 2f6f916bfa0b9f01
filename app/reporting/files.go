package reporting

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"mp/internal/atomicfile"
	"mp/internal/perm"
	"mp/internal/rundir"
	"mp/run/report"
)

// outputDir returns the output directory of a report with the given creation time.
func (o Options) outputDir(created time.Time) string {
	switch {
	case o.Out != "":
		return o.Out
	case len(o.Runs) == 1:
		return filepath.Join(o.Runs[0], rundir.ReportFolder)
	}
	return "report-" + created.Format("20060102-150405")
}

// writeTables writes a run's CSV files into out, and returns their paths. With perRunFolder, it
// uses a subfolder named after the run.
func writeTables(run *report.Run, out string, perRunFolder bool) ([]string, error) {
	if perRunFolder {
		out = filepath.Join(out, filepath.Base(run.Directory))
		if err := os.MkdirAll(out, perm.Dir); err != nil {
			return nil, fmt.Errorf("create the directory for tables: %w", err)
		}
	}
	tables := run.Tables()
	predictions := filepath.Join(run.Directory, rundir.ReportFolder, rundir.PredictionsFile)
	text, err := os.ReadFile(predictions)
	switch {
	case tables[rundir.ConfusionFile] == nil: // the predictions belong to an evaluation that is not current
	case err == nil:
		tables[rundir.PredictionsFile] = text
	case !errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("read the model's predictions: %w", err)
	}
	var paths []string
	for _, name := range slices.Sorted(maps.Keys(tables)) {
		path := filepath.Join(out, name)
		if paths = append(paths, path); path == predictions {
			continue
		}
		if err := atomicfile.Write(path, tables[name], perm.File); err != nil {
			return nil, err
		}
	}
	return paths, nil
}

// writeRendered writes the output of render to a file, atomically.
func writeRendered(path string, render func(io.Writer) error) error {
	var b bytes.Buffer
	if err := render(&b); err != nil {
		return err
	}
	return atomicfile.Write(path, b.Bytes(), perm.File)
}

// writeBundle writes the zip archive. The report in it contains no local paths.
func (o Options) writeBundle(r report.Request) error {
	r.Portable = true
	document, runs, _ := report.Make(r) // Write returns the same error
	b := report.Bundle{Document: document, Runs: runs, Created: r.Created, Skipped: o.OnSkipped}
	if o.Code != "" {
		b.Code = os.DirFS(o.Code)
	}
	return writeRendered(o.Bundle, b.Write)
}
