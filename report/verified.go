package report

import (
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"mp/checkpoint"
)

// Verdict is what `mp verify` found when it computed parts of a run again.
type Verdict struct {
	Run      string         `json:"run"`
	Holds    bool           `json:"holds"`
	Time     time.Time      `json:"time"`
	Version  string         `json:"version"` // of the program that verified
	Seconds  float64        `json:"seconds"`
	Updates  int            `json:"updates"`  // that were computed again
	Recorded int            `json:"recorded"` // updates of the run
	Checks   []VerdictCheck `json:"checks"`

	Segments  []string `json:"segments,omitempty"`  // where the run was resumed with other options, and with which
	Unchecked []string `json:"unchecked,omitempty"` // what could not be compared, and why
}

// VerdictCheck is one thing that was compared.
type VerdictCheck struct {
	What     string   `json:"what"`
	Holds    bool     `json:"holds"`
	Seconds  float64  `json:"seconds,omitempty"`
	Problems []string `json:"problems,omitempty"`
}

// Rows are the checks for people: what, and what was found.
func (v Verdict) Rows() (rows [][]string) {
	for _, c := range v.Checks {
		took, found := "", "identical"
		if c.Seconds > 0 {
			took = strconv.FormatFloat(c.Seconds, 'f', 0, 64) + " s"
		}
		if !c.Holds {
			found = strings.Join(c.Problems, "; ")
		}
		rows = append(rows, []string{c.What, took, found})
	}
	return rows
}

// verified says whether the runs hold that `mp verify` has looked at.
func (b *builder) verified() {
	for _, r := range b.runs {
		var v Verdict
		found, err := readJSON(filepath.Join(r.Directory, checkpoint.VerdictFile), &v)
		if err != nil {
			b.lacks(r, "`%s` cannot be read: %v.", checkpoint.VerdictFile, err)
		}
		if !found || err != nil {
			continue
		}
		word := "Replaying parts of the run gave bit-identical weights and metrics"
		if !v.Holds {
			word = "Verification failed: the run's files are incomplete, or replaying parts of it gave different results"
		}
		b.add(prose("%s%s. %d of %d updates were replayed by `mp verify` on %s.", word, b.of(r), v.Updates, v.Recorded, v.Time.UTC().Format("2006-01-02")))
		b.add(Table{Caption: "Verification checks" + b.of(r) + ".", Columns: []Column{{"check", false}, {"time", true}, {"result", false}}, Rows: v.Rows()})
		for _, note := range v.Unchecked {
			b.add(prose("Not checked: %s.", note))
		}
	}
}
