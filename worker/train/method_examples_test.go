package train_test

import (
	"encoding/json"
	"maps"
	"os"
	"os/exec"
	"slices"
	"testing"

	"mp/test/testenv"
	"mp/worker/train"
	"mp/worker/train/method"
)

// Each file of examples/methods, traced and trained in float64, matches its loop in testdata/example_loops.py over ten
// updates. The long test has the papers' ten attack steps instead of two.
func TestExampleMethodsMatchPyTorchLoops(t *testing.T) {
	testenv.Long(t)
	python := testenv.Python(t)
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	attackSteps := "2"
	if testenv.IsLong() {
		attackSteps = "10"
	}
	script := exec.CommandContext(t.Context(), python, "testdata/examples.py", attackSteps)
	script.Stderr = os.Stderr
	requests, answers := must(script.StdinPipe()), json.NewDecoder(must(script.StdoutPipe()))
	check(script.Start())
	var traces map[string]string
	check(answers.Decode(&traces))
	if len(traces) < 10 {
		t.Fatalf("%d examples, want at least 10", len(traces))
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
