package experiment

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/internal/jobstate"
	"mp/internal/lists"
	"mp/internal/rundir"
	"mp/run"
	"mp/run/result"
	"mp/run/stored"
)

const half = "1111100000"

func TestOnlyComparableResultsAreAveraged(t *testing.T) {
	attack := func(changes ...string) func(*testRun) { return func(r *testRun) { r.attack(half, changes...) } }
	set := func(setting string) func(*testRun) { return attack(`"batch_size":50`, setting) }
	then := func(change func(*testRun)) func(*testRun) { return func(r *testRun) { r.attack(half); change(r) } }
	train := func(options string) func(*testRun) { return then(func(r *testRun) { r.train(0, options) }) }
	for _, c := range []struct {
		name   string
		second func(*testRun) // what happens to the second seed
		counts string         // of the rows
		text   string
	}{
		{"same", attack(), "[2]", "threat: linf 8/255 at 32 px"},
		{"attack's seed and batch", attack(`"seed":0`, `"seed":2`, ":50", ":7"), "[2]", "attacks: pgd (steps 20)"},
		{"resolution recorded", set(`"eps_size":32`), "[2]", "at 32 px"},
		{"repeated attack", then(attack()), "[2]", "50.00 ± 0.00"},
		{"moved dataset, other machine", train("seed: 2, data: /moved, name: b, threads: 3, print-freq: 1"), "[2]", "50.00"},
		{"newer rule for ties", train("seed: 2, ties-by-loss: true"), "[2]", "50.00"},
		{"older rule for ties", train("seed: 2, ties-by-loss: false"), "[2]", "50.00"},
		{"plain resume", then(func(r *testRun) { r.train(5, "seed: 2") }), "[2]", "50.00"},
		{"edited job file", then(func(r *testRun) { r.write(rundir.JobFile, "{data: d, lr: 9}") }), "[2]", "50.00"},
		{"automatic shards", then(func(r *testRun) {
			spec, _ := run.Spec(r.dir)
			spec.Shards += 3
			r.write(rundir.EventsFile, "")
			r.trainSpec(0, spec)
		}), "[2]", "different shards"},
		{"validation from a cluster's pack", then(func(r *testRun) {
			r.write(rundir.EventsFile, "")
			r.train(0, "seed: 2, val-from: pack")
		}), "[2]", "different val-from"},
		{"explicit shards", then(func(r *testRun) { r.write(rundir.EventsFile, ""); r.train(0, "seed: 2, shards: 3") }), "[1 1]", "shards"},

		{"images", attack("first", "second"), "[1 1]", "10 of val (second)"},
		{"eps", attack("0.03137254901960784", "0.03137"), "[1 1]", "linf 0.03137 at"},
		{"norm", attack("linf", "l2"), "[1 1]", "l2 8/255"},
		{"unit", attack("pixel", "normalised"), "[1 1]", "unit normalised"},
		{"resolution", set(`"eps_size":16`), "[1 1]", "at 16 px"},
		{"original pixels", set(`"original_pixels":true`), "[1 1]", "original pixels"},
		{"last weights", attack("best", "last"), "[1 1]", "last"},
		{"EMA", attack(`"averaged":false`, `"averaged":true`), "[1 1]", "best (EMA)"},
		{"precision", attack("fp32", "bf16"), "[1 1]", "precision bf16"},
		{"unknown setting", set(`"novel":3`), "[1 1]", "novel 3"},
		{"steps", attack(":20", ":5"), "[1 1]", "pgd (steps 5)"},
		{"own attack", set(`"function_sha256":"edited"`), "[1 1]", "function_sha256 edited"},
		{"more attacks", then(attack("pgd", "square")), "[1 1]", "pgd (steps 20), square"},
		{"more random starts", then(attack(`"seed":0`, `"seed":1`)), "[1 1]", "with 2 seeds"},
		{"attack outside eps", then(attack("pgd", "nfgsm")), "[2 1]", "not projected"},
		{"not attacked", func(*testRun) {}, "[1 1]", "72.00"},
		{"resumed after the attack", then(func(r *testRun) { r.save("later") }), "[1 1]", "repeat the attack"},
		{"damaged record", func(r *testRun) { r.write(rundir.RecordPath(hashText("")), "{}") }, "[1 1]", "is corrupt"},
		{"incomplete output", func(r *testRun) { r.write("report/x/attack.json", "{}") }, "[1 1]", "not used: report/x/attack.json"},
		{"damaged log", then(func(r *testRun) { r.write(rundir.MetricsFile, "x\n") }), "[2]", "metrics.jsonl could not be read"},
		{"newer record", func(r *testRun) { r.write(rundir.RecordPath(hashText("")), `{"version":3}`) }, "[1 1]", "upgrade mp"},

		{"option", train("seed: 2, lr: 0.123"), "[1 1]", "0.123"},
		{"changed dataset", then(func(r *testRun) { r.data = "changed"; r.train(0, "seed: 2") }), "[1 1]", "data-sha256"},
		{"extended", then(func(r *testRun) { r.train(0, "seed: 2, lr: 3"); r.train(5, "seed: 2") }), "[1 1]", "lr 3 until update 5"},
		{"method added", then(func(r *testRun) { r.train(0, "seed: 2"); r.train(5, "seed: 2, adversarial: pgd") }), "[1 1]", "  adversarial none until update 5"},
		{"continues another run", then(func(r *testRun) { r.write(rundir.EventsFile, ""); r.train(5, "seed: 2, resume: x") }), "[1 1]", "another run until update 5"},
		{"same seed", train("seed: 1"), "[1]", "1 duplicate"},
		{"failed", then(func(r *testRun) { r.enter(jobstate.Failed) }), "[1]", "(failed): it is failed"},
		{"unfinished", then(func(r *testRun) { r.enter("running") }), "[1]", "1 running"},
		{"killed", then(func(r *testRun) { r.enter("running"); r.write("cluster/file", "") }), "[1]", "1 stopped"},
		{"never started", func(r *testRun) { r.write(rundir.EventsFile, ""); r.enter(jobstate.Failed) }, "[1]", "1 failed"},
		{"damaged job", then(func(r *testRun) { r.write(rundir.JobFile, "[") }), "[1]", "(unreadable)"},
	} {
		t.Run(c.name, func(t *testing.T) {
			parent := t.TempDir()
			newTestRun(t, parent, "a", "seed: 1").attack(half)
			c.second(newTestRun(t, parent, "b", "seed: 2"))
			table := readTable(t, parent, Config{})
			text := strings.ReplaceAll(table.Layout().Text(), parent, "")
			if got := fmt.Sprint(lists.Map(table.Rows, func(r Row) int { return r.Count })); got != c.counts {
				t.Errorf("got the counts %s, want %s:\n%s", got, c.counts, text)
			}
			if !strings.Contains(text, c.text) {
				t.Errorf("want %q in\n%s", c.text, text)
			}
		})
	}
}

