package drill

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"mp/protocol/client"
	"mp/run/job"
)

func TestChooseDrillsByName(t *testing.T) {
	all, err := Choose([]string{"all"})
	if err != nil {
		t.Fatal(err)
	}
	names := map[string]bool{}
	last := 0
	for _, d := range all {
		incomplete := d.Description == "" || d.run == nil
		if names[d.Name] || incomplete || d.Number < last {
			t.Errorf("drill %d %q is duplicated, out of order, or lacks a description or function", d.Number, d.Name)
		}
		names[d.Name], last = true, d.Number
		if one, err := Choose([]string{d.Name}); err != nil || len(one) != 1 || one[0].Number != d.Number {
			t.Errorf("drill %q chosen by name: %v, %v", d.Name, one, err)
		}
	}
	for row := 1; row <= 30; row++ { // 29 is the soak test
		if row == 29 {
			continue
		}
		if d := countWithNumber(all, row); d == 0 {
			t.Errorf("no drill has number %d", row)
		}
	}
	if _, err := Choose([]string{"kill", "flood"}); !errors.Is(err, job.ErrConfig) {
		t.Errorf("an unknown name gives %v, want ErrConfig", err)
	}
}

// countWithNumber counts the drills that have a number.
func countWithNumber(all []Drill, number int) int {
	n := 0
	for _, d := range all {
		if d.Number == number {
			n++
		}
	}
	return n
}

func TestReportCountsResults(t *testing.T) {
	r := newReport(Options{TLS: client.TLSOn})
	r.add(Result{Drill: "kill", Passed: true, BitIdentical: true, Steps: 1200, Detect: 0.05, Recover: 1.5})
	r.add(Result{Drill: "cut", Error: "hung"})
	r.add(Result{Drill: "loss", SkipReason: "no root"})
	countsMatch := r.Passed == 1 && r.Failed == 1 && r.Skipped == 1
	if !countsMatch || !slices.Equal(r.Failures(), []string{"cut"}) || !r.TLS {
		t.Errorf("got %+v, want one passed, one skipped and cut failed, with TLS", r)
	}
	path := filepath.Join(t.TempDir(), "drills.json")
	if err := r.Write(path); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var again Report
	if err := json.Unmarshal(text, &again); err != nil || len(again.Drills) != 3 || again.Drills[0].Recover != 1.5 {
		t.Errorf("read back: %v, %+v", err, again)
	}
	if err := r.Write(t.TempDir()); err == nil {
		t.Error("writing to a directory succeeded, want an error")
	}
}
