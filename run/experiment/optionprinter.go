package experiment

import (
	"cmp"
	"path/filepath"
	"slices"
	"strings"

	"mp/run/job"
)

// optionPrinter formats the options that distinguish groups as briefly as it can without making two of them look equal.
type optionPrinter struct {
	names       []string
	isAmbiguous map[string]bool // by name: shortenOption would merge two values
	needsAll    map[string]bool // by the text of the chosen options: several groups have it
	isEdited    map[string]bool // by inputKey: inputs of the same name gave several values
}

func newOptionPrinter(groups []group, names []string) optionPrinter {
	p := optionPrinter{names: names, isAmbiguous: map[string]bool{}, needsAll: map[string]bool{}, isEdited: map[string]bool{}}
	for _, name := range names {
		differ := func(same []group) bool {
			return slices.ContainsFunc(same, func(g group) bool { return g.options[name] != same[0].options[name] })
		}
		p.isAmbiguous[name] = slices.ContainsFunc(groupBy(groups, func(g group) string { return shortenOption(name, g.options[name]) }), differ)
		automatic := slices.DeleteFunc(slices.Clone(groups), func(g group) bool { return g.findOrigin(name) != originInput })
		for _, same := range groupBy(automatic, func(g group) string { return g.inputKey(name) }) {
			p.isEdited[same[0].inputKey(name)] = differ(same)
		}
	}
	for _, same := range groupBy(groups, func(g group) string { return JoinOptions(p.listChosen(g)) }) {
		p.needsAll[JoinOptions(p.listChosen(same[0]))] = len(same) > 1
	}
	return p
}

// inputKey identifies an option of originInput, and the names of the inputs that it should follow from.
func (g group) inputKey(name string) string {
	prefix, option := splitPrefix(name)
	causes := listCauses(option)
	if isHash(option) {
		paths := namesByHash()[option]
		causes = paths[:min(len(paths), 1)]
	}
	return name + " " + g.options.keyOf(collect(causes, func(cause string) string { return prefix + cause }))
}

func (p optionPrinter) format(g group, name string) string {
	if p.isAmbiguous[name] {
		return g.options.format(name)
	}
	return shortenOption(name, g.options.format(name))
}

// listChosen returns the options that the user set for a group, and those that reveal an edited input.
func (p optionPrinter) listChosen(g group) []Option {
	var all, chosen []Option
	for _, name := range p.names {
		if g.options[name] == "" {
			continue
		}
		all = append(all, Option{Name: name, Value: p.format(g, name)})
		if g.isChosen(name) || p.isEdited[g.inputKey(name)] {
			chosen = append(chosen, all[len(all)-1])
		}
	}
	if p.needsAll[JoinOptions(chosen)] {
		return all
	}
	return chosen
}

// shortenOption removes the folders from a path, and the commit from the name of a pretrained model.
func shortenOption(name, value string) string {
	_, name = splitPrefix(name)
	o, _ := job.FindOption(name)
	switch {
	case name == "pretrained":
		model, _, _ := strings.Cut(value, "@")
		return cmp.Or(model, value)
	case value != "" && o.Has(job.NamesFile):
		return filepath.Base(value)
	}
	return value
}
