package check

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/inventory"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
)

// profile relates the sample of a field to the labels and splits that the description assigns. It
// covers only the images that are used.
type profile struct {
	*inventory.Field
	values []*valueStats // the most frequent first
	images int
}

// valueStats describes the images that have one value.
type valueStats struct {
	value    string
	images   int
	labels   map[string]int
	splits   map[data.Split]int
	examples []int
}

// newProfile returns the profile of spans, which are rows of f.
func newProfile(m *inventory.Labeler, f *inventory.Field, spans []dataset.Span) *profile {
	p := &profile{Field: f}
	byValue := map[string]*valueStats{}
	primary := m.Description.Primary()

	for _, s := range spans {
		for at, end := s.First, s.First+s.Count; at < end; {
			// Count runs of equal assignments at once, because a folder may have a million images.
			first := at
			k := m.Assignments[at]
			at++
			for at < end && m.Assignments[at].Label == k.Label && m.Assignments[at].Split == k.Split {
				at++
			}
			if k.Split == "" {
				continue
			}

			p.images += at - first
			v := byValue[s.Value]
			if v == nil && len(byValue) == dataset.MaxTrackedValues && f.Kind != inventory.FolderKind {
				continue
			} else if v == nil {
				v = &valueStats{value: s.Value, labels: map[string]int{}, splits: map[data.Split]int{}}
				byValue[s.Value] = v
				p.values = append(p.values, v)
			}

			v.images += at - first
			v.splits[k.Split] += at - first
			// The table of another split may spell the classes differently, for example as indices.
			if k.Label >= 0 && reading.IsTable(m.Labels[k.Label].From.Labels) == reading.IsTable(primary.Labels) {
				v.labels[m.Labels[k.Label].Text] += at - first
			}
			for i := first; i < at && len(v.examples) < dataset.MaxExamples; i++ {
				v.examples = append(v.examples, i)
			}
		}
	}

	slices.SortFunc(p.values, func(a, b *valueStats) int { return cmp.Or(b.images-a.images, strings.Compare(a.value, b.value)) })
	return p
}

// names returns the values, the most frequent first.
func (p *profile) names() (names []string) {
	for _, v := range p.values {
		names = append(names, v.value)
	}
	return names
}

// countImages returns the number of images whose value satisfies keep.
func (p *profile) countImages(keep func(v *valueStats) bool) (n int) {
	for _, v := range p.values {
		if keep(v) {
			n += v.images
		}
	}
	return n
}

// isCategorical reports whether the field has several values, which repeat.
func (p *profile) isCategorical() bool {
	return len(p.values) > 1 && 2*len(p.values) <= p.images && len(p.values) != dataset.MaxTrackedValues
}

// hasFewGroups reports whether the field divides the images into a few large groups.
func (p *profile) hasFewGroups() bool {
	return p.isCategorical() && len(p.values) <= dataset.MaxFewValues
}

// determinesLabel reports whether the images with one value have one label.
func (p *profile) determinesLabel() bool {
	return !slices.ContainsFunc(p.values, func(v *valueStats) bool { return len(v.labels) > 1 })
}

// followsFromLabel reports whether the images with one label have one value, if any.
func (p *profile) followsFromLabel() bool {
	seen := map[string]bool{}
	for _, v := range p.values {
		if tables.IsMissing(v.value) {
			continue
		}
		for label := range v.labels {
			if seen[label] {
				return false
			}
			seen[label] = true
		}
	}
	return true
}

// equalsLabel reports whether the values correspond one to one to the labels.
func (p *profile) equalsLabel() bool {
	isLabeled := p.countImages(func(v *valueStats) bool { return len(v.labels) > 0 }) > 0
	return len(p.values) > 1 && isLabeled && p.determinesLabel() && p.followsFromLabel()
}

// equalsSplit reports whether the field has several values, each of which is in one split only,
// and not all in the same.
func (p *profile) equalsSplit() bool {
	splits := map[data.Split]bool{}
	for _, v := range p.values {
		if len(v.splits) > 1 {
			return false
		}
		for split := range v.splits {
			splits[split] = true
		}
	}
	return len(splits) > 1 && len(p.values) <= dataset.MaxFewValues
}

// String lists the most frequent values with their shares.
func (p *profile) String() string {
	const shown = 4
	var parts []string
	for _, v := range p.values[:min(len(p.values), shown)] {
		parts = append(parts, fmt.Sprintf("%.30s", cmp.Or(v.value, "(empty)")))
		if p.hasFewGroups() {
			parts[len(parts)-1] += strings.Replace(fmt.Sprintf(" %.0f%%", 100*float64(v.images)/float64(p.images)), " 0%", " <1%", 1)
		}
	}

	if len(p.values) > shown {
		parts = append(parts, "...")
	}
	return strings.Join(parts, ", ")
}
