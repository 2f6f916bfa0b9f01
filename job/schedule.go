package job

import (
	"cmp"
	"fmt"
	"slices"

	"mp/data/input"
)

// cycles reports whether the schedule rises and falls, so that momentum can move against it.
func (s Spec) cycles() bool {
	return s.Schedule == ScheduleOneCycle || s.Schedule == ScheduleTriangular
}

// Drops lists the epochs, whole or not, after which a step schedule lowers the learning rate.
func (s Spec) Drops() ([]float64, error) {
	if s.Milestones == "" {
		return []float64{float64(s.Epochs) / 2, float64(s.Epochs) * 3 / 4}, nil
	}
	drops, err := input.ParseValues(s.Milestones)
	if err != nil || len(drops) == 0 || !slices.IsSorted(drops) || !(drops[0] > 0 && drops[len(drops)-1] < float64(s.Epochs)) {
		return nil, fmt.Errorf("--milestones %q: expected ascending epochs above 0 and below --epochs %d, separated by commas", s.Milestones, s.Epochs)
	}
	return drops, nil
}

// AdamBetas returns the decay rates of AdamW's moments.
func (s Spec) AdamBetas() (first, second float64, err error) {
	b, err := input.ParseValues(cmp.Or(s.Betas, "0.9,0.999"))
	if err != nil || len(b) != 2 || !(slices.Min(b) >= 0 && slices.Max(b) < 1) {
		return 0, 0, fmt.Errorf("--betas %q: expected two numbers from 0 to below 1, such as 0.9,0.95", s.Betas)
	}
	return b[0], b[1], nil
}

// checkSchedule reports options of the schedule, of AdamW and of the EMA that are impossible or would have no effect.
func (s Spec) checkSchedule(report func(string, ...any)) {
	requires := map[string]string{
		"milestones": "--schedule step", "step-factor": "--schedule step", "min-lr": "--schedule cosine", "betas": "--optimizer adamw",
		"min-momentum": "--optimizer sgd, and --schedule triangular or one-cycle", "warmup-lr": "--warmup above 0, and a schedule other than triangular and one-cycle",
		"ema-warmup": "--ema above 0", "ema-stats": "--ema above 0",
	}
	for _, o := range Options() {
		if requires[o.Name] != "" && o.Value(s) != o.Value(Spec{}) && !s.takes(o) {
			report("--%s requires %s", o.Name, requires[o.Name])
		}
	}
	if _, err := s.Drops(); err != nil {
		report("%v", err)
	}
	if _, _, err := s.AdamBetas(); err != nil {
		report("%v", err)
	}
	if s.MinMomentum > s.Momentum && s.Optimizer == SGD {
		report("--min-momentum %g must not exceed --momentum %g", s.MinMomentum, s.Momentum)
	}
	if s.LR > 0 && max(s.WarmupLR, s.MinLR) > s.LR {
		report("--warmup-lr %g and --min-lr %g must not exceed --lr %g", s.WarmupLR, s.MinLR, s.LR)
	}
	if s.LinearProbe && (s.ScheduleClock == ClockEpoch || s.ScheduleClock == ClockInterpolated) {
		report("--schedule-clock %s cannot be used with --linear-probe, which takes part of the first epoch", s.ScheduleClock)
	}
}
