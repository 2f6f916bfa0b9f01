package detect

import (
	"slices"

	"mp/data/layout/dataset"
	"mp/data/layout/reading"
)

// Rules propose the roles of the fields. Each decision has a table of rules, of which the first
// that matches applies. `mp data describe --verbose` prints their names.

// rule proposes a part of the description from the facts in F, and stores it there. It reports
// whether it matched, and returns an AmbiguityError if the facts allow several readings.
type rule[F any] struct {
	name  string
	apply func(facts F) (bool, error)
}

// applyFirst applies the first rule that matches, records it, and returns its name or "".
func applyFirst[F any](r *dataset.Reader, rules []rule[F], facts F) (string, error) {
	for _, candidate := range rules {
		if matched, err := candidate.apply(facts); err != nil {
			return "", err
		} else if matched {
			r.Summary.Rules = append(r.Summary.Rules, candidate.name)
			return candidate.name, nil
		}
	}
	return "", nil
}

// layoutRules describe a whole dataset that has no dataset.yaml.
func layoutRules() []rule[*detector] {
	var rules []rule[*detector]
	for _, k := range knownDatasets() {
		if k.description != "" {
			rules = append(rules, rule[*detector]{k.name, k.matchLayout})
		}
	}
	return append(rules,
		rule[*detector]{reading.SplitsInClassesRule, (*detector).matchSplitsInClasses},
		rule[*detector]{"splits-and-labels", (*detector).proposeSplits},
	)
}

// splitFolderRules decide whether the folders that are named like splits are splits or classes.
func splitFolderRules() []rule[*detector] {
	return []rule[*detector]{
		{"split-folders", (*detector).matchSplitFolders},
		{"listed-train-folder", (*detector).matchListedTrainFolder},
		{"train-folder-of-classes", (*detector).matchTrainFolderOfClasses},
		{"table-for-each-folder", (*detector).matchTableForEachFolder},
		{"evaluation-folders", (*detector).matchEvaluationFolders},
		{"classes-named-like-splits", (*detector).treatSplitFoldersAsClasses},
	}
}

// primaryLabelRules choose the labels of the split that defines the classes.
func primaryLabelRules() []rule[*proposal] {
	rules := []rule[*proposal]{
		{"label-table", (*proposal).matchLabelTable},
		{"listed-class-folders", (*proposal).matchListedClassFolders},
		{reading.ExplicitRule, (*proposal).matchExplicitLabels},
		{"class-folders", (*proposal).matchClassFolders},
	}
	for _, k := range knownDatasets() {
		if k.pattern != "" {
			rules = append(rules, rule[*proposal]{k.name, k.matchPattern})
		}
	}
	return rules
}

// otherLabelRules choose the labels of the other splits.
func otherLabelRules() []rule[*proposal] {
	return []rule[*proposal]{
		{"label-table", (*proposal).matchLabelTable},
		{"labelled-like-training", (*proposal).matchTrainingLabels},
		{"class-folders", (*proposal).matchOtherClassFolders},
		{"unlabelled", (*proposal).matchUnlabeled},
	}
}

// labelColumnRules choose the label column of a table.
func labelColumnRules() []rule[*columnProposal] {
	return []rule[*columnProposal]{
		{"one-hot-columns", (*columnProposal).matchOneHot},
		{"training-column", (*columnProposal).matchTrainingColumn},
		{"label-title", (*columnProposal).matchTitle},
		{reading.OnlyColumnRule, (*columnProposal).matchOnlyColumn},
	}
}

// RuleNames returns the names of all rules, including those of the known datasets.
func RuleNames() []string {
	return slices.Concat(ruleNames(layoutRules()), ruleNames(splitFolderRules()), ruleNames(primaryLabelRules()),
		ruleNames(otherLabelRules()), ruleNames(labelColumnRules()))
}

func ruleNames[F any](rules []rule[F]) (names []string) {
	for _, r := range rules {
		names = append(names, r.name)
	}
	return names
}
