package metrics

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// Coverage finds the gaps in a run's logs. The zero value is ready for use.
type Coverage struct {
	started  bool
	before   int  // epochs done before the logs begin, if the run resumes another
	resumed  bool // its first epoch may have begun there
	done     int  // epochs that the logs imply
	interval int  // most steps between two reported ones
	epochs   map[int]*covered
}

// covered is what is recorded of an epoch.
type covered struct {
	validated bool
	results   []string // of its validations
	steps     []int
	length    int // in steps
}

// Add notes an event. Only the order of start events matters.
func (c *Coverage) Add(e Event) {
	of := func(epoch, done int) *covered {
		if c.done = max(c.done, done); c.epochs == nil {
			c.epochs = map[int]*covered{}
		}
		if c.epochs[epoch] == nil {
			c.epochs[epoch] = &covered{}
		}
		return c.epochs[epoch]
	}
	switch {
	case e.Start != nil:
		var job struct {
			Resume   string
			Epochs   int
			Interval int `json:"print-freq"`
		}
		_ = json.Unmarshal(e.Start.Job, &job) // without it, steps are not checked
		if !c.started && job.Resume != "" {
			if c.resumed, c.before = true, e.Start.Update*job.Epochs/max(e.Start.Updates, 1); e.Start.From != nil {
				c.before = e.Start.From.Epoch
			}
		}
		c.started, c.interval = true, max(c.interval, job.Interval)
	case e.Step != nil:
		epoch := of(e.Step.Epoch, e.Step.Epoch-1)
		epoch.steps, epoch.length = append(epoch.steps, e.Step.Step), e.Step.Steps
	case e.Validation != nil:
		epoch := of(e.Validation.Epoch, e.Validation.Epoch)
		epoch.validated, epoch.results = true, append(epoch.results, e.Validation.result())
	}
}

// Done is the number of epochs that were completed according to the logs.
func (c *Coverage) Done() int { return c.done }

// Missing names the epochs up to done whose results are not recorded, such as "epochs 1 to 5, 8"; empty: none.
func (c *Coverage) Missing(done int) string {
	return c.name(done, func(_ int, e *covered) bool { return e == nil || !e.validated })
}

// Incomplete names the other epochs of which some reported steps are not recorded.
func (c *Coverage) Incomplete() string {
	return c.name(c.done+1, func(epoch int, e *covered) bool {
		if e == nil || c.interval == 0 || !e.validated && epoch <= c.done {
			return false
		}
		steps, first := slices.Clone(e.steps), c.resumed && epoch == c.before+1
		if !first {
			steps = append(steps, 0)
		}
		slices.Sort(steps)
		for i := 1; i < len(steps); i++ {
			if steps[i]-steps[i-1] > c.interval {
				return true
			}
		}
		return e.validated && !(first && len(steps) == 0) && !slices.Contains(e.steps, e.length)
	})
}

func (c *Coverage) name(last int, chosen func(int, *covered) bool) string {
	var ranges []string
	word, last := "epoch ", min(last, c.before+1<<20) // a damaged log may claim any number
	for from := c.before + 1; from <= last; from++ {
		to := from
		for ; to <= last && chosen(to, c.epochs[to]); to++ {
		}
		if to == from+1 {
			ranges = append(ranges, fmt.Sprint(from))
		} else if to > from {
			word, ranges = "epochs ", append(ranges, fmt.Sprintf("%d to %d", from, to-1))
		}
		from = to
	}
	if len(ranges) == 0 {
		return ""
	} else if len(ranges) > 1 {
		word = "epochs "
	}
	return word + strings.Join(ranges, ", ")
}
