package reading

import (
	"strings"

	"mp/data/layout/naming"
)

// Role is what the description does with a field.
type Role string

const (
	LabelRole   Role = "label"
	SplitRole   Role = "split"
	GroupRole   Role = "group"  // images with the same value stay on one side of an automatic validation split
	FilterRole  Role = "filter" // selects the images that are used
	IgnoredRole Role = "ignored"
)

// IsFieldName reports whether a value of labels is a field instead of a table or a keyword.
func IsFieldName(labels string) bool {
	return IsPathField(labels) || IsSidecarField(labels) || IsColumnField(labels)
}

// IsColumnField reports whether a value of labels is FILE:COLUMN.
func IsColumnField(labels string) bool {
	file, column, _ := strings.Cut(labels, ":")
	return column != "" && naming.KindOfExtension(file) == naming.TextFile && naming.KindOfExtension(labels) != naming.TextFile
}

// SidecarPrefix starts the names of the fields that come from sidecar files.
const SidecarPrefix = "sidecar"

// Names of rules that other code refers to.
const (
	ExplicitRule        = "flag"         // a flag, or a dataset.yaml that names no images
	EmbeddedRule        = "container"    // the label column and the file names of a container
	SplitColumnRule     = "split-column" // a column whose values are the names of splits
	SplitsInClassesRule = "splits-in-classes"
	NestedDatasetRule   = "nested-dataset"
	FalseClassRule      = "folder-is-no-class"
	SameAsLabelRule     = "same-as-label"
	SameAsSplitRule     = "same-as-split"
	UnusedRule          = "unused"
)

// SetRule records the rule that chose a role of s.
func (s *Source) SetRule(r Role, name string) {
	if s.Rules == nil {
		s.Rules = map[Role]string{}
	}
	s.Rules[r] = name
}

func IsSidecarField(name string) bool {
	return name == SidecarPrefix+".txt" || strings.HasPrefix(name, SidecarPrefix+".json:")
}
