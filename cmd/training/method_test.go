package training

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/internal/rundir"
	"mp/run/metrics"
	"mp/test/cmdtest"
	"mp/test/testenv"
	"mp/test/testutil"
)

// With weight 1 and no attack, the method's loss is that of natural training.
const weightedSource = `
from mp_trainer import ce

def weighted(s, weight=1.0):
    loss = ce(s.net(s.x), s.y)
    s.log("negated", -loss)
    return weight * loss
`

func TestTrainingMethodFromPython(t *testing.T) {
	python := testenv.Python(t)
	t.Setenv("MP_PYTHON", python)
	source := filepath.Join(t.TempDir(), "my methods.py")
	write := func(path, text string) {
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	write(source, weightedSource)
	run := cmdtest.Train(t, append(cmdtest.TinyTrainArgs(t), "--epochs", "1", "--training-method", source+":weighted", "--hyperparameters", "weight=1/2")...).Directory
	events := testutil.Events(t, filepath.Join(run, rundir.MetricsFile))
	logged := slices.DeleteFunc(events, func(e metrics.Event) bool { return e.Step == nil && e.Epoch == nil })
	for _, e := range logged {
		var loss, negated metrics.Value
		if e.Step != nil {
			loss, negated = e.Step.Loss, e.Step.Scalars["negated"]
		} else {
			loss, negated = e.Epoch.Loss, e.Epoch.Scalars["negated"]
		}
		if d := negated + 2*loss; !(-1e-4 < d && d < 1e-4) {
			t.Errorf("the loss is %g and the scalar %g, want -2 times the loss", loss, negated)
		}
	}
	if len(logged) < 2 {
		t.Errorf("%d steps and epochs were logged", len(logged))
	}

	// From here on the run needs only its trace, and must not execute what its job names.
	write(source, "raise SystemExit('the source was executed')")
	cmdtest.Train(t, "train", "--resume", run, "--epochs", "2", "--workers", "2", "--http", "none", "--json")
	if code, v, problems := cmdtest.Verify(t, run); code != 0 || v.Updates == 0 {
		t.Errorf("mp verify exited with %d after %d updates: %s", code, v.Updates, problems)
	}
	jobFile := filepath.Join(run, rundir.JobFile)
	text, _ := os.ReadFile(jobFile)
	write(jobFile, strings.Replace(string(text), "hyperparameters: weight=1/2", "hyperparameters: weight=2", 1))
	if code, _, stderr := cmdtest.Run("train", "--resume", run, "--epochs", "3"); code != 64 || !strings.Contains(stderr, "does not match its stored training method") {
		t.Errorf("resuming an edited job exited with %d: %s", code, stderr)
	}
}

func TestInvalidTrainingMethodOptionsAreRejected(t *testing.T) {
	t.Parallel()
	const file = "../../worker/train/testdata/everything.json"
	args := append(cmdtest.TinyTrainArgs(t), "--dry-run")
	teacher := cmdtest.UntrainedNetwork(t, t.TempDir(), "simplenet", 7)
	for flags, want := range map[string]string{
		"--training-method missing.py:f":                                     "no such file",
		"--training-method methods.py":                                       "name the function",
		"--training-method method_test.go":                                   "not a method file",
		"--hyperparameters beta=1":                                           "requires --training-method",
		"--teacher TEACHER":                                                  "requires --training-method",
		"--training-method FILE":                                             "add --teacher",
		"--training-method FILE --hyperparameters beta":                      "NAME=VALUE",
		"--training-method FILE --hyperparameters beta=1":                    "fixed when it was exported (beta=2.0)",
		"--training-method FILE --adversarial pgd":                           "the method has its own attack",
		"--training-method FILE --adv-steps 3":                               "use --hyperparameters",
		"--training-method FILE --teacher missing.pth":                       "no such run or checkpoint",
		"--training-method FILE --teacher TEACHER --ema 0.9":                 "it has 7 classes",
		"--hyperparameters a=1 --hyperparameters a=2 --training-method FILE": "set twice",
	} {
		all := slices.Clone(args)
		for word := range strings.FieldsSeq(flags) {
			all = append(all, strings.NewReplacer("FILE", file, "TEACHER", teacher).Replace(word))
		}
		if code, _, stderr := cmdtest.Run(all...); code != 64 || !strings.Contains(stderr, want) {
			t.Errorf("%s: exit code %d, want 64 and %q: %s", flags, code, want, stderr)
		}
	}
}
