package training

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"mp/app/grid"
	"mp/app/launch"
	"mp/internal/exitcode"
	"mp/internal/fspath"
	"mp/run/job"
	"mp/test/cmdtest"
)

// gridFixture is a job file named study.yaml for a tiny network and dataset.
type gridFixture struct {
	data, model, runs, file string
	command                 []string
}

func newGridFixture(t *testing.T) gridFixture {
	args := cmdtest.TinyTrainArgs(t)
	return gridFixture{data: args[1], model: args[3], runs: args[5], file: filepath.Join(t.TempDir(), "study.yaml"),
		command: []string{"train", "--workers", "1", "--http", "none"}}
}

// write writes the file, with text in its first lines, and returns the command that runs it.
func (f gridFixture) write(t *testing.T, text string) []string {
	t.Helper()
	text += fmt.Sprintf("\nmodel: %q\nepochs: 1\nshards: 1\nthreads: 1\npictures: false\n", f.model)
	if err := os.WriteFile(f.file, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return slices.Concat(f.command, []string{f.data, "--job", f.file, "--runs", f.runs, "--cpu", "--json"})
}

// run runs a grid, and returns its runs and its log.
func (f gridFixture) run(t *testing.T, wantCode int, text string, flags ...string) ([]grid.RunStatus, string) {
	t.Helper()
	code, stdout, stderr := cmdtest.Run(append(f.write(t, text), flags...)...)
	if code != wantCode {
		t.Fatalf("exited with %d, want %d:\n%s", code, wantCode, stderr)
	}
	var result grid.Result
	if err := json.Unmarshal([]byte(stdout), &result); err != nil && code != exitcode.BadInput {
		t.Fatalf("%v:\n%s", err, stderr)
	}
	return result.Runs, stderr
}

func TestGridExpandsToNamedRuns(t *testing.T) {
	t.Parallel()
	f := newGridFixture(t)
	runName := regexp.MustCompile(`^study--([\w.-]{1,48})-[0-9a-f]{8}$`)
	for _, c := range []struct{ name, text, wantLabels string }{
		{"product", "grid: {lr: [0.1, 1e-2], seed: [0, 1]}", "lr0.1_seed0 lr0.1_seed1 lr1e-2_seed0 lr1e-2_seed1"},
		{"together", "grid: {size: [{batch-size: 8, lr: 0.1}, {name: ../big one, batch-size: 16, lr: 0.2}]}", "batch-size8 big-one"},
		{"nested", "grid: [{adversarial: trades, adv-eps: [2/255, 4/255]}, {adversarial: none}]", "trades_adv-eps2-255 trades_adv-eps4-255 adversarial-none"},
		{"exclude", "grid: {lr: [0.1, 0.2], seed: [0, 1], exclude: [{lr: 0.2, seed: 0}]}", "lr0.1_seed0 lr0.1_seed1 lr0.2_seed1"},
		{"null", "grid: {seed: [3], ema: [null, 0.5]}", "seed3 seed3_ema0.5"},
		{"explicit zero", "grid: {seed: [3], channels-last: [null, false]}", "seed3 seed3_channels-last-false"},
		{"list values", "grid: {std: [[1, 1, 1], [1, 0.5, 1]]}", "std1-1-1 std1-0.5-1"},
		{"pair without braces", "grid: {size: [batch-size: 8]}", "batch-size8"},
		{"alias", "grid: [{lr: 0.1, seed: &s [1, 2]}, {lr: 0.2, seed: *s}]", "lr0.1_seed1 lr0.1_seed2 lr0.2_seed1 lr0.2_seed2"},
		{"stages", "grid: {seed: [3]}\nstages: [{name: a, epochs: 3}, {name: b, from-epoch: [1, 2]}, {init: a}]", "a_seed3 b_seed3_from-epoch1 b_seed3_from-epoch2 stage3_seed3"},
		{"long", "grid: {label-smoothing: [0.125], weight-decay: [0.0005], batch-size: [16], seed: [7]}", "label-sng0.125_weight-y0.0005_batch-size16_seed7"},
	} {
		t.Run(c.name, func(t *testing.T) {
			runs, _ := f.run(t, exitcode.Done, c.text, "--dry-run")
			var labels []string
			for _, r := range runs {
				labels = append(labels, runName.ReplaceAllString(r.Name, "$1"))
			}
			if got := strings.Join(labels, " "); got != c.wantLabels {
				t.Errorf("got %s, want %s", got, c.wantLabels)
			}
		})
	}
	if fspath.Exists(f.runs) {
		t.Error("a dry run has created the runs directory")
	}
}

func TestAttacksExpand(t *testing.T) {
	t.Parallel()
	f := newGridFixture(t)
	for _, c := range []struct {
		name, text string
		want       []string
		wantPerRun []int
	}{
		{
			"axes", "attacks: [{eps: [1/255, 2/255], steps: [null, 3], mean: [0, 0, 0]}]",
			[]string{"eps=1/255 mean=0,0,0", "eps=1/255 mean=0,0,0 steps=3", "eps=2/255 mean=0,0,0", "eps=2/255 mean=0,0,0 steps=3"}, []int{4},
		},
		{
			"eps of training", "grid: [{adversarial: pgd, adv-eps: 2/255}, {adversarial: pgd, adv-norm: l2, adv-eps: 0.5}, {adversarial: none}]\n" +
				"attacks: [{attack: pgd, eps: training}]",
			[]string{"attack=pgd eps=2/255 norm=linf", "attack=pgd eps=0.5 norm=l2"}, []int{1, 1, 2},
		},
		{
			"several norms", "attacks: [{attack: pgd, norm: [linf, l2], eps: [8/255, 0.5], step-size: [2/255, 0.1]}]",
			[]string{"attack=pgd eps=8/255,0.5 norm=linf,l2 step-size=2/255,0.1"}, []int{1},
		},
		{
			"axis of unions", "attacks: [{attack: pgd, norm: 'linf,l2', eps: [[4/255, 0.5], [8/255, 1]]}]",
			[]string{"attack=pgd eps=4/255,0.5 norm=linf,l2", "attack=pgd eps=8/255,1 norm=linf,l2"}, []int{2},
		},
		{"one stage", "stages: [{name: a}, {name: b, epochs: 2}]\nattacks: [{attack: pgd, stage: b}]", []string{"attack=pgd"}, []int{0, 1}},
	} {
		t.Run(c.name, func(t *testing.T) {
			var result grid.Result
			cmdtest.RunJSON(t, &result, append(f.write(t, c.text), "--dry-run")...)
			if !slices.Equal(result.Attacks, c.want) {
				t.Errorf("got %q, want %q", result.Attacks, c.want)
			}
			var perRun []int
			for _, r := range result.Runs {
				perRun = append(perRun, r.MissingAttacks)
			}
			if !slices.Equal(perRun, c.wantPerRun) {
				t.Errorf("got %v attacks per run, want %v", perRun, c.wantPerRun)
			}
		})
	}
}

func TestInvalidGridStartsNoRun(t *testing.T) {
	t.Parallel()
	f := newGridFixture(t)
	const ten = "[1, 2, 3, 4, 5, 6, 7, 8, 9, 10]"
	for _, c := range []struct{ text, flag, want string }{
		{"seed: [0, 1]", "", `under "grid:"`},
		{"grid:", "", "expected indented lines"},
		{"grid: {seed: []}", "", "seed has no values"},
		{"grid: {seeds: [0, 1]}", "", `did you mean "seed"`},
		{"grid: {seed: {values: [0, 1]}}", "", "expected a value or a list"},
		{"grid:\n  seed:\n    - 0\n    - x", "", `line 4: seed "x"`},
		{"grid: {lr: [0.1, -1]}", "", "run {lr: -1}"},
		{"grid: {class-weights: [balanced, '{\"unicorn\": 2}']}", "", "unicorn"},
		{"grid: {lr: [0.1, 1e-1]}", "", "are the same job"},
		{"grid: {seed: [0, 1], more: [{seed: 2}]}", "", "seed is already set"},
		{"grid: {seed: [0, 1], exclude: [{seed: 2}]}", "", "matches no run"},
		{"grid: {seed: [0], include: [{lr: 1}]}", "", "list of grids"},
		{"grid: {hyperparameters: {beta: [1, 2]}}", "", "requires --training-method"},
		{fmt.Sprintf("grid: {seed: %s, lr: %[1]s, epochs: %[1]s, batch-size: %[1]s}", ten), "", "more than 4000 runs"},
		{"grid: {seed: [0, 1]}", "--seed=2", "both the grid and --seed"},
		{"grid: {seed: [0, 1]}", "--resume=earlier", "cannot be used with --resume"},
		{"grid: {seed: [0, 1]}", "--name=a--b", "single dashes"},
		{"grid: {resume: [earlier]}", "", "no such run"},
		{"stages: {epochs: 2}", "", "stages: expected a list"},
		{"stages: [{name: a}, {name: a}]", "", "a name of its own"},
		{"stages: [{name: a}, {lr: 0.1}]", "", "leaves nothing to train"},
		{"stages: [{name: a}, {from-epoch: 2, epochs: 3}]", "", "trains epochs 1 to 1"},
		{"stages: [{name: a}, {from-epoch: last}]", "", "number of completed epochs"},
		{"stages: [{name: a}, {init: a, from-epoch: 1}]", "", "only to a stage that resumes"},
		{"stages: [{name: a}, {init: b}]", "", "expected the name of an earlier stage"},
		{"stages: [{init: b}, {name: b}]", "", "b is not an earlier stage"},
		{"stages: [{seed: [0, 1]}, {seed: [0, 1], epochs: 2}]", "", "the seeds of the stage"},
		{"stages: [{name: a}, {name: b, epochs: 2, adv-steps: 2}]", "", "of stage b"},
		{"stages: [{name: a}, {epochs: 2}]", "--epochs=1", "both the grid and --epochs"},
		{"attacks: [{attack: pgd, stage: a}]", "", "has this name"},
		{"attacks: [{attack: pgd, eps: training}]", "", "needs a run with adversarial training"},
		{"adversarial: pgd\nattacks: [{attack: pgd, eps: training, norm: l2}]", "", "remove norm"},
		{"adversarial: pgd\nattacks: [{attack: pgd, eps: training, norm: [linf, l2]}]", "", "stands for one norm"},
		{fmt.Sprintf("attacks: [{seed: %s, steps: %[1]s, restarts: [1, 2]}]", ten), "", "at most 100"},
		{"attacks: [{attack: pgd, data: nowhere}]", "", "data nowhere"},
		{"attacks: [{attack: pgd, eps: 8}]", "", "8/255"},
		{"attacks: [{attack: pgd, checkpoint: other}]", "", "remove checkpoint"},
	} {
		t.Run(c.want, func(t *testing.T) {
			_, log := f.run(t, exitcode.BadInput, c.text, strings.Fields(c.flag)...)
			cmdtest.WantAll(t, log, c.want)
			if fspath.Exists(f.runs) {
				t.Error("the runs directory was created")
			}
		})
	}
}

func TestCommandsForOneJobRefuseAGrid(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "study.yaml")
	if err := os.WriteFile(file, []byte("grid: {seed: [0, 1]}"), 0o644); err != nil {
		t.Fatal(err)
	}
	for want, args := range map[string][]string{
		"a single job is expected": {"deploy", "render", "--image", "mp:1", "--data", "/srv/photos", "--workers", "1"},
		"train.sh":                 {"submit", "--key", "k", "--coordinator", (&cmdtest.FakeCluster{}).Serve(t)},
	} {
		t.Run(args[0], func(t *testing.T) {
			code, _, stderr := cmdtest.Run(append(args, "--job", file)...)
			if code != exitcode.BadInput {
				t.Errorf("exited with %d", code)
			}
			cmdtest.WantAll(t, stderr, want)
		})
	}
}

