package cmd

import (
	"strings"
	"testing"

	"mp/run/metrics"
	"mp/test/cmdtest"
)

// Runs from before the layout check resume on the images that they were trained on, although a new
// run would read these datasets differently or ask about them. testdata/released/readings has the
// datasets without their packs, so each is read again.
func TestReleasedRunsKeepTheirReading(t *testing.T) {
	unpackRelease(t, "readings")
	for name := range strings.FieldsSeq("masks nested-copy letters flag-column parquet-split parquet-constant constant-columns flat-test") {
		t.Run(name, func(t *testing.T) {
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
