package cmd

import (
	"strings"
	"testing"

	"mp/cmd/cli"
	"mp/test/cmdtest"
)

// testFiles88f985b tests the files that testdata/released/88f985b/write.sh wrote.
func testFiles88f985b(t *testing.T) {
	unpackRelease(t, "88f985b")
	// The run has the teacher's absolute path, which unpacking changes.
	t.Run("method", func(t *testing.T) { testRun88f985b(t, "method", "--teacher", "teacher.safetensors") })
	t.Run("photos", func(t *testing.T) { testRun88f985b(t, "photos") })
}

// limitWorkersToBaseline makes the test's child processes use the baseline instruction set.
func limitWorkersToBaseline(t *testing.T) {
	for _, limit := range cli.InstructionLimits(cli.PlainArithmetic) {
		name, value, _ := strings.Cut(limit, "=")
		t.Setenv(name, value)
	}
}

// resumedLossTolerance allows for the rounding of another CPU or arithmetic revision, which accumulates over the remaining steps.
const resumedLossTolerance = .05

func testRun88f985b(t *testing.T, name string, flags ...string) {
	dir := cmdtest.OnlyMatch(t, "runs/*-"+name)
	checkEvaluation(t, name, .001, dir, "--weights", "last")
	limitWorkersToBaseline(t)
	got := resumeReleasedRun(t, dir, append(flags, "--resume", dir)...)
	if got.Epochs != 6 {
		t.Errorf("the run ended after %d epochs, want 6", got.Epochs)
	}
	checkEvaluation(t, name+"-ended", resumedLossTolerance, dir, "--weights", "last")
}