// No file is read both as a grid and as a single job.
func FuzzGridFile(f *testing.F) {
	f.Add("lr: 0.1")
	f.Add("grid: {a: [{lr: &x [1, 2]}, {hyperparameters: {b: *x}}], exclude: {lr: 1}}\nattacks: [pgd, {attack: [a, b]}]")
	f.Add("stages: [{name: a, seed: [0, 1]}, {from-epoch: [1, 2]}, {init: a}]\nattacks: [{stage: a, eps: [training, 1]}]")
	f.Fuzz(func(t *testing.T, text string) {
		file := filepath.Join(t.TempDir(), "study.yaml")
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		g, err := grid.Read(launch.Request{JobFiles: []string{file}})
		isGrid := g != nil || err != nil
		if isGrid && job.File(file, []byte(text))(&job.Spec{}) == nil {
			t.Error("it is also read as a single job")
		}
	})
}

func TestGridKeepsColonsInListItems(t *testing.T) {
	t.Parallel()
	_, log := newGridFixture(t).run(t, exitcode.BadInput, "grid: {optimizer: [sgd, own.py:step]}", "--dry-run")
	if want := `"own.py:step"`; !strings.Contains(log, want) {
		t.Errorf("got %q, want an error about the optimizer %s", log, want)
	}
}
