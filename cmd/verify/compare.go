package verify

import (
	"fmt"
	"slices"

	"mp/metrics"
)

// maxDifferences is how many differences of a stretch are reported.
const maxDifferences = 5

// compare returns the differences between a stretch and its replay.
func compare(x *stretch, again *segment) []string {
	var out []string
	differs := func(format string, args ...any) {
		if text := fmt.Sprintf(format, args...); !slices.Contains(out, text) {
			out = append(out, text)
		}
	}
	if a, b := x.start, again.start; a.TrainSHA256 != b.TrainSHA256 || a.ValSHA256 != b.ValSHA256 || a.ExtraSHA256 != b.ExtraSHA256 {
		differs("dataset mismatch: the run was trained on different images")
	}
	for _, c := range x.claims {
		switch got, found := again.logged[at(c.State)]; {
		case !x.has(at(c.State)):
		case !found:
			differs("the replay has no state for update %d", c.Update)
		case difference(c.State, got.State) != "":
			differs("different %s after update %d", difference(c.State, got.State), c.Update)
		}
	}
	computed := map[string][]number{}
	for _, e := range again.events {
		name, numbers := x.numbers(e)
		computed[name] = numbers
	}
	for _, e := range x.events {
		name, numbers := x.numbers(e)
		got, found := computed[name]
		if name != "" && !found {
			differs("the run has metrics for %s, but the replay does not", name)
		}
		for i, n := range numbers {
			if found && (i >= len(got) || fmt.Sprint(n.value) != fmt.Sprint(got[i].value)) { // as text, so that NaN equals NaN
				differs("%s: recorded %s %v, replayed %v", name, n.name, n.value, append(got, number{value: "none"})[min(i, len(got))].value)
			}
		}
	}
	if n := len(out) - maxDifferences; n > 0 {
		out = append(out[:maxDifferences], fmt.Sprintf("and %d more differences", n))
	}
	return out
}

type number struct {
	name  string
	value any
}

// numbers returns the values of an event that a replay of the stretch must reproduce, and a name for the event; empty: there are none.
// Means over several updates are left out if the worker that reports them may have changed in between.
func (x *stretch) numbers(e metrics.Event) (name string, numbers []number) {
	p, _ := positionOf(e)
	switch {
	case !x.has(p):
	case e.Validation != nil:
		v := e.Validation
		numbers = []number{{"top-1", v.Top1}, {"top-5", v.Top5}, {"loss", v.Loss}, {"images", v.Images}}
		if v.Robust != nil {
			numbers = append(numbers, number{"robust top-1", v.Robust.Top1})
		}
		return fmt.Sprintf("epoch %d, validation", v.Epoch), numbers
	case e.Epoch != nil && x.undisturbed(p.update):
		return fmt.Sprintf("epoch %d, training", e.Epoch.Epoch), []number{{"top-1", e.Epoch.Top1}, {"top-5", e.Epoch.Top5}, {"loss", e.Epoch.Loss}}
	case e.Step != nil:
		numbers = []number{{"learning rate", e.Step.LearningRate}, {"gradient norm", e.Step.GradientNorm}}
		if x.undisturbed(p.update) {
			numbers = append(numbers, number{"top-1", e.Step.Top1}, number{"loss", e.Step.Loss})
		}
		return fmt.Sprintf("update %d", p.update), numbers
	}
	return "", nil
}

// undisturbed reports whether one worker reported all updates of the epoch so far, in the run and in the replay.
func (x *stretch) undisturbed(update int) bool {
	began := (update - 1) / x.steps * x.steps
	return x.from.update <= began && !slices.ContainsFunc(x.handoffs, func(v int) bool { return v > began && v < update || v == began && x.job.Replays() > 1 }) &&
		(x.from.update < began || x.from.replay+x.segment.from.replay == 0)
}
