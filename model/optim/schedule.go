package optim

import (
	"cmp"
	"fmt"
	"math"
	"slices"
)

// ScheduleConfig describes a learning rate schedule. Durations are in epochs and may be fractional.
type ScheduleConfig struct {
	Kind   string  // "cosine", "linear", "one-cycle", "constant", "step" or "triangular"
	Base   float64 // peak learning rate
	Warmup float64
	Epochs int
	Steps  int // updates per epoch

	// Clock selects the point at which update t evaluates the schedule:
	//
	//	"step" or empty  at t
	//	"ahead"          at t+1
	//	"epoch"          at the start of t's epoch, like a scheduler that is stepped once per epoch
	//	"interpolated"   linearly between t's epoch and the next
	Clock string

	First, Last float64   // learning rates at the start of warm-up and the end of the cosine; 0 means 0 and finalLR
	Milestones  []float64 // for Kind "step": epochs at which the learning rate is multiplied by Factor
	Factor      float64

	MaxMomentum, MinMomentum float64 // one-cycle, triangular: a positive MinMomentum is the momentum at the peak
}

// Schedule gives the learning rate and momentum of each update of a run. It is stateless, so all
// workers agree and a resumed run can start at any update.
type Schedule struct {
	config ScheduleConfig
	Warmup int // warm-up updates, W
	Total  int // updates in the run, T
	Start  int // updates before the schedule starts; see After
}

// finalLR is the learning rate at the end of the course's cosine schedule.
const finalLR = 1e-8

// The defaults of PyTorch's OneCycleLR: the initial learning rate is Base/25, and the final one is
// 10,000 times smaller.
const (
	oneCycleDivFactor      = 25
	oneCycleFinalDivFactor = 1e4
)

// NewSchedule validates c and returns its schedule.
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

// After returns the schedule compressed into the updates that follow the first n, whose learning
// rate is 0.
func (s Schedule) After(n int) Schedule {
	s.Start = n
	s.Total -= n
	s.Warmup = min(s.Warmup, s.Total)
	return s
}

// LR returns the learning rate of update t, counted from 0 over the entire run; t < Total.
func (s Schedule) LR(t int) float64 {
	hasStarted := t >= s.Start && s.Total != 0
	if s.Start > 0 && !hasStarted {
		return 0
	}
	return s.sample(t, s.config.lrAt)
}

// Momentum returns the momentum of update t. It cycles inversely to the learning rate, as with
// PyTorch's cycle_momentum.
func (s Schedule) Momentum(t int) float64 {
	c := s.config
	if c.MinMomentum == 0 || t < s.Start || s.Total == 0 {
		return c.MaxMomentum
	}
	return s.sample(t, func(p point) float64 { return c.cycle(p, c.MaxMomentum, c.MinMomentum, c.MaxMomentum) })
}

// point is a time t in a schedule, with the lengths of the warm-up and the schedule. All fields
// have the same unit, updates or epochs.
type point struct {
	t, warmup, total float64
	perEpoch, start  float64 // length of an epoch; offset of the schedule
}

// sample evaluates curve for update t according to the schedule's Clock.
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
	if c.Kind == "triangular" { // its peak may be between two updates
		p.warmup = min(c.Warmup*p.perEpoch, p.total)
	}
	return curve(p)
}

// lrAt returns the learning rate at t of T, with warm-up W.
//
// cosine is the course's schedule. For t < W it is t*Base/(W-1), so the first update has 0 and the
// last one of the warm-up has Base. From W on it is 1e-8 + (Base-1e-8)*(1+cos(pi*(t-W)/(T-W)))/2,
// which reaches 1e-8 at T, the end of the last epoch.
//
// After the same warm-up, constant stays at Base, linear falls to 0 at T, and step is PyTorch's
// MultiStepLR. If First is set or the clock counts epochs, the warm-up reaches Base at W, as in
// timm. one-cycle rises from Base/25 and falls to Base/250,000.
func (c ScheduleConfig) lrAt(p point) float64 {
	timmWarmup := c.First > 0 || c.Clock == "epoch" || c.Clock == "interpolated"
	switch {
	case c.Kind == "one-cycle":
		return c.cycle(p, c.Base/oneCycleDivFactor, c.Base, c.Base/oneCycleDivFactor/oneCycleFinalDivFactor)
	case c.Kind == "triangular":
		return c.cycle(p, 0, c.Base, 0)
	case p.t < p.warmup && timmWarmup:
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
		lr := c.Base
		for _, m := range c.Milestones {
			if p.start+p.t >= math.Round(m*p.perEpoch) {
				lr *= c.Factor
			}
		}
		return lr
	}
	return anneal(c.Base, cmp.Or(c.Last, finalLR), (p.t-p.warmup)/(p.total-p.warmup))
}

// cycle moves from first to peak during the warm-up, and then to last. It is linear, like one cycle
// of PyTorch's CyclicLR, or follows cosines, like OneCycleLR, which reaches both points one step
// earlier.
func (c ScheduleConfig) cycle(p point, first, peak, last float64) float64 {
	peakAt := max(p.warmup-1, 0)
	end := p.total - 1
	interpolate := anneal
	if c.Kind == "triangular" {
		peakAt = p.warmup
		end = p.total
		interpolate = func(a, b, fraction float64) float64 { return a + (b-a)*fraction }
	}
	switch {
	case p.t < peakAt:
		return interpolate(first, peak, p.t/peakAt)
	case peakAt == end:
		return peak
	}
	return interpolate(peak, last, min((p.t-peakAt)/(end-peakAt), 1))
}

// anneal interpolates along half a cosine, from a at fraction 0 to b at fraction 1.
func anneal(a, b, fraction float64) float64 {
	return b + (a-b)*(1+math.Cos(math.Pi*fraction))/2
}
