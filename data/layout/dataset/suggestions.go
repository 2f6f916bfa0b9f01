package dataset

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/plain"
)

// This file finds the alternatives that several questions offer.

// SuggestGuessedSplits returns the reading of folders that have class folders, and are each named like
// another split, though not all in a way that detection accepts.
func SuggestGuessedSplits(folders []filetree.Node) (a reading.Alternative, ok bool) {
	mapping := map[string]string{}
	seen := map[data.Split]bool{}
	for _, f := range folders {
		name := naming.NormalizeName(f.DisplayName())
		split := naming.GuessSplit(name)
		if split == "" || seen[split] || len(f.ImageFolders()) < 2 {
			return a, false
		}
		seen[split] = true
		if own, _ := data.ParseSplit(name); own == "" {
			mapping[name] = string(split)
		}
	}

	if len(mapping) == 0 || len(seen) < 2 || !seen[data.Train] {
		return a, false
	}

	level := folders[0].Depth()
	a = ChooseSplits(reading.FolderLevelName(level), mapping)
	a.Flags = append(a.Flags, reading.Flag{Name: "labels", Value: reading.FolderLevelName(level + 1)})
	a.Meaning = "they are splits, and the folders in them are the classes"
	return a, true
}

// SuggestSplitsInNames returns the reading of folders that are each named by a class and a split.
func SuggestSplitsInNames(folders []filetree.Node) (a reading.Alternative, ok bool) {
	mapping := map[string]string{tables.AnyValue: string(data.Train)}
	for _, f := range folders {
		split, rest := naming.SplitFromName(f.DisplayName())
		isOnlySplit := rest == "" && !strings.ContainsAny(f.Name, "0123456789")
		if split == "" || isOnlySplit {
			return a, false
		} else if split != data.Train {
			mapping[naming.NormalizeName(f.DisplayName())] = string(split)
		}
	}

	if len(folders) < 4 || len(mapping) == 1 || len(mapping) > len(folders) {
		return a, false
	}

	const word = `(?:train(?:ing)?|val(?:id(?:ation)?)?|dev|test(?:ing)?)`
	a = ChooseSplits(reading.FolderLevelName(folders[0].Depth()), mapping)
	separator := `[_ -]`
	if !strings.ContainsAny(folders[0].Name, "_ -") { // trainA
		separator = ""
	}
	a.Flags = append(a.Flags, reading.Flag{Name: "labels", Value: `(?i)(?:` + word + separator + `)?([^/]+?)(?:` + separator + word + `)?/[^/]+$`})
	a.Meaning = "take the class and the split from each name"
	return a, true
}

// SuggestSplits returns the plausible mappings of a field's values, the most frequent first, to
// splits. Each extends the mapping known.
func SuggestSplits(name string, values []string, known map[string]string) (alternatives []reading.Alternative) {
	base := map[string]string{}
	hasSplit := map[data.Split]bool{}
	var unknown []string

	for value, split := range known {
		if value != string(data.Val) || split != reading.None { // --val-data adds this one
			base[value] = split
		}
	}

	_, title, _ := strings.Cut(name, ":")
	for _, value := range values {
		split := tables.ParseSplitValue(value, naming.NormalizeTitle(cmp.Or(title, name)), known)
		if guess := naming.GuessSplit(value); split == "" && guess != "" {
			split = guess
			base[value] = string(guess)
		}
		hasSplit[split] = true
		if split == "" {
			unknown = append(unknown, value)
		}
	}

	// add suggests targets for the first of the values, and rest for all other unknown ones.
	add := func(values []string, rest data.Split, targets ...data.Split) {
		mapping := maps.Clone(base)
		for i, target := range targets {
			mapping[values[i]] = string(target)
		}
		if len(targets) < len(unknown) {
			mapping[tables.AnyValue] = string(rest)
		}
		alternatives = append(alternatives, ChooseSplits(name, mapping))
	}

	switch {
	case len(unknown) == 0:
		add(nil, "")
		// One of several test sets, such as PublicTest and PrivateTest, may be meant for validation.
		tests := slices.DeleteFunc(slices.Clone(values), func(value string) bool { return naming.GuessSplit(value) != data.Test })
		for i := 0; i < len(tests) && len(tests) > 1 && !hasSplit[data.Val]; i++ {
			add(tests[i:], "", data.Val)
		}
	case len(unknown) < len(values):
		for _, rest := range []data.Split{data.Train, data.Val, data.Test, reading.None} {
			if rest != data.Train || !hasSplit[rest] {
				add(nil, rest)
			}
		}
		if hasSplit[data.Train] {
			add(nil, data.Train)
		}
	case len(unknown) == 2:
		for _, order := range [][]string{unknown, {unknown[1], unknown[0]}} {
			add(order, "", data.Train, data.Val)
			add(order, "", data.Train, data.Test)
		}
	case len(unknown) == 3:
		slices.Sort(unknown) // 0, 1 and 2 usually stand for train, val and test
		for i := range unknown {
			order := append([]string{unknown[i]}, slices.Sorted(slices.Values(slices.Delete(slices.Clone(unknown), i, i+1)))...)
			add(order, "", data.Train, data.Val, data.Test)
			add(order, "", data.Train, data.Test, data.Val)
		}
		fallthrough
	default:
		for _, value := range slices.Sorted(slices.Values(unknown))[:min(len(unknown), 10)] {
			add([]string{value}, data.Train, data.Val)
		}
	}
	return alternatives
}

func DescribeClasses(names []string) string {
	return "the classes are " + plain.JoinTruncated(slices.Sorted(slices.Values(names)), naming.MaxListedNames)
}
