package metrics

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// TopicDiagnostics is the topic of the messages that report a Validation's warnings.
const TopicDiagnostics = "diagnostics"

// WarningKind returns the "subject: kind" prefix of a Validation's warning.
func WarningKind(warning string) string {
	parts := strings.SplitN(warning, ": ", 3)
	return strings.Join(parts[:min(2, len(parts))], ": ")
}

// Findings collects the robustness results for a run's summary from its events. The zero value is
// ready for use. It is not safe for concurrent use.
type Findings struct {
	headline    string             // the latest non-empty Message.Headline
	validations map[int]Validation // the latest of each epoch
}

// Add records the next event.
func (f *Findings) Add(e Event) {
	if e.Message != nil {
		f.headline = cmp.Or(e.Message.Headline(), f.headline)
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
	for _, v := range later.validations {
		f.Add(Event{Validation: &v})
	}
}

// Fill sets the headline of a summary, the robust accuracy and class metric of its best epoch, and the warnings of
// its best and last epochs. It keeps one warning of each kind.
func (f Findings) Fill(s *Summary) {
	s.Headline, s.Robust, s.Warnings = f.headline, f.validations[s.BestEpoch].Robust, nil
	s.ClassMetric = f.validations[s.BestEpoch].ClassMetric
	var kinds []string
	for _, epoch := range []int{s.BestEpoch, s.Epochs} {
		for _, w := range f.validations[epoch].Warnings {
			if !slices.Contains(kinds, WarningKind(w)) {
				kinds, s.Warnings = append(kinds, WarningKind(w)), append(s.Warnings, fmt.Sprintf("epoch %d, %s", epoch, w))
			}
		}
	}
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
			formatPercent(r.Top1), r.Threat(), formatCount(r.Images, "held-out image"))}
	case s.Adversarial != "":
		lines = []string{"robust top-1 not measured on held-out images; mp attack measures it"}
	}
	for _, w := range s.Warnings {
		lines = append(lines, "warning      "+WarningKind(w))
	}
	return lines
}
