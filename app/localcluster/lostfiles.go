package localcluster

import (
	"cmp"
	"fmt"

	"mp/internal/fspath"
	"mp/run"
	"mp/run/checkpoint"
)

// warnOfLostFiles names the files that a resumed run has lost, but can be trained without. It returns
// the number of epochs that the run has completed.
func (t *Trainer) warnOfLostFiles() (epochs int) {
	last, err := checkpoint.LatestMeta(t.Directory)
	if isReplay := t.Spec.Replay != ""; err != nil || isReplay {
		return last.Epoch
	}
	if _, err := checkpoint.FindBestOf(t.Directory); err != nil && !hasBestAfter(t.Directory, last.Epoch) {
		t.warn(fmt.Sprintf("the best checkpoint, of epoch %d, is missing or damaged: %v", last.BestEpoch, err), nil)
	}
	inputs := run.LocateInputs(t.Directory, t.Recorded)
	if initial := cmp.Or(inputs.Resume, inputs.Init); initial != "" && !fspath.Exists(initial) {
		t.warn(fmt.Sprintf("the initial weights, %s, are missing; only mp verify needs them", initial), nil)
	}
	return last.Epoch
}

// hasBestAfter reports whether a run's best checkpoint is from a later epoch, which training will repeat. It is saved
// before the checkpoint that names it, and the worker may be killed in between.
func hasBestAfter(dir string, epoch int) bool {
	path, _, err := checkpoint.Best(dir)
	if err != nil {
		return false
	}
	best, err := checkpoint.Open(path)
	if err != nil {
		return false
	}
	defer best.Close()
	return best.Meta.Epoch > epoch
}
