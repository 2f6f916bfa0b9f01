package experiment

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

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

func TestHeadline(t *testing.T) {
	const weak, strong = "1111111000", "1100000000"
	sample := []string{`"images":10`, `"images":9`, "first", "other"}
	l2 := []string{"linf", "l2"}
	named := func(name string, changes ...string) []string { return append(changes, "pgd", name) }
	type attack struct {
		correct string
		changes []string
	}
	for name, c := range map[string]struct {
		options string
		attacks []attack
		want    string
	}{
		"stronger attack on a sample": {"", []attack{{strong, named("fast", sample...)}, {weak, named("fgsm")}}, "88.9 22.2 fast (steps 20)"},
		"stronger attack, higher":     {"", []attack{{weak, named("fast", sample...)}, {strong, nil}}, "88.9 77.8 fast (steps 20)"},
		"more steps":                  {"", []attack{{half, append(sample, ":20", ":99")}, {weak, nil}}, "88.9 55.6 pgd (steps 99)"},
		"more images":                 {"", []attack{{strong, sample}, {half, nil}}, "80.0 50.0 pgd (steps 20)"},
		"best weights":                {"", []attack{{strong, []string{`"best"`, `"last"`}}, {half, nil}}, "80.0 50.0 pgd (steps 20)"},
		"lowest threat model":         {"", []attack{{strong, l2}, {half, nil}}, "80.0 20.0 pgd (steps 20)"},
		"threat model of training":    {"adversarial: pgd, adv-eps: 8/255", []attack{{strong, l2}, {half, nil}}, "80.0 50.0 pgd (steps 20)"},
		"weak attack on that":         {"adversarial: pgd, adv-eps: 8/255", []attack{{strong, l2}, {half, named("fgsm")}}, "80.0 20.0 pgd (steps 20)"},
		"nfgsm":                       {"", []attack{{strong, named("nfgsm")}, {half, named("fgsm")}}, "80.0 50.0 fgsm (steps 20)"},
	} {
		t.Run(name, func(t *testing.T) {
			runs := t.TempDir()
			r := newTestRun(t, runs, "a", c.options)
			partner := newTestRun(t, runs, "b", "seed: 1")
			for i, a := range c.attacks {
				r.attack(a.correct, a.changes...)
				if i == 0 {
					partner.attack(a.correct, a.changes...)
				}
			}
			first := readSummaries(t, runs)[r.dir].Robust[0]
			if got := fmt.Sprintf("%.1f %.1f %s", first.Clean, first.Top1, first.Attacks); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
		})
	}
}

func TestWeakerAttackNeverRaisesTheHeadline(t *testing.T) {
	strongestFirst := []string{"autoattack", "fast", "apgd-ce", "pgd", "square", "fgsm"}
	variants := [][]string{nil, {"linf", "l2"}, {`"best"`, `"last"`}, {`"images":10`, `"images":9`, "first", "other"}, {"fp32", "bf16"}}
	for seed := range uint64(8) {
		random := rand.New(rand.NewPCG(seed, 0))
		runs := t.TempDir()
		r := newTestRun(t, runs, "a", "adversarial: pgd, adv-eps: 8/255")
		lowest := 100.
		for _, name := range strongestFirst {
			changes := slices.Concat(variants[random.IntN(len(variants))], variants[random.IntN(len(variants))], []string{"pgd", name})
			r.attack(fmt.Sprintf("%010b", random.IntN(1024)), changes...)
			got := readSummaries(t, runs)[r.dir].Robust[0].Top1
			if got > lowest {
				t.Fatalf("seed %d: %v raises the headline from %.1f to %.1f", seed, changes, lowest, got)
			}
			lowest = got
		}
	}
}

func TestCrippledAttackDoesNotOutrankASingleStep(t *testing.T) {
	for _, change := range [][]string{
		{`"steps":20`, `"steps":1`},
		{`"attack":"pgd"`, `"attack":"pgd","warnings":["eps out of reach: 1 %"]`},
	} {
		runs := t.TempDir()
		r := newTestRun(t, runs, "a", "")
		r.attack("1100000000", "pgd", "fgsm", `"steps":20`, `"steps":1`)
		r.attack("1111111110", append(change, "first", "other")...)
		if got := readSummaries(t, runs)[r.dir].Robust[0].Top1; got != 20 {
			t.Errorf("pgd with %s gives the headline %.1f, want 20 as with fgsm", change[1], got)
		}
	}
}

func TestHeadlineIsAUnion(t *testing.T) {
	runs := t.TempDir()
	a := newTestRun(t, runs, "a", "")
	a.requestUnion()
	a.attack(half)
	a.attack(half, "linf", "l2")
	if got := readSummaries(t, runs)[a.dir].Robust[0].Threat; !strings.HasPrefix(got, unionTitle) {
		t.Errorf("got %s, want the union", got)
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
