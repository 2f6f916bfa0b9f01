package propose

import (
	"fmt"
	"hash/fnv"
	"slices"
	"strconv"
	"strings"

	"mp/data"
	"mp/data/layout"
	"mp/data/layout/naming"
	"mp/internal/plain"
	"mp/internal/quantity"
)

// outcome counts the images and classes of one reading of a dataset.
type outcome struct {
	description string
	classes     []string
	images      [3]int   // of the training, validation and test split
	covered     [3]int   // classes that have images in these
	sizes       []int    // labelled images of each class
	isGiven     bool     // the validation split is not automatic
	examples    []string // a few images with their classes
	digest      uint64   // of every image's split and class
}

// measureOutcome counts r. source tells apart different images that have the same names.
func measureOutcome(r *layout.Root, source string) *outcome {
	o := &outcome{description: r.Description(), classes: r.Classes(), sizes: make([]int, len(r.Classes())), isGiven: r.HasValidation()}
	h := fnv.New64a()
	fmt.Fprintln(h, source, r.Classes())

	for i, split := range naming.SplitNames() {
		entries, _ := r.Entries(split) // an absent split has none
		seen := map[int32]bool{}
		for _, e := range entries {
			fmt.Fprintln(h, i, e.Name, e.Label)
			if e.Label >= 0 {
				seen[e.Label] = true
				o.sizes[e.Label]++
			}
		}
		if o.examples == nil && len(seen) > 0 {
			o.examples = listExamples(r, entries)
		}
		o.images[i] = len(entries)
		o.covered[i] = len(seen)
	}

	o.digest = h.Sum64()
	return o
}

// listExamples returns the first, the middle and the last of entries with their classes.
func listExamples(r *layout.Root, entries []data.Entry) (examples []string) {
	for _, i := range slices.Compact([]int{0, len(entries) / 2, len(entries) - 1}) {
		if e := entries[i]; e.Label >= 0 {
			examples = append(examples, e.Name+" is "+r.Classes()[e.Label])
		}
	}
	return examples
}

// isAbsurd reports whether the counts rule out that the user means this reading. guessesSplits is true if
// it assigns values without a known meaning to the splits.
func (o *outcome) isAbsurd(guessesSplits bool) bool {
	train := o.images[0]
	val := o.images[1]
	test := o.images[2]
	trainedClasses := o.covered[0]
	validatedClasses := o.covered[1]

	hasTinyClasses := train+val < 2*trainedClasses
	trainsOnLittle := 4*train < max(val, test)
	omitsClasses := 2*validatedClasses < trainedClasses || trainedClasses < max(validatedClasses, o.covered[2])
	hasImplausibleSplits := guessesSplits && (trainsOnLittle || omitsClasses)
	return trainedClasses < 2 || val == 0 || hasTinyClasses || hasImplausibleSplits
}

// isFoldOf reports whether both may divide the same labelled images. nil stands for an answer that has not been tried.
func (o *outcome) isFoldOf(other *outcome) bool {
	if o == nil || !o.isGiven {
		return false
	}
	return other == nil || slices.Equal(o.classes, other.classes) && slices.Equal(o.sizes, other.sizes)
}

// describeOutcomes formats the counts of one answer, or their ranges over its folds.
func describeOutcomes(folds []*outcome) []string {
	if folds = slices.DeleteFunc(folds, func(o *outcome) bool { return o == nil }); len(folds) == 0 {
		return []string{"not tried, to save time"}
	}

	var parts []string
	for i, name := range []string{"training", "validation", "test"} {
		low := folds[0].images[i]
		high := 0
		for _, o := range folds {
			low = min(low, o.images[i])
			high = max(high, o.images[i])
		}
		if high > 0 {
			parts = append(parts, strings.Join(slices.Compact([]string{strconv.Itoa(low), strconv.Itoa(high)}), " to ")+" "+name)
		}
	}

	classes := folds[0].classes
	counts := fmt.Sprintf("%s images; %s: %s", strings.Join(parts, ", "), quantity.Count(len(classes), "class"), plain.JoinTruncated(classes, 3))
	return []string{counts, strings.Join(folds[0].examples, "; ")}
}
