package experiment

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"

	"mp/run/job"
)

// group holds runs that differ only in their seeds and those of their ancestors, oldest first.
type group struct {
	stages  []stage // of the runs and of their ancestors
	options values  // of all stages, with their prefixes
	runs    []*Run
}

func (g group) findStage(prefix string) (stage, bool) {
	i := slices.IndexFunc(g.stages, func(s stage) bool { return s.prefix == prefix })
	if i < 0 {
		return stage{}, false
	}
	return g.stages[i], true
}

// isChosen reports whether the user set one of g.options.
func (g group) isChosen(name string) bool { return g.findOrigin(name) == originUser }

func (g group) findOrigin(name string) origin {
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

// groupRuns groups the runs whose job is known.
func groupRuns(runs []*Run) []group {
	runs = slices.DeleteFunc(slices.Clone(runs), func(r *Run) bool { return r.options == nil })
	lineages := collect(runs, (*Run).listStages)
	for _, lineage := range lineages {
		for i := range lineage {
			lineage[i].Options = maps.Clone(lineage[i].Options)
		}
	}
	guessDatasets(runs, lineages)
	for _, stages := range listGenerations(lineages) {
		dropMachineOptions(stages)
		unifyPaths(collect(stages, func(s stage) values { return s.Options }))
	}

	single := make([]group, len(runs))
	for i, r := range runs {
		single[i] = group{stages: lineages[i], options: flattenOptions(lineages[i]), runs: []*Run{r}}
	}
	return collect(groupBy(single, func(g group) string { return g.options.key() }), func(same []group) group {
		merged := same[0]
		merged.runs = collect(same, func(g group) *Run { return g.runs[0] })
		return merged
	})
}

// listGenerations returns the stages with equal prefixes, nearest first.
func listGenerations(lineages [][]stage) [][]stage {
	generations := groupBy(slices.Concat(lineages...), func(s stage) string { return s.prefix })
	slices.SortFunc(generations, func(a, b []stage) int { return cmp.Compare(a[0].prefix, b[0].prefix) })
	return generations
}

func flattenOptions(lineage []stage) values {
	all := values{}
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
	hashes := values{}
	for _, r := range runs {
		if hash := r.options[dataHash]; hash != "" {
			hashes[r.options.keyOf(packing)] = hash
		}
	}
	for i, r := range runs {
		if !r.IsDone() && r.options[dataHash] == "" {
			lineages[i][0].Options[dataHash] = hashes[r.options.keyOf(packing)]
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
func unifyPaths(all []values) {
	for hash, names := range namesByHash() {
		for _, same := range groupBy(all, func(v values) string { return v[hash] }) {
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

// seedKey is equal for the duplicates in a group.
func (r *Run) seedKey() string { return fmt.Sprint(r.listSeeds()) }

// keepNewest returns the last item for each seed, ordered by seed.
func keepNewest[T any](items []T, run func(T) *Run) []T {
	bySeed := groupBy(items, func(item T) string { return run(item).seedKey() })
	newest := collect(bySeed, func(same []T) T { return same[len(same)-1] })
	slices.SortFunc(newest, func(a, b T) int { return slices.Compare(run(a).listSeeds(), run(b).listSeeds()) })
	return newest
}
