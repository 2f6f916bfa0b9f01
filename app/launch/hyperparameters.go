package launch

import (
	"fmt"
	"maps"
	"slices"

	"mp/attack/method"
	"mp/internal/plain"
	"mp/run/job"
	"mp/worker/train"
)

// Hyperparameters add up by name over the resumed run, the job files, the variable and the flag. The last of these
// must suit the training method. The others may have been meant for another function, or an earlier version of it.

// inheritHyperparameters returns those that the flag adds to, given those of the resumed run and the job files.
func (f Flags) inheritHyperparameters(earlier string) string {
	inVariable, _ := job.ParseHyperparameters(f.EnvHyperparameters) // The flag replaces an invalid variable.
	switch {
	case f.DiscardsHyperparameters:
		return ""
	case len(inVariable) == 0:
		return earlier
	}
	return job.MergeHyperparameters(earlier, f.EnvHyperparameters)
}

// listInheritedHyperparameters names the job's hyperparameters that the request's last source of them does not set.
func (b *builder) listInheritedHyperparameters() ([]string, error) {
	r, err := newResolver(b.host, b.Request)
	if err != nil {
		return nil, err
	}
	r.flags.EnvHyperparameters = ""

	var last map[string]string
	for _, apply := range r.layers() {
		var alone job.Spec
		if err := apply(&alone); err != nil {
			return nil, err
		}
		if alone.Hyperparameters != "" {
			last, _ = job.ParseHyperparameters(alone.Hyperparameters) // The job has been validated.
		}
	}

	var inherited []string
	all, _ := job.ParseHyperparameters(b.Spec.Hyperparameters)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if last[name] == "" {
			inherited = append(inherited, name)
		}
	}
	return inherited, nil
}

// dropUnknownHyperparameters removes the inherited hyperparameters that m lacks, with a warning.
func (b *builder) dropUnknownHyperparameters(m *method.Method) {
	known, unknown := splitHyperparameters(b.Spec.Hyperparameters, m)
	if unknown != "" {
		b.host.warn(plain.Escape(fmt.Sprintf("dropping the hyperparameters that %s does not have: %s", m.Name, unknown)))
	}
	b.Spec.Hyperparameters = known
}

func splitHyperparameters(text string, m *method.Method) (known, unknown string) {
	isKnown := func(name string) bool { return m.Hyperparameters[name] != "" }
	isUnknown := func(name string) bool { return !isKnown(name) }
	return job.FilterHyperparameters(text, isKnown), job.FilterHyperparameters(text, isUnknown)
}

// hasSameHyperparameters reports whether a stored job has the wanted ones, apart from those that its method lacks.
func hasSameHyperparameters(stored, wanted job.Spec) bool {
	m, err := train.ReadMethod(stored, nil)
	if err != nil || m == nil {
		return false
	}
	known, _ := splitHyperparameters(wanted.Hyperparameters, m)
	return known == stored.Hyperparameters
}