func TestWorstCaseIsPerImage(t *testing.T) {
	parent := t.TempDir()
	for seed, correct := range []string{"0001111101", "0011111101", "1111100001"} {
		r := newTestRun(t, parent, fmt.Sprint(seed), fmt.Sprint("seed: ", seed))
		r.attack("1111100001") // the last image is correct only under attack
		r.attack(correct, "pgd", "square")
	}
	// pandas.Series([20, 30, 50]) has this mean and standard deviation.
	csv, err := readTable(t, parent, Config{}).Encode("csv")
	if want := ",80,0,33.333333333333336,15.275252316519467,71,1,3,0 1 2,,top-1 accuracy on the 100 validation images\n"; err != nil || !strings.HasSuffix(csv, want) {
		t.Errorf("got %s, %v; want it to end with %s", csv, err, want)
	}
	if got := readTable(t, parent, Config{Attacks: []string{"pgd"}}).Rows[0].Robust.Mean; got != 50 {
		t.Errorf("pgd alone: got %g, want 50", got)
	}
}

func TestRandomPredictionsHaveNoWorstCase(t *testing.T) {
	parent := t.TempDir()
	r := newTestRun(t, parent, "a", "")
	r.attack(half, `ised":false`, `ised":true`)
	r.attack("0000001111", `ised":false`, `ised":true`, "pgd", "square")
	if got := lists.Map(readTable(t, parent, Config{}).Rows, func(r Row) float64 { return r.Robust.Mean }); !slices.Equal(got, []float64{50, 40}) {
		t.Errorf("got %v, want each attack's own 50 and 40", got)
	}
}

