package report

import (
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"mp/internal/checkpoint"
)

// VerifyResult is the result of `mp verify`, which recomputes some of a run's updates and compares the results.
type VerifyResult struct {
	Run      string        `json:"run"`
	Passed   bool          `json:"holds"`
	Time     time.Time     `json:"time"`
	Version  string        `json:"version"` // of the program that verified
	Seconds  float64       `json:"seconds"`
	Updates  int           `json:"updates"`  // recomputed
	Recorded int           `json:"recorded"` // total updates of the run
	Checks   []VerifyCheck `json:"checks"`

	Segments  []string `json:"segments,omitempty"`  // where the run was resumed with other options, and with which
	Unchecked []string `json:"unchecked,omitempty"` // what could not be compared, and why
}

// VerifyCheck is the result of one check.
type VerifyCheck struct {
	Name     string   `json:"what"`
	Passed   bool     `json:"holds"`
	Seconds  float64  `json:"seconds,omitempty"`
	Problems []string `json:"problems,omitempty"`
}

// Rows returns the name, duration and result of each check, for display.
func (v VerifyResult) Rows() (rows [][]string) {
	for _, c := range v.Checks {
		took, result := "", "identical"
		if c.Seconds > 0 {
			took = strconv.FormatFloat(c.Seconds, 'f', 0, 64) + " s"
		}
		if !c.Passed {
			result = strings.Join(c.Problems, "; ")
		}
		rows = append(rows, []string{c.Name, took, result})
	}
	return rows
}

// addVerification adds the result of `mp verify` for each run that has one. An unreadable result is listed as
// missing. In the text, "replayed" means recomputed.
func (b *builder) addVerification() {
	for _, r := range b.runs {
		var v VerifyResult
		found, err := readJSON(filepath.Join(r.Directory, checkpoint.VerifyFile), &v)
		if err != nil {
			b.addMissing(r, "`%s` cannot be read: %v.", checkpoint.VerifyFile, err)
		}
		if !found || err != nil {
			continue
		}
		summary := "Replaying parts of the run gave bit-identical weights and metrics"
		if !v.Passed {
			summary = "Verification failed: the run's files are incomplete, or replaying parts of it gave different results"
		}
		b.add(paragraphf("%s%s. %d of %d updates were replayed by `mp verify` on %s.",
			summary, b.ofRun(r), v.Updates, v.Recorded, v.Time.UTC().Format("2006-01-02")))
		b.add(Table{Caption: "Verification checks" + b.ofRun(r) + ".",
			Columns: []Column{{"check", false}, {"time", true}, {"result", false}}, Rows: v.Rows()})
		for _, note := range v.Unchecked {
			b.add(paragraphf("Not checked: %s.", note))
		}
	}
}
