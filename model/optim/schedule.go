package optim

import (
	"cmp"
	"fmt"
	"math"
	"slices"
)

// ScheduleConfig describes a schedule in epochs, which may be fractional.
type ScheduleConfig struct {
	Kind   string  // "cosine", "linear", "one-cycle", "constant", "step" or "triangular"
	Base   float64 // the highest rate
	Warmup float64
	Epochs int
	Steps  int // updates per epoch

	// Clock says where update t evaluates the schedule. "step" or empty: at t. "ahead": at t+1. "epoch": at its epoch, as a scheduler
	// that is stepped once per epoch. "interpolated": linearly between its epoch and the next.
	Clock string

	First, Last float64   // rates at the start of the warm-up and at the end of the cosine; 0: the course's
	Milestones  []float64 // step: the rate is multiplied by Factor at each
	Factor      float64

	MaxMomentum, MinMomentum float64 // one-cycle, triangular: MinMomentum above 0 is the momentum at the highest rate
}

// Schedule is the learning rate and the momentum of each update of a run. It is pure arithmetic: the same on every worker, and a
// resumed run asks for any step.
type Schedule struct {
	config ScheduleConfig
	Warmup int // updates of warm-up, W
	Total  int // updates of the run, T
	Start  int // updates before the schedule, see After
}

// finalRate is where the cosine ends (the reference's).
const finalRate = 1e-8

// The one-cycle policy's defaults in PyTorch: the first rate is base/25, the last one 10,000 times smaller.
const (
	cycleStart = 25
	cycleEnd   = 1e4
)

// NewSchedule checks a configuration.
func NewSchedule(c ScheduleConfig) (Schedule, error) {
	s := Schedule{config: c, Warmup: int(math.Round(c.Warmup * float64(c.Steps))), Total: c.Epochs * c.Steps}
	switch {
	case !slices.Contains([]string{"cosine", "linear", "one-cycle", "constant", "step", "triangular"}, c.Kind):
		return Schedule{}, fmt.Errorf("learning rate schedule %q: choose cosine, linear, one-cycle, constant, step or triangular", c.Kind)
	case s.Total <= 0:
		return Schedule{}, fmt.Errorf("learning rate schedule: %d epochs of %d updates: both must be at least 1", c.Epochs, c.Steps)
	case s.Warmup < 0 || s.Warmup > s.Total:
		return Schedule{}, fmt.Errorf("learning rate schedule: warm-up of %d updates does not fit in %d", s.Warmup, s.Total)
	}
	return s, nil
}

// After returns the schedule compressed into the updates that follow the first n, which have rate 0.
func (s Schedule) After(n int) Schedule {
	s.Start, s.Total, s.Warmup = n, s.Total-n, min(s.Warmup, s.Total-n)
	return s
}

// Rate is the learning rate of update t, counted from 0 over the whole run, t < Total.
func (s Schedule) Rate(t int) float64 {
	if s.Start > 0 && (t < s.Start || s.Total == 0) {
		return 0
	}
	return s.sample(t, s.config.rate)
}

// Momentum is the momentum of update t. It moves against the rate, as with cycle_momentum in PyTorch.
func (s Schedule) Momentum(t int) float64 {
	c := s.config
	if c.MinMomentum == 0 || t < s.Start || s.Total == 0 {
		return c.MaxMomentum
	}
	return s.sample(t, func(p point) float64 { return c.cycle(p, c.MaxMomentum, c.MinMomentum, c.MaxMomentum) })
}

// point is a position t in a schedule with a warm-up and a total length, all in updates or all in epochs.
type point struct {
	t, warmup, total float64
	perEpoch, start  float64 // of these units in an epoch, and before the schedule
}

// sample evaluates a curve for update t by the schedule's clock.
func (s Schedule) sample(t int, curve func(point) float64) float64 {
	c := s.config
	epoch := func(n int) float64 { return curve(point{float64(n), c.Warmup, float64(c.Epochs), 1, 0}) }
	switch n := t / c.Steps; c.Clock {
	case "epoch":
		return epoch(n)
	case "interpolated":
		return epoch(n) + (epoch(n+1)-epoch(n))*float64(t%c.Steps)/float64(c.Steps)
	case "ahead":
		t++
	}
	p := point{float64(t - s.Start), float64(s.Warmup), float64(s.Total), float64(c.Steps), float64(s.Start)}
	if c.Kind == "triangular" { // its peak may lie between two updates
		p.warmup = min(c.Warmup*p.perEpoch, p.total)
	}
	return curve(p)
}

// rate is the learning rate at t of T, with warm-up W.
//
// cosine is the reference's table: t*Base/(W-1) for t < W, so that the first update has rate 0 and the last of warm-up
// Base; from W on, 1e-8 + (Base-1e-8)*(1+cos(pi*(t-W)/(T-W)))/2, which reaches 1e-8 at T, the end of the last epoch.
// After the same warm-up, constant stays at Base, linear falls to 0 at T, and step is PyTorch's MultiStepLR. With First, or in epochs, the
// warm-up reaches Base at W, as timm's. one-cycle goes up from Base/25 and down to Base/250,000.
func (c ScheduleConfig) rate(p point) float64 {
	switch {
	case c.Kind == "one-cycle":
		return c.cycle(p, c.Base/cycleStart, c.Base, c.Base/cycleStart/cycleEnd)
	case c.Kind == "triangular":
		return c.cycle(p, 0, c.Base, 0)
	case p.t < p.warmup && (c.First > 0 || c.Clock == "epoch" || c.Clock == "interpolated"):
		return c.First + (c.Base-c.First)*p.t/p.warmup
	case p.t < p.warmup && p.warmup == 1:
		return 0
	case p.t < p.warmup:
		return c.Base * p.t / (p.warmup - 1)
	case c.Kind == "constant" || p.warmup == p.total:
		return c.Base
	case c.Kind == "linear":
		return c.Base * (p.total - p.t) / (p.total - p.warmup)
	case c.Kind == "step":
		rate := c.Base
		for _, m := range c.Milestones {
			if p.start+p.t >= math.Round(m*p.perEpoch) {
				rate *= c.Factor
			}
		}
		return rate
	}
	return anneal(c.Base, cmp.Or(c.Last, finalRate), (p.t-p.warmup)/(p.total-p.warmup))
}

// cycle goes from first to peak within the warm-up, and then to last: linearly as one cycle of PyTorch's CyclicLR, or along cosines as its
// OneCycleLR, which reaches both one step earlier.
func (c ScheduleConfig) cycle(p point, first, peak, last float64) float64 {
	top, end, move := max(p.warmup-1, 0), p.total-1, anneal
	if c.Kind == "triangular" {
		top, end, move = p.warmup, p.total, func(a, b, share float64) float64 { return a + (b-a)*share }
	}
	switch {
	case p.t < top:
		return move(first, peak, p.t/top)
	case top == end:
		return peak
	}
	return move(peak, last, min((p.t-top)/(end-top), 1))
}

// anneal goes from a at share 0 to b at share 1 along half a cosine.
func anneal(a, b, share float64) float64 {
	return b + (a-b)*(1+math.Cos(math.Pi*share))/2
}
