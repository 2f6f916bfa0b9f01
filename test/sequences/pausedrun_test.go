package sequences

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"mp/app/launch"
	"mp/internal/exitcode"
	"mp/internal/glob"
	"mp/internal/process"
)

// TestDatasetEdits pauses a run, and applies every edit to its folders and every other command, in a
// seeded order. The run must then reach the weights of an undisturbed one. Odd seeds have extra data.
func TestDatasetEdits(t *testing.T) {
	o, err := newOracle(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	for _, seed := range chosenSeeds([]uint64{1}) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			p := newPausedRun(o, t.TempDir(), seed)
			if err := p.execute(); err != nil {
				t.Errorf("%v\n\nCommands:\n    %s", err, strings.Join(p.transcript, "\n    "))
			}
		})
	}
}

// pausedEpochs leaves time for a signal after the first checkpoint.
const pausedEpochs = 20

// pausedRun is a sequence of edits in progress.
type pausedRun struct {
	shell
	r       *rand.Rand
	dir     string
	folders []editedFolder // the dataset, and any extra data
	job     []string       // arguments of mp train
	runDir  string
	earlier []checksums // the dataset's images before each edit
}

func newPausedRun(o *oracle, dir string, seed uint64) *pausedRun {
	p := &pausedRun{r: rand.New(rand.NewPCG(seed, 0)), dir: dir}
	p.folders = []editedFolder{{dir: filepath.Join(dir, "photos"), r: p.r}}
	p.job = append(o.flags(options{}, false), p.folders[0].dir, "--fail-after=60s")
	p.job[slices.Index(p.job, fmt.Sprint("--epochs=", baseEpochs))] = fmt.Sprint("--epochs=", pausedEpochs)
	if seed%2 == 1 {
		p.folders = append(p.folders, editedFolder{dir: filepath.Join(dir, "generated"), r: p.r})
		p.job = append(p.job, "--extra-data", p.folders[1].dir, "--extra-fraction=0.5")
	}
	return p
}

func (p *pausedRun) listJobArgs(runs string, more ...string) []string {
	return slices.Concat(p.job, more, []string{"--runs", filepath.Join(p.dir, runs)})
}

func (p *pausedRun) execute() error {
	for _, f := range p.folders {
		if err := f.create(); err != nil {
			return err
		}
	}
	want, err := p.train(p.listJobArgs("undisturbed")...)
	if err != nil {
		return err
	}
	if err := p.startAndPause(); err != nil {
		return err
	}
	if err := p.disturb(); err != nil {
		return err
	}

	got, err := p.train("--resume", p.runDir, "--fail-after=60s")
	if err != nil {
		return err
	}
	if got.SHA256 != want.SHA256 {
		return fmt.Errorf("got the weights %s, want %s", got.SHA256, want.SHA256)
	}
	if err := p.run("verify", p.runDir, "--workers=1").expectSuccess(); err != nil {
		return err
	}
	return p.expectAllFreed()
}

// startAndPause stops a run after its first checkpoint. It starts another if that has finished first.
func (p *pausedRun) startAndPause() error {
	const attempts = 10
	for attempt := range attempts {
		runs := fmt.Sprint("runs", attempt)
		args := p.trainArgs(p.listJobArgs(runs)...)
		p.logf("mp %s  # until its first checkpoint", strings.Join(args, " "))
		child, err := process.Start(process.Config{Name: "train", Program: testBinary(), Args: args, Log: filepath.Join(p.dir, runs+".log")})
		if err != nil {
			return err
		}
		p.awaitCheckpoint(child, filepath.Join(p.dir, runs))
		child.Signal(syscall.SIGTERM)
		if err := awaitExit(child); err != nil {
			return err
		}

		isLate := savedUpdate(p.runDir) >= pausedEpochs*stepsPerEpoch
		if isLate {
			launch.ReleasePacks(p.runDir)
			continue
		}
		if child.Code != exitcode.Drained {
			return fmt.Errorf("mp train: %s\n%s", child.Cause, strings.Join(process.LastLines(child.Log, 20), "\n"))
		}
		return nil
	}
	return errors.New("every run finished before it could be paused")
}

