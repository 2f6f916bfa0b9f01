package drill

import (
	"encoding/json"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"
	"time"

	"mp/cmd/cli"
	"mp/internal/protocol/client"
	"mp/internal/quantity"
)

// drillResult is the outcome of one drill.
type drillResult struct {
	Drill        string       `json:"drill"`
	Number       int          `json:"number"`
	Passed       bool         `json:"held"`
	SkipReason   string       `json:"not_run,omitempty"` // why the drill was skipped
	Seconds      float64      `json:"seconds"`           // duration of the drill
	Detect       float64      `json:"detect_seconds"`    // longest time to detect a fault; 0: none was detected
	Recover      float64      `json:"recover_seconds"`   // longest time to the next step; 0: no fault interrupted training
	Steps        uint64       `json:"steps"`             // committed
	Lost         uint64       `json:"samples_lost"`
	Repeated     uint64       `json:"samples_repeated"`
	BitIdentical bool         `json:"same_bits"` // the weights and optimizer state equal those of a run without faults
	Error        string       `json:"error,omitempty"`
	Checks       []drillCheck `json:"checks"`
}

// drillCheck is the outcome of one assertion.
type drillCheck struct {
	What   string `json:"what"`
	Got    string `json:"got"`
	Want   string `json:"want"`
	Passed bool   `json:"held"`
}

// drillReport is the JSON output of `mp drill`.
type drillReport struct {
	Time    time.Time     `json:"time"`
	TLS     bool          `json:"tls"`
	Network float64       `json:"network_mbit,omitempty"` // of --network
	Cores   int           `json:"cores"`
	Load    float64       `json:"load"` // highest one-minute load average of the machine
	Passed  int           `json:"held"`
	Failed  int           `json:"failed"`
	Skipped int           `json:"not_run"`
	Seconds float64       `json:"seconds"`
	Drills  []drillResult `json:"drills"`
}

func newDrillReport(o drillOptions) *drillReport {
	return &drillReport{
		Time: time.Now(), TLS: o.TLS == client.TLSOn, Network: o.mbit, Cores: runtime.NumCPU(), Load: loadAverage(), Drills: []drillResult{},
	}
}

// loadAverage returns the machine's one-minute load average, or 0 if it is unavailable.
func loadAverage() float64 {
	text, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return 0
	}
	field, _, _ := strings.Cut(string(text), " ")
	x, _ := strconv.ParseFloat(field, 64)
	return x
}

// add appends a drill's result and updates the totals.
func (r *drillReport) add(v drillResult) {
	r.Drills = append(r.Drills, v)
	r.Load, r.Seconds = max(r.Load, loadAverage()), time.Since(r.Time).Seconds()
	switch {
	case v.SkipReason != "":
		r.Skipped++
	case v.Passed:
		r.Passed++
	default:
		r.Failed++
	}
}

// failures returns the names of the drills that failed.
func (r *drillReport) failures() []string {
	var names []string
	for _, v := range r.Drills {
		if !v.Passed && v.SkipReason == "" {
			names = append(names, v.Drill)
		}
	}
	return names
}

// Write writes the report as JSON. It does nothing if path is empty.
func (r *drillReport) Write(path string) error {
	if path == "" {
		return nil
	}
	text, err := json.MarshalIndent(r, "", "  ")
	if err == nil {
		err = os.WriteFile(path, append(text, '\n'), 0o644)
	}
	if err != nil {
		return fmt.Errorf("write the results to %s: %w", path, err)
	}
	return nil
}

// print prints a row for each drill.
func (r *drillReport) print(e *cli.Env) error {
	var rows [][]string
	for _, v := range r.Drills {
		rows = append(rows, v.row())
	}
	// ">" is a right-aligned column without a title. "detected" and "next step" are the longest
	// times after a fault. "lost, repeated" counts samples. "weights" compares with a run without
	// faults.
	header := []string{">", "drill", "result", "detected", "next step", "steps", "lost, repeated", "weights", "duration"}
	if err := cli.WriteTable(e.Stdout, header, rows); err != nil {
		return err
	}
	tls := "without TLS"
	if r.TLS {
		tls = "with TLS"
	}
	_, err := fmt.Fprintf(e.Stdout, "%d passed, %d failed, %d skipped, in %s %s; %s, load average up to %.1f\n",
		r.Passed, r.Failed, r.Skipped, quantity.FormatDuration(seconds(r.Seconds)), tls, quantity.Count(r.Cores, "core", "cores"), r.Load)
	return err
}

func (v drillResult) status() string {
	switch {
	case v.SkipReason != "":
		return "skipped"
	case v.Passed:
		return "passed"
	}
	return "FAILED"
}

// row returns the drill's cells in the summary table.
func (v drillResult) row() []string {
	row := []string{strconv.Itoa(v.Number), v.Drill, v.status(), "-", "-", "-", "-", "-", quantity.FormatDuration(seconds(v.Seconds))}
	if v.SkipReason != "" {
		return row
	}
	if v.Detect > 0 {
		row[3] = quantity.FormatDuration(seconds(v.Detect))
	}
	if v.Recover > 0 {
		row[4] = quantity.FormatDuration(seconds(v.Recover))
	}
	if v.Steps == 0 { // the drill stopped before it compared the results
		return row
	}
	row[5], row[6], row[7] = quantity.Thousands(v.Steps), fmt.Sprintf("%d, %d", v.Lost, v.Repeated), "DIFFERENT"
	if v.BitIdentical {
		row[7] = "same"
	}
	return row
}

// format renders the result as a table of its checks.
func (v drillResult) format() string {
	var b strings.Builder
	if v.SkipReason != "" {
		fmt.Fprintf(&b, "  %s: skipped: %s\n\n", v.Drill, v.SkipReason)
		return b.String()
	}
	var rows [][]string
	for _, c := range v.Checks {
		mark := "passed"
		if !c.Passed {
			mark = "FAILED"
		}
		rows = append(rows, []string{"  " + mark, cli.WrapText(c.What, 60), cli.WrapText(c.Got, 50), cli.WrapText(c.Want, 40)})
	}
	_ = cli.WriteTable(&b, []string{"", "check", "got", "want"}, rows)
	fmt.Fprintf(&b, "  %s: %s in %s", v.Drill, v.status(), quantity.FormatDuration(seconds(v.Seconds)))
	if v.Error != "" {
		fmt.Fprintf(&b, ": %s", v.Error)
	}
	b.WriteString("\n\n")
	return b.String()
}
