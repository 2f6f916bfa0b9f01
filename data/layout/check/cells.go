package check

import (
	"fmt"
	"slices"
	"strings"

	"mp/data/layout/dataset"
	"mp/data/layout/inventory"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/plain"
	"mp/internal/textfile"
)

// This file has the rules that doubt the values of the label column.

// findPlaceholderLabels matches a label column with a value such as "?", or -1 among indices.
func (c *checker) findPlaceholderLabels(p *profile) *dataset.Question {
	isDecided := c.Overrides.LabelColumn != nil || p.IsJoined || c.Summary.FromFile
	mayBeSymbols := len(c.classes) > dataset.MaxFewValues && (c.classes["+"] || c.classes["!"]) // as in character recognition
	isLabelColumn := p.Role == reading.LabelRole && p.Kind == inventory.ColumnKind
	if !isLabelColumn || len(c.Description.Primary().LabelColumn) > 1 || isDecided || mayBeSymbols {
		return nil
	}

	for _, l := range c.Labels {
		isPlaceholder := naming.PlaceholderLabel.MatchString(l.Text) || l.Text == "-1" && c.classes["0"]
		if isPlaceholder && c.DefinesClass(l) && len(c.classes) > 2 && !c.hasOnlyCodes() {
			return &dataset.Question{Reason: fmt.Sprintf("the label %s in %s seems to mark images without a label", l.Text, l.FirstUse), Alternatives: []reading.Alternative{
				c.ChooseFilter(reading.Clause{Field: p.Name, Values: []string{l.Text}, Excludes: true}, "leave out these images"),
				reading.Choose("label-column", p.Name, "it is a class"),
			}}
		}
	}
	return nil
}

// hasOnlyCodes reports whether all classes are short abbreviations in capitals, as with NA among continents.
func (c *checker) hasOnlyCodes() bool {
	for _, l := range c.Labels {
		if !naming.Abbreviation.MatchString(l.Text) {
			return false
		}
	}
	return true
}

// findPlaceholderColumn matches a one-hot column such as Roboflow's Unlabeled.
func (c *checker) findPlaceholderColumn(p *profile) *dataset.Question {
	isDecided := c.Overrides.LabelColumn != nil || c.Summary.FromFile
	isPlaceholder := naming.PlaceholderLabel.MatchString(p.Name) || naming.UnlabeledName.MatchString(strings.Join(naming.SplitWords(p.Name), " "))
	if p.Role != reading.LabelRole || isDecided || !isPlaceholder || len(c.classes) <= 2 {
		return nil
	}

	for _, l := range c.Labels {
		isOneHot := len(l.From.LabelColumn) > 1
		if !isOneHot || l.Text != naming.NormalizeName(p.Name) || !c.DefinesClass(l) {
			continue
		}

		sample, _ := p.Field.Sample() // Run has reported errors
		unset := slices.DeleteFunc(dataset.DistinctValues(sample), func(value string) bool {
			isSet, _ := tables.ParseBool(value)
			return isSet
		})
		return &dataset.Question{
			Reason: fmt.Sprintf("the column %s of %s would be a class, but it seems to mark images without a label", p.Name, l.From.Labels),
			Alternatives: []reading.Alternative{
				c.ChooseFilter(reading.Clause{Field: p.Name, Values: unset}, "leave out these images"),
				reading.Choose("label-column", strings.Join(l.From.LabelColumn, ","), "it is a class"),
			},
		}
	}
	return nil
}

// findCombinedLabels matches a label column with cells such as "scab rust", which list several
// classes.
func (c *checker) findCombinedLabels(p *profile) *dataset.Question {
	isLabelColumn := p.Role == reading.LabelRole && p.Kind == inventory.ColumnKind
	if !isLabelColumn || len(c.Description.Primary().LabelColumn) > 1 || c.Description.Primary().LabelRegexp != "" {
		return nil
	}

	var single, combined []string
	for _, l := range c.Labels {
		if !c.DefinesClass(l) || l.Rows == 0 {
			continue
		}
		if c.isCombination(l.Text) {
			combined = append(combined, l.Text)
		} else {
			single = append(single, l.Text)
		}
	}
	if combined == nil {
		return nil
	}

	slices.Sort(single)
	slices.Sort(combined)
	single = slices.Compact(single)
	combined = slices.Compact(combined)
	reason := fmt.Sprintf("the column %s has several labels in one cell, such as %s, but each image must have one class",
		p.Name, plain.JoinTruncated(combined, 2))
	if c.Overrides.LabelColumn != nil || c.Summary.FromFile {
		c.Summary.AddNote("%s; each combination is a class of its own", reason)
		return nil
	}

	keepSingle := reading.Clause{Field: p.Name, Values: combined, Excludes: true}
	if len(single) < len(combined) {
		keepSingle = reading.Clause{Field: p.Name, Values: single}
	}
	q := &dataset.Question{Reason: reason}
	if len(single) > 1 {
		q.Alternatives = append(q.Alternatives, c.ChooseFilter(keepSingle, "leave out these images; "+dataset.DescribeClasses(single)))
	}
	q.Alternatives = append(q.Alternatives, reading.Choose("label-column", p.Name, "make each combination a class of its own"))
	return q
}

// isCombination reports whether a label lists several others.
func (c *checker) isCombination(label string) bool {
	label = textfile.Fold(label)
	for _, separators := range []string{"|;", ",+&/", " "} {
		if !strings.ContainsAny(label, separators) {
			continue
		}

		parts := strings.FieldsFunc(label, func(r rune) bool { return strings.ContainsRune(separators, r) })
		known := map[string]bool{}
		for _, part := range parts {
			part = strings.Trim(part, ` '"[]`)
			if c.classes[part] || c.classes["['"+part+"']"] || c.classes["["+part+"]"] || c.classes[`["`+part+`"]`] {
				known[part] = true
			}
		}
		// Spaces and commas also occur within names, so all parts must be classes.
		isList := separators == "|;" || label[0] == '['
		areNumbers := separators == " " && naming.ParseIndices(parts) != nil
		namesClasses := len(known) == len(parts) || (isList || areNumbers) && len(known) > 0
		if len(parts) > 1 && namesClasses {
			return true
		}
	}
	return false
}
