package cmd

import (
	"os"
	"testing"

	"mp/test/cmdtest"
)

// testFiles941b02d tests the files that testdata/released/941b02d/write.sh wrote.
func testFiles941b02d(t *testing.T) {
	unpackRelease(t, "941b02d")
	for _, name := range []string{"muon", "recipe", "finetune"} {
		t.Run(name, func(t *testing.T) { testRuns941b02d(t, name) })
	}
	t.Run("fetched", testFetchedRun941b02d)
}

func testRuns941b02d(t *testing.T, name string) {
	finished, interrupted := cmdtest.OnlyMatch(t, "runs/*-"+name+"-finished"), cmdtest.OnlyMatch(t, "runs/*-"+name+"-interrupted")
	checkEvaluation(t, name+"-finished", .001, finished)
	checkNotReplayed(t, finished)
	checkEvaluation(t, name+"-interrupted", .001, interrupted)

	got := resumeReleasedRun(t, interrupted, "--resume", interrupted)
	if got.Epochs != 6 {
		t.Errorf("the run ended after %d epochs, want 6", got.Epochs)
	}
}

// testFetchedRun941b02d resumes a copy of the fetched run locally.
func testFetchedRun941b02d(t *testing.T) {
	checkEvaluation(t, "fetched", .001, "images", "--checkpoint", "fetched")
	if err := os.CopyFS("continued", os.DirFS("fetched")); err != nil {
		t.Fatal(err)
	}
	limitWorkersToBaseline(t) // as in write.sh
	got := resumeReleasedRun(t, "continued", "images", "--resume", "continued")
	if got.Epochs != 6 {
		t.Errorf("the fetched run ended after %d epochs, want 6", got.Epochs)
	}
}