func TestColumnsAreTheOptionsThatDiffer(t *testing.T) {
	const method = "training-method: 'm.py:f', method-code: same, method-sha256: "
	for _, c := range []struct{ first, second, want string }{
		{"adversarial: trades, adv-beta: 10", "adversarial: trades, adv-beta: 6", "[adv-beta] [6 10]"},
		{"epochs: 2", "epochs: 3", "[epochs] [2 3]"}, // the warm-up follows
		{method + "a, hyperparameters: beta=1", method + "b, hyperparameters: beta=2", "[method.beta] [1 2]"},
		{"adversarial: trades, adv-steps: 3", method + "a, hyperparameters: steps=3", "[adversarial training-method] [none trades]"},
		{method + "a, hyperparameters: eps=0.00784313725490196", method + "b, hyperparameters: eps=0.1", "[method.eps] [2/255 0.1]"},
		{method + "a", method + "b", "[method-sha256] [a b]"},
		{"init: inputs/w.pth", "init: inputs/w.pth", "[init-sha256] [3e23e8160039 ca978112ca1b]"},
	} {
		t.Run(c.want, func(t *testing.T) {
			parent := t.TempDir()
			newTestRun(t, parent, "a", c.first).write("inputs/w.pth", "a")
			newTestRun(t, parent, "b", c.second).write("inputs/w.pth", "b")
			table := readTable(t, parent, Config{})
			if got := fmt.Sprint(table.Options, lists.Map(table.Layout().Rows[1:], func(row []string) string { return row[4] })); got != c.want {
				t.Errorf("got %s", got)
			}
		})
	}
}

func TestSelectors(t *testing.T) {
	parent := t.TempDir()
	for seed, name := range []string{"a--x", "a--y", "a-long--x", "b", "b"} {
		newTestRun(t, parent, fmt.Sprint("run", seed), fmt.Sprintf("seed: %d, name: %s", seed, name))
	}
	check(t, os.Symlink("run0", filepath.Join(parent, "link")))
	for selectors, want := range map[string]int{"": 5, "a": 2, "a*": 3, "b run3 run0": 3, parent: 5, parent + "/run[01]": 2, "a missing": 0} {
		if runs, _, err := stored.ReadLocal(parent, strings.Fields(selectors)); len(runs) != want {
			t.Errorf("%q: got %d runs, %v; want %d", selectors, len(runs), err, want)
		}
	}
}

func TestCurvesEndWithTheShortestSeed(t *testing.T) {
	parent := t.TempDir()
	newTestRun(t, parent, "a", "seed: 1").validate(2, 99)
	newTestRun(t, parent, "b", "seed: 3")
	newTestRun(t, parent, "c", "seed: 9").enter(jobstate.Failed)
	got, _ := json.Marshal(readTable(t, parent, Config{}).Curves()[0].Metrics["val_top1"])
	if want := `[{"epoch":1,"mean":72,"std":1.4142135623730951}]`; string(got) != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestHasAttackNeedsTheCurrentWeights(t *testing.T) {
	r := newTestRun(t, t.TempDir(), "a", "")
	r.request = "request"
	r.attack(half)
	got := []bool{result.Read(r.dir, nil).HasRequest("request"), result.Read(r.dir, nil).HasRequest("other")}
	r.save("later")
	if got = append(got, result.Read(r.dir, nil).HasRequest("request")); !slices.Equal(got, []bool{true, false, false}) {
		t.Errorf("got %v, want only the first", got)
	}
}
