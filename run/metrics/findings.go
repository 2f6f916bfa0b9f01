package metrics

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"mp/internal/quantity"
	"mp/run/job"
)

// TopicDiagnostics is the topic of the messages that report a Validation's warnings.
const TopicDiagnostics = "diagnostics"

// TopicGPUCheck is the topic of the warnings from the comparison of a job's network on a GPU with the CPU.
const TopicGPUCheck = "gpu check"

// GPUCheckWarning returns the warning of an event of TopicGPUCheck, and otherwise "".
func (e Event) GPUCheckWarning() string {
	if e.Message == nil || e.Message.Topic != TopicGPUCheck {
		return ""
	}
	return e.Message.Text
}

// WarningKind returns the "subject: kind" prefix of a Validation's warning.
func WarningKind(warning string) string {
	parts := strings.SplitN(warning, ": ", 3)
	return strings.Join(parts[:min(2, len(parts))], ": ")
}

// Findings collects the robustness results and warnings for a run's summary from its events. The zero value is
// ready for use. It is not safe for concurrent use.
type Findings struct {
	headline    string             // the latest non-empty Message.Headline
	validations map[int]Validation // the latest of each epoch
	gpuWarnings []string           // of all workers
	lastStep    Step
}

// Add records the next event.
func (f *Findings) Add(e Event) {
	if e.Message != nil {
		f.headline = cmp.Or(e.Message.Headline(), f.headline)
	}
	if w := e.GPUCheckWarning(); w != "" {
		f.gpuWarnings = append(f.gpuWarnings, w)
	}
	if e.Step != nil {
		f.lastStep = *e.Step
	}
	if v := e.Validation; v != nil {
		if f.validations == nil {
			f.validations = map[int]Validation{}
		}
		f.validations[v.Epoch] = *v
	}
}

// Merge adds the findings of later events.
func (f *Findings) Merge(later Findings) {
	f.headline = cmp.Or(later.headline, f.headline)
	f.gpuWarnings = append(f.gpuWarnings, later.gpuWarnings...)
	if later.lastStep.Update > 0 {
		f.lastStep = later.lastStep
	}
	for _, v := range later.validations {
		f.Add(Event{Validation: &v})
	}
}

// Fill sets the headline of a summary, the robust accuracy and class metric of its best epoch, and the warnings of
// the GPU check, of skipped updates, and of its best and last epochs. It keeps one warning of each kind.
func (f Findings) Fill(s *Summary) {
	s.Headline = f.headline
	s.Robust = f.validations[s.BestEpoch].Robust
	s.Warnings = nil
	s.ClassMetric = f.validations[s.BestEpoch].ClassMetric

	var kinds []string
	add := func(prefix string, warnings []string) {
		for _, w := range warnings {
			if !slices.Contains(kinds, WarningKind(w)) {
				kinds = append(kinds, WarningKind(w))
				s.Warnings = append(s.Warnings, prefix+w)
			}
		}
	}

	add("", f.gpuWarnings)
	add("", f.lastStep.warnOfSkippedUpdates())
	for _, epoch := range []int{s.BestEpoch, s.Epochs} {
		add(fmt.Sprintf("epoch %d, ", epoch), f.validations[epoch].Warnings)
	}
}

// warnOfSkippedUpdates returns a warning if over a quarter of the updates up to s were skipped. Loss scaling always skips a few.
func (s Step) warnOfSkippedUpdates() []string {
	if 4*s.SkippedSteps <= s.Update {
		return nil
	}
	return []string{fmt.Sprintf("fp16: %d of %d updates were skipped: values overflowed; use --precision fp32", s.SkippedSteps, s.Update)}
}

// FillSelection sets what selected the best epoch of a summary.
func (f Findings) FillSelection(s *Summary, spec job.Spec) {
	best, ok := f.validations[s.BestEpoch]
	if ok {
		s.Selection, _ = best.DescribeSelection(spec)
	}
	if best.Robust == nil && spec.SelectsByLoss(best.Images) {
		s.SelectionLoss = best.Loss
	}
}

// DescribeSelection names the metric and the images by which a job selects among validations such as v.
func (v Validation) DescribeSelection(spec job.Spec) (text string, usesValidation bool) {
	metric := "top-1 accuracy"
	switch {
	case spec.ExplainLastIsBest() != "":
		return "taking the last epoch, since " + spec.ExplainLastIsBest(), false
	case v.Robust != nil && v.Robust.Images > 0:
		attack := strings.Join(strings.Fields(v.Robust.Attack+" "+v.Robust.Norm+" "+v.Robust.Eps), " ")
		return fmt.Sprintf("accuracy under %s on %d held-out training images", cmp.Or(attack, "attack"), v.Robust.Images), false
	case spec.SelectsByClassMetric():
		metric = spec.BestMetric
	case spec.SelectsByLoss(v.Images):
		metric = "loss"
	}
	return fmt.Sprintf("%s on the %d validation images", metric, v.Images), true
}

// Threat names the attack of a robust accuracy, with its norm and eps where the event has them.
func (r Robust) Threat() string {
	if r.Attack == "" { // earlier versions had the same attack, at the job's eps
		return "PGD-10"
	}
	return fmt.Sprintf("%s (%s, eps %s)", r.Attack, r.Norm, r.Eps)
}

// robustLines returns the first lines of an adversarial run's summary. Warnings omit their details,
// which were printed earlier.
func (s Summary) robustLines() (lines []string) {
	switch r := s.Robust; {
	case r != nil:
		lines = []string{fmt.Sprintf("robust top-1 %s under %s, %s",
			formatPercent(r.Top1), r.Threat(), quantity.Count(r.Images, "held-out image"))}
	case s.Adversarial != "":
		lines = []string{"robust top-1 not measured on held-out images; mp attack measures it"}
	}
	for _, w := range s.Warnings {
		lines = append(lines, "warning      "+WarningKind(w))
	}
	return lines
}
