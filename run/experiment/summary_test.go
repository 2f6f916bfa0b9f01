package experiment

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/run/result"
	"mp/run/stored"
)

func readSummaries(t *testing.T, parent string) map[string]Summary {
	t.Helper()
	runs, _, err := stored.ReadLocal(parent, nil)
	check(t, err)
	return Summarize(runs)
}

func TestListPrefersTheCompleteValidationSplit(t *testing.T) {
	for name, changes := range map[string][]string{
		"training images": {`"val"`, `"train"`, "first", "other"},
		"sample":          {`"val"`, `"val","split_images":10`, `"images":10`, `"images":9`, "first", "other"},
	} {
		t.Run(name, func(t *testing.T) {
			runs := t.TempDir()
			a := newTestRun(t, runs, "a", "")
			a.attack(half)
			a.attack(half, changes...)
			newTestRun(t, runs, "b", "seed: 1").attack(half, changes...)

			if got := readSummaries(t, runs)[a.dir].Robust[0].Images; got != "10 of val" {
				t.Errorf("got %s, want 10 of val", got)
			}
		})
	}
}

func TestListPrefersAFullAttackOnASampleToAWeakenedOne(t *testing.T) {
	for _, weakening := range []string{`"goal":"cat"`, `"goal":"untargeted","surrogate_sha256":"other"`} {
		runs := t.TempDir()
		a := newTestRun(t, runs, "a", "")
		a.attack(half, `"goal":"untargeted"`, weakening)
		a.attack(half, `"val"`, `"val","split_images":10`, `"images":10`, `"images":9`, "first", "other")

		if got := readSummaries(t, runs)[a.dir].Robust[0].Images; !strings.HasPrefix(got, "9 of val") {
			t.Errorf("%s: got %s, want 9 of val", weakening, got)
		}
	}
}

func TestListPrefersAStrongAttackOnALargeSample(t *testing.T) {
	measure := func(images int, robust float64) []measurement {
		var a stored.Attack
		a.Images = images
		a.Settings = result.Settings{"split": []byte(`"val"`), "split_images": []byte("5000")}
		return []measurement{{WorstCase: stored.WorstCase{Robust: robust, Attacks: []stored.Attack{a}}, run: &stored.Run{}}}
	}
	sets := [][]measurement{measure(12, 0), measure(5000, 50), measure(1000, 10)}
	sortForList(sets)
	if got := sets[0][0].Attacks[0].Images; got != 1000 {
		t.Errorf("got the attack on %d images, want 1000", got)
	}
}

func TestListPrefersASharedThreatModelToAUnion(t *testing.T) {
	runs := t.TempDir()
	a := newTestRun(t, runs, "a", "")
	a.requestUnion()
	a.attack(half)
	a.attack(half, "linf", "l2")
	if got := readSummaries(t, runs)[a.dir].Robust[0].Threat; !strings.HasPrefix(got, unionTitle) {
		t.Errorf("alone: got %s, want the union", got)
	}

	newTestRun(t, runs, "b", "seed: 1").attack(half, "pgd", "square", "first", "other")
	if got := readSummaries(t, runs)[a.dir].Robust[0].Threat; !strings.HasPrefix(got, "linf") {
		t.Errorf("got %s, want linf", got)
	}
}

func TestListMarksAFigureWithWarnings(t *testing.T) {
	for warnings, want := range map[string]bool{`[]`: false, `["weak attack"]`: true} {
		runs := t.TempDir()
		a := newTestRun(t, runs, "a", "")
		a.attack(half, `"diagnostics"`, `"warnings":`+warnings+`,"diagnostics"`)

		var legend Legend
		cell := legend.FormatRobust(readSummaries(t, runs)[a.dir].Robust)
		for _, text := range []string{cell, strings.Join(legend.ListLines(), "\n")} {
			if strings.Contains(text, warningMark) != want {
				t.Errorf("with the warnings %s: got %q", warnings, text)
			}
		}
	}
}

func TestListCountsUnreadableResults(t *testing.T) {
	runs := t.TempDir()
	a := newTestRun(t, runs, "a", "")
	a.attack(half)
	records, _ := filepath.Glob(filepath.Join(a.dir, "*", "*.json"))
	if err := os.WriteFile(records[0], []byte("{"), 0o644); err != nil {
		t.Fatal(err)
	}
	if got := readSummaries(t, runs)[a.dir].UnreadableResults; got != 1 {
		t.Errorf("got %d unreadable results, want 1", got)
	}
}
