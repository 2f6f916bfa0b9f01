package reading

import (
	"slices"
	"strings"
)

// Revisions is a set of corrections to the way in which earlier releases read datasets.
// A job records those that applied to its dataset, and its run is always read without the others.
type Revisions uint8

const (
	// NamedTable takes images and splits from the table that a flag names, and not from others next to it.
	NamedTable Revisions = 1 << iota
	// ReservedTest does not validate on the test split if Options.ValSplit is given.
	ReservedTest
	// Stratified holds out the same fraction of each class.
	Stratified
	// LabelsFromOne adds no empty class 0 to numeric labels.
	LabelsFromOne
	// ImageNetParts uses both splits of ImageNet if they are stored in different ways, and unpacks neither.
	ImageNetParts
	// ResolvedColumns looks up each column of a table on its own, and reads the exports of labelling tools.
	ResolvedColumns
	// PhotoVersions holds out the versions of a photo together.
	PhotoVersions
	// IdenticalFiles holds out the copies of a file together. Release 4cec4eef lacks only this.
	IdenticalFiles

	// LatestRevisions are those that release a38c6559 lacks.
	LatestRevisions = ResolvedColumns | PhotoVersions | IdenticalFiles
	// DefaultRevisions apply without any flag.
	DefaultRevisions = Stratified | LabelsFromOne | ImageNetParts | LatestRevisions
	AllRevisions     = NamedTable | ReservedTest | DefaultRevisions
)

// revisionNames are stored in jobs. They are in the order of the bits.
const revisionNames = "named-table reserved-test stratified labels-from-one imagenet-parts resolved-columns photo-versions identical-files"

// String returns the form in which a job records r.
func (r Revisions) String() string {
	var names []string
	for bit, name := range strings.Fields(revisionNames) {
		if r&(1<<bit) != 0 {
			names = append(names, name)
		}
	}
	return strings.Join(names, " ")
}

// ListEarlierReadings returns the revisions that earlier releases lack, the newest release first.
func ListEarlierReadings() []Revisions {
	return []Revisions{IdenticalFiles, LatestRevisions, DefaultRevisions}
}

// ListUnrecorded returns the revisions that are missing from the record of a job.
func ListUnrecorded(record string) (missing Revisions) {
	for bit, name := range strings.Fields(revisionNames) {
		if !slices.Contains(strings.Fields(record), name) {
			missing |= 1 << bit
		}
	}
	return missing
}