func (p *pausedRun) awaitCheckpoint(child *process.Process, runs string) {
	for deadline := time.Now().Add(*waitTimeout); time.Now().Before(deadline); {
		dirs, _ := glob.In(runs, "[^.]*") // it may not exist yet
		if len(dirs) > 0 && savedUpdate(dirs[0]) > 0 {
			p.runDir = dirs[0]
			return
		}
		select {
		case <-child.Done:
			return
		case <-time.After(time.Millisecond):
		}
	}
}

// disturb alternates between edits and commands, and then frees whatever mp offers to free.
func (p *pausedRun) disturb() error {
	dataset := p.folders[0].dir
	dryRun := func() error { return p.run(p.trainArgs(p.listJobArgs("others", "--dry-run")...)...).expectSuccess() }
	commands := []func() error{
		dryRun,
		func() error {
			return p.run(p.trainArgs(p.listJobArgs("others", "--val-split=40%")...)...).expectSuccess()
		},
		func() error { return p.run("data", "pack", dataset).expectSuccess() },
		p.verifyDataset,
		func() error {
			return p.run("evaluate", dataset, "--checkpoint", p.runDir, "--threads=1").expectSuccess()
		},
		p.moveRun,
		p.freePacks,
	}
	order := p.r.Perm(len(commands))
	for i, edit := range p.r.Perm(len(folderEdits)) {
		images, err := p.folders[0].hashImages()
		if err != nil {
			return err
		}
		p.earlier = append(p.earlier, images)
		for _, f := range p.folders {
			image := f.drawImage()
			p.logf("# %s %s", folderEdits[edit].name, image)
			if err := folderEdits[edit].apply(f, image); err != nil {
				return err
			}
		}
		if err := commands[order[i%len(order)]](); err != nil {
			return err
		}
	}

	p.logf("# rename the class %s", editedClasses[0])
	for _, f := range p.folders {
		if err := os.Rename(filepath.Join(f.dir, editedClasses[0]), filepath.Join(f.dir, "quince")); err != nil {
			return err
		}
	}
	replaceOwnPacks := p.run(p.trainArgs(p.listJobArgs("others", "--dry-run", "--store-size=16")...)...)
	return errors.Join(replaceOwnPacks.expectSuccess(), p.freePacks())
}

// verifyDataset expects outdated packs, unless the last edit undid others by deleting an added image.
func (p *pausedRun) verifyDataset() error {
	images, err := p.folders[0].hashImages()
	if err != nil {
		return err
	}
	result := p.run("data", "verify", p.folders[0].dir)
	isUndone := slices.ContainsFunc(p.earlier, func(earlier checksums) bool { return maps.Equal(earlier, images) })
	if isUndone && result.code == exitcode.Done {
		return nil
	}
	return result.expectCode(exitcode.BadInput)
}

// moveRun renames the run, or moves it to where mp does not look for it.
func (p *pausedRun) moveRun() error {
	from := p.runDir
	p.runDir = []string{from + "-renamed", filepath.Join(p.dir, "moved")}[p.r.IntN(2)]
	p.logf("mv %s %s", from, p.runDir)
	return os.Rename(from, p.runDir)
}

func (p *pausedRun) freePacks() (err error) {
	for _, f := range p.folders {
		err = errors.Join(err, p.run("data", "packs", f.dir, "--remove=unused", "--yes").expectSuccess())
	}
	return err
}

// expectAllFreed checks that the replaced packs of the finished run can be removed.
func (p *pausedRun) expectAllFreed() error {
	for _, f := range p.folders {
		var list launch.DatasetPacks
		if err := p.run("data", "packs", f.dir, "--remove=unused", "--yes", "--json").decode(&list); err != nil {
			return err
		}
		isReplaced := func(pack launch.DatasetPack) bool { return pack.IsReplaced }
		if len(list.Removed) == 0 || slices.ContainsFunc(list.Packs, isReplaced) {
			return fmt.Errorf("got %+v, want all replaced packs removed", list)
		}
	}
	return nil
}
