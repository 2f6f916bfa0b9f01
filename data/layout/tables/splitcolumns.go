package tables

import (
	"strconv"
	"strings"

	"mp/data"
	"mp/data/layout/reading"
)

// This file finds the split columns of tables, and interprets their values.

// AnyValue is the key of split-values for all values that have no other meaning.
const AnyValue = "*"

// ParseSplitValue interprets a cell of a split column, after applying mapping. It returns "" for an
// unknown value, and none for a row that is to be ignored.
func ParseSplitValue(value, title string, mapping map[string]string) data.Split {
	if s, ok := mapping[value]; ok {
		value = s
	}
	split, _ := data.ParseSplit(value)
	if name, ok := strings.CutPrefix(title, "is_"); ok && split == "" {
		named, _ := data.ParseSplit(trimSubject(name))
		switch yes, ok := ParseBool(value); {
		case named == "": // such as is_blurry
		case ok && yes:
			split = named
		case ok && named == data.Train:
			split = data.Test
		case ok:
			split = data.Train
		}
	}

	if other, ok := mapping[AnyValue]; ok && split == "" && value != reading.None {
		value = other
		split, _ = data.ParseSplit(other)
	}

	if value == reading.None || mapping[string(split)] == reading.None {
		return reading.None
	}
	return split
}

// trimSubject removes the last word from a title such as is_training_image.
func trimSubject(title string) string {
	for _, subject := range []string{"_image", "_img", "_sample", "_data"} {
		title = strings.TrimSuffix(title, subject)
	}
	return title
}

// ParseBool accepts true, false, yes, no and the numbers 0 and 1.
func ParseBool(value string) (yes, ok bool) {
	switch strings.ToLower(value) {
	case "true", "yes":
		return true, true
	case "false", "no":
		return false, true
	}
	n, err := strconv.ParseFloat(strings.Replace(value, ",", ".", 1), 64)
	return n == 1, err == nil && (n == 0 || n == 1)
}

// SplitColumns returns the columns that are titled split or partition, or that have nothing but the names of
// splits. Other titles of SplitTitle need one such name.
func (t *Table) SplitColumns() (columns []int) {
	for i := range min(t.NumColumns(), MaxColumns) {
		title := t.Title(i)
		if i == t.ImageColumn || labelTitle.MatchString(title) || t.ignores(i) {
			continue
		}

		splits := map[data.Split]bool{}
		for value := range t.ValueCounts(i) {
			splits[ParseSplitValue(value, title, nil)] = true
		}
		hasOtherValues := splits[""]
		delete(splits, "")

		hasClearTitle := (title == "split" || title == "partition") && t.HasSeveralValues(i)
		hasOnlySplits := !hasOtherValues && len(splits) > 1
		if hasClearTitle || hasOnlySplits || SplitTitle.MatchString(title) && len(splits) > 0 {
			columns = append(columns, i)
		}
	}
	return columns
}
