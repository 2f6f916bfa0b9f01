package experiment

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"mp/run/job"
)

// group holds runs that differ only in their seed, oldest first.
type group struct {
	options values
	runs    []*Run
}

// groupRuns groups the runs whose job is known.
func groupRuns(runs []*Run) []group {
	runs = slices.DeleteFunc(slices.Clone(runs), func(r *Run) bool { return r.options == nil })
	automatic := slices.DeleteFunc(machineOptions(), func(name string) bool {
		return slices.ContainsFunc(runs, func(r *Run) bool { return r.spec.IsExplicit(name) })
	})
	options := map[*Run]values{}
	datasets := values{} // the newest hash, by path
	for _, r := range runs {
		options[r] = r.options.without(automatic...)
		if hash := r.options[dataHash]; hash != "" {
			datasets[r.options.keyOf(packingOptions())] = hash
		}
	}
	for _, r := range runs {
		// A run that never started has no figures, so a guess at its dataset is harmless.
		if !r.IsDone() && r.options[dataHash] == "" {
			options[r][dataHash] = datasets[r.options.keyOf(packingOptions())]
		}
	}
	unifyPaths(collect(runs, func(r *Run) values { return options[r] }))
	return collect(groupBy(runs, func(r *Run) string { return options[r].key() }), func(same []*Run) group {
		return group{options: options[same[0]], runs: same}
	})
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

// selectColumns divides the options that differ into those that distinguish the groups, and the defaults and constants that
// follow from these. It omits a hash that only repeats what the name of its input shows.
func selectColumns(groups []group) (shown, implied []string) {
	all := collect(groups, func(g group) values { return g.options })
	differing := listDifferences(all...)
	slices.SortStableFunc(differing, compareOptionNames)
	causes := namesByHash()
	causes[dataHash] = packingOptions()
	for _, name := range differing {
		if strings.HasPrefix(name, hyperparameterPrefix) {
			causes["method-sha256"] = append(causes["method-sha256"], name)
		}
	}
	var defaults []string
	for _, name := range differing {
		switch by, isHash := causes[name]; {
		case isHash && isDetermined(all, name, by):
		case isConstantOfMethod(all, name):
			defaults = append(defaults, name)
		case isHash || slices.ContainsFunc(groups, func(g group) bool { return !g.runs[0].isDefault(name) }):
			shown = append(shown, name)
		default:
			defaults = append(defaults, name)
		}
	}
	for _, name := range defaults {
		if isDetermined(all, name, shown) {
			implied = append(implied, name)
		} else {
			shown = append(shown, name)
		}
	}
	slices.SortStableFunc(shown, compareOptionNames)
	return shown, implied
}

// isConstantOfMethod reports whether an option belongs to some training methods, and has one value in all their runs.
func isConstantOfMethod(all []values, name string) bool {
	belongsToMethod := strings.HasPrefix(name, "adv-") || strings.HasPrefix(name, hyperparameterPrefix)
	set := slices.DeleteFunc(slices.Clone(all), func(v values) bool { return v[name] == "" })
	return belongsToMethod && isDetermined(set, name, nil) && isDetermined(all, name, []string{"adversarial", "training-method"})
}

// compareOptionNames orders options as in printed configurations, followed by the table's own.
func compareOptionNames(a, b string) int {
	position := func(name string) int {
		if strings.HasPrefix(name, hyperparameterPrefix) {
			name = "hyperparameters"
		}
		if i := findOption(name); i >= 0 {
			return i
		}
		return len(job.Options())
	}
	return cmp.Compare(position(a), position(b))
}

// keepNewest returns the last item for each seed, ordered by seed.
func keepNewest[T any](items []T, seed func(T) uint64) []T {
	newest := map[uint64]T{}
	for _, item := range items {
		newest[seed(item)] = item
	}
	return collect(slices.Sorted(maps.Keys(newest)), func(seed uint64) T { return newest[seed] })
}
