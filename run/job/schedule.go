package job

import (
	"cmp"
	"fmt"
	"slices"

	"mp/data/input"
)

func (s Spec) hasMomentum() bool     { return s.Optimizer != AdamW }
func (s Spec) usesMuon() bool        { return s.Optimizer == Muon }
func (s Spec) hasEMA() bool          { return s.EMA > 0 }
func (s Spec) hasStepSchedule() bool { return s.Schedule == ScheduleStep }

// hasCyclicSchedule reports whether the learning rate rises and falls, so that momentum can cycle inversely.
func (s Spec) hasCyclicSchedule() bool {
	return s.Schedule == ScheduleOneCycle || s.Schedule == ScheduleTriangular
}

// MilestoneEpochs returns the epochs, possibly fractional, after which a step schedule lowers the learning rate.
// The default is after 50% and 75% of the run.
func (s Spec) MilestoneEpochs() ([]float64, error) {
	if s.Milestones == "" {
		return []float64{float64(s.Epochs) / 2, float64(s.Epochs) * 3 / 4}, nil
	}
	epochs, err := input.ParseValues(s.Milestones)
	inRange := len(epochs) > 0 && epochs[0] > 0 && epochs[len(epochs)-1] < float64(s.Epochs)
	if err != nil || !inRange || !slices.IsSorted(epochs) {
		return nil, fmt.Errorf("--milestones %q: expected ascending epochs above 0 and below --epochs %d, separated by commas",
			s.Milestones, s.Epochs)
	}
	return epochs, nil
}

// AdamBetas returns the decay rates of AdamW's moments.
func (s Spec) AdamBetas() (first, second float64, err error) {
	if first, second, err = parseBetas(s.Betas); err != nil {
		return 0, 0, fmt.Errorf("--betas %w", err)
	}
	return first, second, nil
}

// parseBetas parses two decay rates in [0, 1). Empty text means PyTorch's defaults.
func parseBetas(text string) (first, second float64, err error) {
	b, err := input.ParseValues(cmp.Or(text, "0.9,0.999"))
	valid := len(b) == 2 && slices.Min(b) >= 0 && slices.Max(b) < 1
	if err != nil || !valid {
		return 0, 0, fmt.Errorf("%q: expected two numbers from 0 to below 1, such as 0.9,0.95", text)
	}
	return b[0], b[1], nil
}

// checkSchedule reports options of the learning rate schedule that contradict each other.
func (s Spec) checkSchedule(report func(string, ...any)) {
	if _, err := s.MilestoneEpochs(); err != nil {
		report("%v", err)
	}
	if s.MinMomentum > s.Momentum && s.Optimizer == SGD {
		report("--min-momentum %g must not exceed --momentum %g", s.MinMomentum, s.Momentum)
	}
	if s.LR > 0 && max(s.WarmupLR, s.MinLR) > s.LR {
		report("--warmup-lr %g and --min-lr %g must not exceed --lr %g", s.WarmupLR, s.MinLR, s.LR)
	}
	// These two values of ScheduleClock evaluate the schedule only at the boundaries of epochs.
	if s.LinearProbe && (s.ScheduleClock == ClockEpoch || s.ScheduleClock == ClockInterpolated) {
		report("--schedule-clock %s cannot be used with --linear-probe, which takes part of the first epoch", s.ScheduleClock)
	}
}
