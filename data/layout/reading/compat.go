package reading

import (
	"slices"
	"strings"
)

// Legacy is a set of conventions for holding out images and numbering classes that only earlier runs have.
type Legacy uint8

const (
	// HashThreshold holds out the images whose names hash below a threshold, instead of a fraction of each class.
	HashThreshold Legacy = 1 << iota
	// LabelsFromZero adds empty classes below the smallest numeric label.
	LabelsFromZero
	// SeparateVersions holds out the versions of a photo independently.
	SeparateVersions
	// SeparateCopies holds out identical files independently.
	SeparateCopies
)

// successors has, in the order of the bits, the word by which a job records that it lacks each convention.
const successors = "stratified labels-from-one photo-versions identical-files"

// reservedTest is the word by which a job records that Options.PrefersTest is false.
const reservedTest = "reserved-test"

// ListLegacies returns the conventions of all releases, the newest first.
func ListLegacies() []Legacy {
	const ungrouped = SeparateCopies | SeparateVersions
	return []Legacy{0, SeparateCopies, ungrouped, ungrouped | HashThreshold, ungrouped | HashThreshold | LabelsFromZero}
}

// ParseRecord returns the options Legacy and PrefersTest from the key reading-revisions of a job. Other words have no effect.
func ParseRecord(record string) (legacy Legacy, prefersTest bool) {
	words := strings.Fields(record)
	for bit, word := range strings.Fields(successors) {
		if !slices.Contains(words, word) {
			legacy |= 1 << bit
		}
	}
	return legacy, !slices.Contains(words, reservedTest)
}

// FormatRecord reverses ParseRecord.
func FormatRecord(legacy Legacy, prefersTest bool) string {
	var words []string
	if !prefersTest {
		words = append(words, reservedTest)
	}
	for bit, word := range strings.Fields(successors) {
		if legacy&(1<<bit) == 0 {
			words = append(words, word)
		}
	}
	return strings.Join(words, " ")
}
