package training

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"mp/app/grid"
	"mp/internal/exitcode"
	"mp/run"
	"mp/run/checkpoint"
	"mp/test/cmdtest"
)

// onCluster returns the fixture with a new cluster of one worker.
func (f gridFixture) onCluster(t *testing.T) gridFixture {
	_, address := cmdtest.StartCoordinator(t, "--runs", t.TempDir(), "--expect-workers", "1", "--fail-after", "60s")
	cmdtest.StartProcess(t, "worker", "--cpu", "--restart=false", "--coordinator", address, "--cache", t.TempDir(), "--scratch", t.TempDir())
	f.command = []string{"submit", "--coordinator", address}
	return f
}

func (f gridFixture) isOnCluster() bool { return f.command[0] == "submit" }

// withSource adds the flag that locates the fixture's runs.
func (f gridFixture) withSource(args ...string) []string {
	if f.isOnCluster() {
		return slices.Concat(args, f.command[1:])
	}
	return append(args, "--runs", f.runs)
}

// locate returns the directory of a run, which it fetches from a cluster.
func (f gridFixture) locate(t *testing.T, r grid.RunStatus) string {
	if !f.isOnCluster() {
		return r.Directory
	}
	dir := filepath.Join(t.TempDir(), "run")
	cmdtest.RunJSON(t, new(any), f.withSource("jobs", "fetch", r.Job, "--out", dir)...)
	return dir
}

func wantSameLastState(t *testing.T, gotRun, wantRun string) {
	t.Helper()
	got, err := checkpoint.ReadHeader(os.DirFS(gotRun), checkpoint.WeightsLast)
	mustSucceed(t, err)
	want, err := checkpoint.ReadHeader(os.DirFS(wantRun), checkpoint.WeightsLast)
	mustSucceed(t, err)
	if got.ID != want.ID {
		t.Errorf("%s has the state %.12s, want %.12s of %s", gotRun, got.ID, want.ID, wantRun)
	}
}

func TestStagesGiveTheWeightsOfSeparateCommands(t *testing.T) {
	t.Parallel()
	f := newGridFixture(t)
	const common = "batch-size: 20\nlr: 0.02\n"
	first := cmdtest.Train(t, append(f.write(t, common+"seed: 5"), "--epochs", "4", "--lr", "0.05", "--keep-checkpoints", "9", "--name", "by-hand")...).Directory
	tuned := cmdtest.Train(t, "train", f.data, "--resume", filepath.Join(first, "checkpoints", "update-00000003"),
		"--adversarial", "pgd", "--adv-steps", "2", "--adv-watch-images", "0", "--runs", f.runs, "--http", "none", "--json").Directory
	restarted := cmdtest.Train(t, append(f.write(t, common+"seed: 5"), "--init", filepath.Join(first, "checkpoints", "update-00000012"))...).Directory

	const firstStage = common + "grid: {seed: [5]}\nstages:\n- {name: first, epochs: 4, lr: 0.05}\n"
	const allStages = firstStage + "- {from-epoch: 1, adversarial: pgd, adv-steps: 2, adv-watch-images: 0}\n- {init: first}"
	check := func(t *testing.T, f gridFixture) {
		runs, _ := f.run(t, exitcode.Done, allStages)
		for i, want := range []string{first, tuned, restarted} {
			wantSameLastState(t, f.locate(t, runs[i]), want)
		}
		_, log := f.run(t, exitcode.Done, allStages)
		wantActions(t, log, nil)
	}
	t.Run("local", func(t *testing.T) { check(t, f) })
	t.Run("cluster, after the first stage has deleted its checkpoint", func(t *testing.T) {
		f := f.onCluster(t)
		f.run(t, exitcode.Done, firstStage, "--watch")
		check(t, f)
	})

	t.Run("name of a run", func(t *testing.T) {
		wantSameLastState(t, cmdtest.Train(t, f.write(t, common+"seed: 5\ninit: by-hand")...).Directory, restarted)
		runs, _ := f.run(t, exitcode.Done, common+"seed: 5\ngrid: [{init: by-hand}, {resume: by-hand, epochs: 5}]")
		wantSameLastState(t, runs[0].Directory, restarted)
		if spec, _ := run.Spec(first); spec.Epochs != 4 {
			t.Errorf("the resumed run itself now has %d epochs", spec.Epochs)
		}
	})
}

func TestStageOfAFailedRunIsListedAsMissing(t *testing.T) {
	t.Parallel()
	f := newGridFixture(t)
	runs, _ := f.run(t, exitcode.Failed, "batch-size: 4\nseed: 1\nstages: [{weight-decay: 1, lr: 1000}, {epochs: 2}]")
	cmdtest.WantAll(t, runs[1].Error, runs[0].Name)

	states := map[string]string{}
	for _, excluded := range f.readTable(t).Excluded {
		states[excluded.Run] = excluded.State
	}
	if states[runs[1].Name] != grid.StateMissing {
		t.Errorf("the table excludes %v, want the second stage as missing", states)
	}
}

func TestDryRunChecksLaterStages(t *testing.T) {
	t.Parallel()
	f := newGridFixture(t)
	_, log := f.run(t, exitcode.BadInput, "stages: [{epochs: 1}, {epochs: 2, freeze: nowhere}]", "--dry-run")
	cmdtest.WantAll(t, log, "nowhere")
	f.run(t, exitcode.Done, "stages: [{epochs: 1}, {epochs: 2, freeze: none}]", "--dry-run")
}

func TestLongFileNamesGiveDifferentGrids(t *testing.T) {
	t.Parallel()
	f := newGridFixture(t)
	const shared = "resnet8_photos_learning_rate_swe"
	train := func(suffix, text string, flags ...string) grid.Result {
		t.Helper()
		args := f.write(t, text)
		i := slices.Index(args, "--job") + 1
		renamed := filepath.Join(t.TempDir(), shared+suffix+".yaml")
		mustSucceed(t, os.Rename(args[i], renamed))
		args[i] = renamed
		var got grid.Result
		cmdtest.RunJSON(t, &got, append(args, flags...)...)
		return got
	}

	low := train("ep_low", "grid: {lr: [0.01]}", "--dry-run").Grid
	if high := train("ep_high", "grid: {lr: [0.1]}", "--dry-run").Grid; low == high {
		t.Errorf("both grids are named %s", low)
	}

	// Releases up to a38c6559 gave both this name. Only the grid that has runs under it keeps it.
	train("ep_low", "grid: {lr: [0.01]}", "--name", shared)
	wantStates(t, train("ep_low", "grid: {lr: [0.01]}", "--dry-run").Runs, "done:0")
	if high := train("ep_high", "grid: {lr: [0.1]}", "--dry-run").Grid; high == shared {
		t.Errorf("the second grid is named %s too", high)
	}
}
