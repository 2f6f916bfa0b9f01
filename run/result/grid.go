package result

import (
	"regexp"
	"slices"
	"strings"
)

// GridPlan records what a grid's file specified when the grid was run. Each run has its own copy, and the newest among
// them decides which runs are current.
type GridPlan struct {
	Runs []string `json:"runs"` // the names of the grid's runs

	// The other fields describe the run that stores the plan.
	IsSuperseded bool     `json:"superseded,omitempty"`  // it is none of Runs, even if it has such a name
	MethodCode   string   `json:"method_code,omitempty"` // job.Spec.MethodCode of today's source, which has the run's trace
	Attacks      []string `json:"attacks,omitempty"`     // the flags of each attack that the file specifies
	Requests     []string `json:"requests"`              // the Record.Request of each; "" until its inputs have been read
}

// Equal reports whether two plans have the same content. p may be nil.
func (p *GridPlan) Equal(other GridPlan) bool {
	if p == nil || p.IsSuperseded != other.IsSuperseded || p.MethodCode != other.MethodCode {
		return false
	}
	return slices.Equal(p.Runs, other.Runs) && slices.Equal(p.Attacks, other.Attacks) && slices.Equal(p.Requests, other.Requests)
}

// GridRun identifies a run of a grid. It omits the labels in the run's name, which change when an axis is added.
type GridRun struct{ Grid, ID string }

var gridRunName = regexp.MustCompile(`^(.+?)--(?:.*-)?([0-9a-f]{8})$`)

// ParseGridRun parses a name of the form GRID--LABELS-ID. The result is zero for any other name.
func ParseGridRun(name string) GridRun {
	parts := gridRunName.FindStringSubmatch(name)
	if parts == nil {
		return GridRun{}
	}
	return GridRun{Grid: parts[1], ID: parts[2]}
}

// TrimGridID returns the name of a grid's run without its ID, and any other name unchanged.
func TrimGridID(name string) string {
	cell := ParseGridRun(name)
	short := strings.TrimRight(strings.TrimSuffix(name, cell.ID), "-")
	if cell.ID == "" || short == cell.Grid { // the grid's name stands for all of its runs
		return name
	}
	return short
}
