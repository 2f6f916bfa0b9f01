package stored

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"

	"mp/internal/lists"
	"mp/run/job"
)

// Group holds runs that differ only in their seeds and those of their ancestors, oldest first.
type Group struct {
	stages  []stage // of the runs and of their ancestors
	Options Values  // of all stages, with their prefixes
	Runs    []*Run
}

func (g Group) findStage(prefix string) (stage, bool) {
	i := slices.IndexFunc(g.stages, func(s stage) bool { return s.prefix == prefix })
	if i < 0 {
		return stage{}, false
	}
	return g.stages[i], true
}

// isChosen reports whether the user set one of g.Options.
func (g Group) isChosen(name string) bool { return g.findOrigin(name) == originUser }

func (g Group) findOrigin(name string) origin {
	prefix, option := splitPrefix(name)
	s, ok := g.findStage(prefix)
	if !ok {
		return originDerived
	}
	return s.findOrigin(option)
}

var stagePrefix = regexp.MustCompile(`^((` + parentPath + `|` + teacherPath + `)\.)*`)

// splitPrefix divides the name of one of a group's options into its stage's prefix and the rest.
func splitPrefix(name string) (prefix, option string) {
	prefix = stagePrefix.FindString(name)
	return prefix, name[len(prefix):]
}

// GroupRuns groups the runs whose job is known.
func GroupRuns(runs []*Run) []Group {
	runs = slices.DeleteFunc(slices.Clone(runs), func(r *Run) bool { return r.Options == nil })
	lineages := lists.Map(runs, (*Run).listStages)
	for _, lineage := range lineages {
		for i := range lineage {
			lineage[i].Options = maps.Clone(lineage[i].Options)
		}
	}
	guessDatasets(runs, lineages)
	for _, stages := range listGenerations(lineages) {
		dropMachineOptions(stages)
		unifyPaths(lists.Map(stages, func(s stage) Values { return s.Options }))
	}

	single := make([]Group, len(runs))
	for i, r := range runs {
		single[i] = Group{stages: lineages[i], Options: flattenOptions(lineages[i]), Runs: []*Run{r}}
	}
	return lists.Map(lists.GroupBy(single, func(g Group) string { return g.Options.Key() }), func(same []Group) Group {
		merged := same[0]
		merged.Runs = lists.Map(same, func(g Group) *Run { return g.Runs[0] })
		return merged
	})
}

// listGenerations returns the stages with equal prefixes, nearest first.
func listGenerations(lineages [][]stage) [][]stage {
	generations := lists.GroupBy(slices.Concat(lineages...), func(s stage) string { return s.prefix })
	slices.SortFunc(generations, func(a, b []stage) int { return cmp.Compare(a[0].prefix, b[0].prefix) })
	return generations
}

func flattenOptions(lineage []stage) Values {
	all := Values{}
	for _, s := range lineage {
		for name, value := range s.Options {
			all[s.prefix+name] = value
		}
	}
	return all
}

// guessDatasets gives a run that never started the newest hash of its dataset. It has no figures, so a guess is harmless.
func guessDatasets(runs []*Run, lineages [][]stage) {
	packing := packingOptions()
	hashes := Values{}
	for _, r := range runs {
		if hash := r.Options[dataHash]; hash != "" {
			hashes[r.Options.keyOf(packing)] = hash
		}
	}
	for i, r := range runs {
		if !r.IsDone() && r.Options[dataHash] == "" {
			lineages[i][0].Options[dataHash] = hashes[r.Options.keyOf(packing)]
		}
	}
}

// dropMachineOptions deletes those of machineOptions that no stage sets explicitly.
func dropMachineOptions(stages []stage) {
	for _, name := range machineOptions() {
		if slices.ContainsFunc(stages, func(s stage) bool { return s.Spec.IsExplicit(name) }) {
			continue
		}
		for _, s := range stages {
			delete(s.Options, name)
		}
	}
}

// packingOptions returns the options that determine the hash of an unchanged dataset.
func packingOptions() []string {
	names := namesByHash()[dataHash]
	for _, o := range job.Options() {
		if o.Has(job.AffectsPacking) || o.Group == job.GroupDataset {
			names = append(names, o.Name)
		}
	}
	return names
}

// unifyPaths gives inputs with the same content the same name.
func unifyPaths(all []Values) {
	for hash, names := range namesByHash() {
		for _, same := range lists.GroupBy(all, func(v Values) string { return v[hash] }) {
			if same[0][hash] == "" {
				continue
			}
			for _, v := range same {
				for _, name := range names {
					v[name] = same[0][name]
				}
			}
		}
	}
}

// SeedKey is equal for the duplicates in a group.
func (r *Run) SeedKey() string { return fmt.Sprint(r.listSeeds()) }

// KeepNewest returns the last item for each seed, ordered by seed.
func KeepNewest[T any](items []T, run func(T) *Run) []T {
	bySeed := lists.GroupBy(items, func(item T) string { return run(item).SeedKey() })
	newest := lists.Map(bySeed, func(same []T) T { return same[len(same)-1] })
	slices.SortFunc(newest, func(a, b T) int { return slices.Compare(run(a).listSeeds(), run(b).listSeeds()) })
	return newest
}

// NoteContents calls note with the differences between groups that could pass for the effect of an option.
func NoteContents(groups []Group, implied []string, note func(runs []*Run, text string)) {
	for _, stages := range listGenerations(lists.Map(groups, func(g Group) []stage { return g.stages })) {
		prefix := stages[0].prefix
		edited := listEditedMethods(stages)
		for _, g := range groups {
			s, ok := g.findStage(prefix)
			if ok && slices.Contains(edited, s.Options["training-method"]) {
				note(g.Runs, s.describeCode())
			}
			if ok && slices.Contains(implied, prefix+dataHash) {
				note(g.Runs, "their images were packed with different options, so "+prefix+dataHash+" cannot show whether the dataset also changed")
			}
		}
	}
}

// describeCode explains why the stage's method has a column with its hash.
func (s stage) describeCode() string {
	method := s.prefix + "training-method " + s.Options["training-method"]
	if s.Spec.MethodCode == "" {
		return "the code of " + method + " is not recorded, so its rows may differ in more than their hyperparameters"
	}
	return fmt.Sprintf("%s has version %.8s of its code; rows with another version differ in more than their hyperparameters", method, s.Spec.MethodCode)
}

// PrepareRuns returns copies of the runs for GroupRuns, oldest first.
func PrepareRuns(runs []*Run) []*Run {
	runs = completeLineages(runs)
	slices.SortStableFunc(runs, func(a, b *Run) int { return cmp.Or(a.started.Compare(b.started), cmp.Compare(a.Name, b.Name)) })
	return runs
}

// ListDone returns the finished runs.
func (g Group) ListDone() []*Run {
	return slices.DeleteFunc(slices.Clone(g.Runs), func(r *Run) bool { return !r.IsDone() })
}

// ListMachineDifferences returns the differences between the runs of a group that GroupRuns has tolerated.
func ListMachineDifferences(runs []*Run) []string {
	options := lists.Map(runs, func(r *Run) Values { return r.Options })
	return slices.DeleteFunc(machineOptions(), func(name string) bool { return IsDetermined(options, name, nil) })
}
