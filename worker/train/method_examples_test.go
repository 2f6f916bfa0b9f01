package train_test

import (
	"encoding/json"
	"maps"
	"os"
	"os/exec"
	"slices"
	"testing"

	"mp/attack/method"
	"mp/test/testenv"
	"mp/worker/train"
)

// Each file of examples/methods, traced and trained in float64, matches its loop in testdata/example_loops.py over ten
// updates. The short test has only RSLAD, with two attack steps instead of the paper's ten.
func TestExampleMethodsMatchPyTorchLoops(t *testing.T) {
	python := testenv.Python(t)
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	attackSteps, pattern, examples := "2", "rslad", 1
	if testenv.IsLong() {
		attackSteps, pattern, examples = "10", "*", 12
	}
	script := exec.CommandContext(t.Context(), python, "testdata/examples.py", attackSteps, pattern)
	script.Stderr = os.Stderr
	requests, answers := must(script.StdinPipe()), json.NewDecoder(must(script.StdoutPipe()))
	check(script.Start())
	var traces map[string]string
	check(answers.Decode(&traces))
	if len(traces) < examples {
		t.Fatalf("%d examples, want at least %d", len(traces), examples)
	}

	p, runs := tenClassPacks(t), map[string]recipeRun{}
	taught, teacher := everythingJob(t, p)
	for name, text := range traces {
		m, s := must(method.Read(text)), methodJob(t, "training-method: "+name+".json")
		if dependsOnShards := name == "sam"; dependsOnShards != (len(m.Warnings) > 0) {
			t.Errorf("%s has the warnings %q", name, m.Warnings)
		}
		if m.UsesTeacher() {
			s.Teacher, s.TeacherSHA256 = taught.Teacher, taught.TeacherSHA256
		}
		check(train.EmbedMethod(&s, m))
		runs[name] = runTenUpdates(t, must(newMethodReplica(t, s, p, true)))
	}
	check(json.NewEncoder(requests).Encode(map[string]any{"teacher": float64Arrays(teacher), "runs": runs}))
	check(requests.Close())
	var want map[string]reference
	check(answers.Decode(&want))
	check(script.Wait())
	for _, name := range slices.Sorted(maps.Keys(runs)) {
		worst, wrong := recipeCase{}.compare(t, runs[name], want[name])
		t.Logf("%-12s largest differences: loss %.0e, state %.0e", name, worst["loss"], worst["state"])
		for _, line := range wrong {
			t.Errorf("%s: %s", name, line)
		}
	}
}
