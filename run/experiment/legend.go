package experiment

import (
	"fmt"
	"slices"
	"strings"
)

const warningMark = "(!)"

// Legend explains the robust accuracies in a printed list of runs.
type Legend struct {
	conditions  []Conditions
	hasWarnings bool
}

// FormatRobust returns a run's headline, clean and robust, with the number of its conditions, which it adds to the legend.
func (l *Legend) FormatRobust(all []RobustAccuracy) string {
	if len(all) == 0 {
		return ""
	}
	first := all[0]
	if !slices.Contains(l.conditions, first.Conditions) {
		l.conditions = append(l.conditions, first.Conditions)
	}

	text := fmt.Sprintf("%.2f / %.2f %% [%d]", first.Clean, first.Top1, slices.Index(l.conditions, first.Conditions)+1)
	if len(first.Warnings) > 0 {
		l.hasWarnings = true
		return warningMark + " " + text
	}
	return text
}

// ListLines returns the text below the list, if that has a robust accuracy.
func (l *Legend) ListLines() []string {
	if len(l.conditions) == 0 {
		return nil
	}
	lines := []string{"", "Clean and robust accuracy are for these attacks, weights and images; `mp runs table` has all results."}
	for i, c := range l.conditions {
		text := fmt.Sprintf("[%d] %s: %s; %s weights; images: %s; %s", i+1, c.Threat, c.Attacks, c.Weights, c.Images, c.Evaluation)
		lines = append(lines, strings.TrimSuffix(text, "; "))
	}
	if l.hasWarnings {
		lines = append(lines, warningMark+" may overstate robustness; `mp runs table RUN` prints the warnings.")
	}
	return lines
}
