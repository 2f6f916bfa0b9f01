package metrics

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"mp/internal/job"
)

// Coverage tracks which epochs and steps a run's logs contain, in order to find gaps. The zero value is ready for
// use.
type Coverage struct {
	started     bool     // a start event has been added
	priorEpochs int      // epochs done before the logs begin, if the run resumes another
	resumed     bool     // the first epoch may have started in the other run
	done        int      // epochs that the logs imply
	interval    int      // maximum number of steps between logged steps
	probe       job.Spec // the options that decide how many steps a linear probe replaces
	epochs      map[int]*epochRecords
}

// epochRecords lists what the logs contain of one epoch.
type epochRecords struct {
	validated bool
	results   []string // update, top-1 and loss of each validation of the epoch, as text
	steps     []int
	length    int // in steps
}

// Add notes the epoch and step that an event covers. Only the order of start events matters.
func (c *Coverage) Add(e Event) {
	recordsOf := func(epoch, done int) *epochRecords {
		if c.done = max(c.done, done); c.epochs == nil {
			c.epochs = map[int]*epochRecords{}
		}
		if c.epochs[epoch] == nil {
			c.epochs[epoch] = &epochRecords{}
		}
		return c.epochs[epoch]
	}
	switch {
	case e.Start != nil:
		var options struct {
			Resume      string
			Epochs      int
			Interval    int  `json:"print-freq"`
			LinearProbe bool `json:"linear-probe"`
			BatchSize   int  `json:"batch-size"`
		}
		_ = json.Unmarshal(e.Start.Job, &options) // without it, steps are not checked
		if !c.started && options.Resume != "" {   // Start.From is the checkpoint that the run resumes
			if c.resumed, c.priorEpochs = true, e.Start.Update*options.Epochs/max(e.Start.Updates, 1); e.Start.From != nil {
				c.priorEpochs = e.Start.From.Epoch
			}
		}
		if e.Start.Update == 0 && options.BatchSize > 0 {
			c.probe = job.Spec{LinearProbe: options.LinearProbe, BatchSize: options.BatchSize}
		}
		c.started, c.interval = true, max(c.interval, options.Interval)
	case e.Step != nil:
		epoch := recordsOf(e.Step.Epoch, e.Step.Epoch-1)
		epoch.steps, epoch.length = append(epoch.steps, e.Step.Step), e.Step.Steps
	case e.Validation != nil:
		epoch := recordsOf(e.Validation.Epoch, e.Validation.Epoch)
		epoch.validated, epoch.results = true, append(epoch.results, e.Validation.resultKey())
		if e.Validation.Epoch == 1 && epoch.length == 0 { // after a linear probe, it may have no logged step
			epoch.length = e.Validation.Update
		}
	}
}

// Done is the number of epochs that were completed according to the logs.
func (c *Coverage) Done() int { return c.done }

// Missing lists the epochs up to done that have no validation, such as "epochs 1 to 5, 8", or
// returns "".
func (c *Coverage) Missing(done int) string {
	return c.formatEpochs(done, func(_ int, e *epochRecords) bool { return e == nil || !e.validated })
}

// Incomplete lists the epochs that lack some of their logged steps, in the format of Missing. It omits those that
// Missing lists.
func (c *Coverage) Incomplete() string {
	return c.formatEpochs(c.done+1, func(epoch int, e *epochRecords) bool {
		if e == nil || c.interval == 0 {
			return false
		}
		if !e.validated && epoch <= c.done { // listed by Missing
			return false
		}
		steps, first := slices.Clone(e.steps), c.resumed && epoch == c.priorEpochs+1
		probed := 0 // steps that a linear probe replaces, which are not logged
		if epoch == 1 {
			probed = c.probe.ProbeSteps(e.length)
		}
		if !first {
			steps = append(steps, probed)
		}
		slices.Sort(steps)
		for i := 1; i < len(steps); i++ {
			if steps[i]-steps[i-1] > c.interval {
				return true
			}
		}
		onlyValidatedHere := first && len(steps) == 0
		onlyProbed := probed > 0 && probed == e.length
		return e.validated && !onlyValidatedHere && !onlyProbed && !slices.Contains(e.steps, e.length)
	})
}

// formatEpochs formats the ranges of epochs up to last for which chosen returns true.
func (c *Coverage) formatEpochs(last int, chosen func(int, *epochRecords) bool) string {
	var ranges []string
	prefix, last := "epoch ", min(last, c.priorEpochs+1<<20) // a corrupt log may claim any number
	for from := c.priorEpochs + 1; from <= last; from++ {
		to := from
		for ; to <= last && chosen(to, c.epochs[to]); to++ {
		}
		if to == from+1 {
			ranges = append(ranges, fmt.Sprint(from))
		} else if to > from {
			prefix, ranges = "epochs ", append(ranges, fmt.Sprintf("%d to %d", from, to-1))
		}
		from = to
	}
	if len(ranges) == 0 {
		return ""
	} else if len(ranges) > 1 {
		prefix = "epochs "
	}
	return prefix + strings.Join(ranges, ", ")
}
