package runfiles

import (
	"testing"

	"mp/coordinator/membership"
	"mp/internal/rundir"
)

// A job without NATS has no metrics. A restored cluster would report that log as lost.
func TestBackupHasTheEmptyLogsThatACopyLacks(t *testing.T) {
	j := &membership.Job{Files: []membership.FileState{{Path: rundir.EventsFile, Size: 9}, {Path: rundir.MetricsFile}}}
	units := new(Service).listUncopiedUnits(j, nil)
	if len(units) != 1 || units[0][0].Path != rundir.MetricsFile {
		t.Errorf("got %+v, want only %s", units, rundir.MetricsFile)
	}
}
