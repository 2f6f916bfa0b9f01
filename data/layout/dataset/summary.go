package dataset

import (
	"fmt"
)

// Summary collects the information shown to the user about how a dataset was interpreted.
type Summary struct {
	Layout        string
	FromFile      bool     // the description comes from dataset.yaml
	Validation    string   // origin of the validation images
	Skipped       []string // skipped files and rows, with reasons
	SkippedImages int      // image files and rows that are in no split
	Notes         []string
	Warnings      []string // about flags that do not have the expected effect, and splits that are not independent
	Fields        []Field

	ClassOfNumber map[int]string // nil unless the labels are numbers that a file or list names

	AssumedNames string // the note that Options.ClassOfNumber has named the labels, or empty
}

func (s *Summary) AddNote(format string, args ...any) {
	s.Notes = append(s.Notes, fmt.Sprintf(format, args...))
}

func (s *Summary) AddWarning(format string, args ...any) {
	s.Warnings = append(s.Warnings, fmt.Sprintf(format, args...))
}

func (s *Summary) AddSkipped(format string, args ...any) {
	s.Skipped = append(s.Skipped, fmt.Sprintf(format, args...))
}

// Field reports one attribute of a dataset's images, and how it is used.
type Field struct {
	Name   string `json:"name"`   // as flags refer to it
	Role   string `json:"role"`   // label, split, group, filter or ignored
	Rule   string `json:"rule"`   // the rule that chose the role
	Values string `json:"values"` // the most frequent values in a sample
}
