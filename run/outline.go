package run

import (
	"bytes"
	"errors"
	"io/fs"
	"iter"

	"mp/internal/rundir"
	"mp/run/metrics"
)

// Outline is Events for the metrics.Outline of the logs, which is much faster to decode than all steps.
func Outline(dir fs.FS) (iter.Seq[metrics.Event], []LogDamage) {
	damage := []LogDamage{{File: rundir.MetricsFile}, {File: rundir.EventsFile}}
	return metrics.Interleave(salvageOutline(dir, &damage[1]), salvageOutline(dir, &damage[0])), damage
}

func salvageOutline(dir fs.FS, d *LogDamage) iter.Seq[metrics.Event] {
	return func(yield func(metrics.Event) bool) {
		file, err := OpenFile(dir, d.File)
		if err != nil {
			if !errors.Is(err, fs.ErrNotExist) {
				d.Err = err
			}
			return
		}
		defer file.Close()
		outline, readErr := metrics.Outline(file)
		d.Damage, err = metrics.Salvage(bytes.NewReader(outline), yield)
		d.Err = errors.Join(readErr, err)
	}
}

// OpenFile opens a regular file of a run. Opening a pipe would block.
func OpenFile(dir fs.FS, name string) (fs.File, error) {
	if info, err := fs.Stat(dir, name); err == nil && !info.Mode().IsRegular() {
		return nil, errors.New(name + " is not a regular file")
	}
	return dir.Open(name)
}
