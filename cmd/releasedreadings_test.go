package cmd

import (
	"path/filepath"
	"testing"

	"mp/data/layout"
	"mp/data/layout/reading"
	"mp/run/metrics"
	"mp/test/cmdtest"
)

// Runs from before the layout check resume on the images that they were trained on, although a new
// run would read these datasets differently or ask about them. testdata/released/readings has the
// datasets without their packs, so each is read again.
func TestReleasedRunsKeepTheirReading(t *testing.T) {
	unpackRelease(t, "readings")
	for name, isRevised := range map[string]bool{
		"masks": true, "nested-copy": true, "letters": true, "flag-column": true, "parquet-split": true, "parquet-constant": true,
		"constant-columns": false, "flat-test": false, // only unused fields and test images are read differently
	} {
		t.Run(name, func(t *testing.T) {
			root, err := layout.Open(t.Context(), filepath.Join("data", name), reading.Options{})
			if got := err != nil || root.DiffersFromLegacy(); got != isRevised {
				t.Errorf("a new run asks or reads it differently: got %t (%v), want %t", got, err, isRevised)
			}
			run := cmdtest.OnlyMatch(t, "runs/*[0-9]-"+name)
			before := metrics.LastStart(run)
			got := cmdtest.Train(t, "train", "--resume", run, "--epochs", "2", "--workers", "1", "--http", "none", "--json", "-q")
			after := metrics.LastStart(run)
			if got.Epochs != 2 || before.TrainSHA256 == "" || after.TrainSHA256 != before.TrainSHA256 || after.ValSHA256 != before.ValSHA256 {
				t.Errorf("after %d epochs, the run has started with %+v, want 2 epochs and the packs of %+v", got.Epochs, after, before)
			}
		})
	}
}
