package grid

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"mp/internal/exitcode"
	"mp/internal/jobstate"
)

// States of a run, besides jobstate.Done and jobstate.Failed. On a cluster, a run that is not missing or trained has the state of its job.
const (
	StateMissing    = "missing"
	StateUnfinished = "unfinished"
	StateTrained    = "trained" // attacks are missing
)

// Result is the state of a grid.
type Result struct {
	Grid    string      `json:"grid"`
	Attacks []string    `json:"attacks"` // the flags of each attack of any run
	Runs    []RunStatus `json:"runs"`
}

// RunStatus is the state of one run.
type RunStatus struct {
	Name      string            `json:"name"`
	Values    map[string]string `json:"values"` // those that the grid sets
	State     string            `json:"state"`
	Attacks   int               `json:"attacks"`             // number of finished ones
	Job       string            `json:"job,omitempty"`       // on a cluster
	Directory string            `json:"directory,omitempty"` // of a local run
	Error     string            `json:"error,omitempty"`

	MissingAttacks int    `json:"missing_attacks,omitempty"`
	Stage          string `json:"stage,omitempty"`
	Parent         string `json:"parent,omitempty"` // the name of the run of an earlier stage
}

func (g *Grid) buildResult() *Result {
	r := &Result{Grid: g.name, Attacks: []string{}}
	for _, c := range g.cells {
		for _, a := range c.attacks {
			if text := a.describe(); !slices.Contains(r.Attacks, text) {
				r.Attacks = append(r.Attacks, text)
			}
		}
		c.status.MissingAttacks = len(c.attacks) - c.status.Attacks
		if c.parent != nil {
			c.status.Parent = c.parent.status.Name
		}
		r.Runs = append(r.Runs, c.status)
	}
	return r
}

// recordError marks c as failed, unless err is nil or follows from an interruption.
func (c *cell) recordError(ctx context.Context, out io.Writer, err error) {
	if err != nil && ctx.Err() == nil {
		c.status.State = jobstate.Failed
		c.status.Error = err.Error()
		fmt.Fprintln(out, "failed:", err)
	}
}

func (c *cell) newParentError() error {
	return fmt.Errorf("it needs %s, which has not finished", c.parent.status.Name)
}

// summarizeErrors returns the error of a grid that was interrupted or has failed runs.
func (g *Grid) summarizeErrors(ctx context.Context) error {
	var failures []string
	isComplete := true
	for _, c := range g.cells {
		isComplete = isComplete && c.status.State == jobstate.Done
		if c.status.Error != "" {
			failures = append(failures, c.status.Name+": "+c.status.Error)
		}
	}
	switch {
	case ctx.Err() != nil && !isComplete:
		return exitcode.ErrDrained
	case failures != nil:
		return fmt.Errorf("%d of %d runs failed; repeat the command to retry them:\n  %s", len(failures), len(g.cells), strings.Join(failures, "\n  "))
	}
	return nil
}
