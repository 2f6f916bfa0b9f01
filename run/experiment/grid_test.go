package experiment

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"mp/internal/lists"
	"mp/run/result"
)

func TestNewestGridPlanSelectsTheRuns(t *testing.T) {
	const old, kept, missing = "g--lr1-0000000a", "g--lr2-0000000b", "g--lr3-0000000c"
	parent := t.TempDir()
	for i, plan := range []result.GridPlan{{Runs: []string{old}}, {Runs: []string{kept, missing}}} {
		name := plan.Runs[0]
		r := newTestRun(t, parent, name, "name: "+name+", lr: 0."+name[5:6])
		check(t, result.Record{Time: time.Unix(int64(1+i), 0), Grid: &plan}.Write(r.dir))
	}

	for _, c := range []struct {
		name, selectors                 string
		counted, superseded, notTrained []string
	}{
		{"all runs", "", []string{kept}, []string{old}, []string{missing}},
		{"grid", "g", []string{kept}, []string{old}, []string{missing}},
		{"folder", parent, []string{kept}, []string{old}, []string{missing}},
		{"pattern", "g--lr[12]*", []string{kept}, []string{old}, nil},
		{"one run", kept, []string{kept}, nil, nil},
		{"superseded run by name", old + " " + kept, []string{old, kept}, nil, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			selectors := strings.Fields(c.selectors)
			table := readTable(t, parent, Config{Selectors: selectors}, selectors...)
			formatName := func(e ExcludedRun) string { return filepath.Base(e.Run) }
			if got := lists.Map(table.Rows, func(r Row) string { return filepath.Base(r.Runs[0].Run) }); !slices.Equal(got, c.counted) {
				t.Errorf("counted %v, want %v", got, c.counted)
			}
			if got := lists.Map(table.Superseded, formatName); !slices.Equal(got, c.superseded) {
				t.Errorf("superseded %v, want %v", got, c.superseded)
			}
			if got := lists.Map(table.Excluded, formatName); !slices.Equal(got, c.notTrained) {
				t.Errorf("excluded %v, want %v", got, c.notTrained)
			}
		})
	}
}

func TestLaTeXKeepsOnlyTheUsersNames(t *testing.T) {
	for labels, want := range map[[2]string]bool{{"Baseline", "Ours"}: true, {"lr0.1", "lr0.2"}: false} {
		parent := t.TempDir()
		for i, label := range labels {
			name := fmt.Sprintf("g--%s-0000000%d", label, i)
			newTestRun(t, parent, name, fmt.Sprintf("name: %s, lr: 0.%d", name, i+1))
		}
		text, err := readTable(t, parent, Config{}).Encode("latex")
		check(t, err)
		if got := strings.Contains(text, "\n"+labels[1]+" & "); got != want {
			t.Errorf("a row starts with %s: %t, want %t:\n%s", labels[1], got, want, text)
		}
	}
}

func TestEpsHasFewDigits(t *testing.T) {
	parent := t.TempDir()
	newTestRun(t, parent, "a", "").attack(half, fmt.Sprint(8./255), fmt.Sprint(4./255/0.226))
	if got := readTable(t, parent, Config{}).Rows[0].Threat; got != "linf 0.0694083 at 32 px" {
		t.Errorf("got %s", got)
	}
}
