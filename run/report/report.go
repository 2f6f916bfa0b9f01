// Package report writes reports of runs: results, errors, attacks, comparisons, curves, attribution maps, options,
// and how to reproduce the run. It reads run directories and nothing else; results that need a network to
// compute come from package stored. A report names missing data and never invents them.
//
// It may import chart and metrics; it must never import a compute package (worker, ops, model), so that a report can
// be made on any machine. Start reading at Make, then Document; html.go and pdf.go render the same document.
package report

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"mp/internal/badinput"
	"mp/run/stored"
)

// ErrConfig is wrapped by errors about an invalid request. Retrying does not help.
var ErrConfig = badinput.New("invalid report request")

// Request specifies a report.
type Request struct {
	Runs    []Input   // at least one
	Created time.Time // date of the report
	Machine []Fact    // the program and machine that generate it
	Text    Text

	// The commands that reproduce the report repeat these.
	Dataset string // on which the runs were evaluated; empty: each run's own
	Flags   []Flag // of mp report

	// Portable omits this machine's paths to runs and datasets. Commands use relative paths
	// instead.
	Portable bool
}

// Input is a run directory, with the information that it does not contain.
type Input struct {
	Directory string
	Command   string   // trains the run again; may be empty
	Warnings  []string // warnings from computing the results, one sentence each
}

// Flag is a command-line flag, named without its dashes.
type Flag struct {
	Name       string
	Value      any
	ReportOnly bool // mp evaluate lacks it, or gives it another meaning
}

// Fact is a name and value for display.
type Fact struct{ Name, Value string }

// Make reads the runs and builds the document. Paths that are not runs are listed in the document
// and in the error, which wraps ErrConfig. The document is nil only if no path is a run.
func Make(r Request) (*Document, []*Run, error) {
	if len(r.Runs) == 0 {
		return nil, nil, fmt.Errorf("%w: specify at least one run directory", ErrConfig)
	}

	b := &builder{created: r.Created, machine: r.Machine, text: r.Text, commands: newCommands(r)}
	var bad []error
	for _, in := range r.Runs {
		in.Warnings = slices.Clone(in.Warnings) // do not append to the caller's slice
		run, err := newRun(in)                  // fails only if the path is not a readable run directory
		if err != nil {
			bad = append(bad, err)
			warning := fmt.Sprintf("%v.", err)
			if r.Portable {
				warning = stripAbsolutePaths(warning)
			}
			b.warnings = append(b.warnings, warning)
			continue
		}
		run.portable = r.Portable
		b.runs = append(b.runs, run)
	}
	if len(b.runs) == 0 {
		return nil, nil, errors.Join(bad...)
	}

	labels := stored.LabelRuns(listSources(b.runs...))
	for _, r := range b.runs {
		r.Name = labels[r.source]
	}

	requested := b.runs
	b.putBaselineFirst()
	return b.build(), requested, errors.Join(bad...)
}
