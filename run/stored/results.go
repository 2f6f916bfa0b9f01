package stored

import (
	"cmp"
	"fmt"
	"slices"

	"mp/internal/lists"
	"mp/run/result"
)

// Results are the stored results of a run. They are safe for concurrent use.
type Results struct {
	result.Store
	Notes []string // on the results that are not used

	attacks []Attack // including those on earlier weights; oldest first
}

// ReadResults reads only the results of a run, which need not have finished.
func ReadResults(s Source) Results {
	r := Results{Store: result.Read(s.Dir, s.Files)}
	problems := slices.Clone(r.Problems)
	for _, record := range r.Records {
		if record.State == result.Superseded && len(record.Attacks) > 0 && !r.IsOfGrid(record) { // a table lists those itself
			r.Notes = append(r.Notes, "an earlier attack is superseded, because its images or labels have changed; `mp runs results` lists it")
		}
		if record.State != result.Current && record.State != result.Outdated {
			continue
		}
		attacks, err := ListAttacks(record)
		if err != nil {
			problems = append(problems, err)
		}
		r.attacks = append(r.attacks, attacks...)
	}
	for _, err := range problems {
		r.Notes = append(r.Notes, "a result is not used: "+err.Error())
	}
	return r
}

// HasWeightsOf reports whether the attacked weights are still the run's best or last.
func (r Results) HasWeightsOf(a Attack) bool {
	if a.Record.Checkpoint != "" {
		return a.Record.State != result.Outdated
	}
	return r.HasDigest(a.Conditions[WeightsKey], a.Settings.Get("checkpoint_sha256"))
}

// WorstCase is a run's accuracy under all attacks with one set of conditions.
type WorstCase struct {
	Clean, Robust float64 // per cent
	Conditions    Values
	Attacks       []Attack    // sorted by threat model and algorithm
	Threats       []WorstCase // the parts of a union
}

// Key is equal for worst cases that may be averaged.
func (w WorstCase) Key() string {
	if w.IsUnion() {
		return fmt.Sprintf("%s %q", w.Conditions.Key(), lists.Map(w.Threats, WorstCase.Key))
	}
	return fmt.Sprintf("%s %q", w.Conditions.Key(), lists.Map(w.Attacks, Attack.Key))
}

// Filter selects the attacks that count. Its zero value selects all of a run.
type Filter struct {
	Weights      string   // checkpoint.WeightsBest or WeightsLast
	Attacks      []string // names
	Outputs      []Attack // from outside the run; each counts if the run has its weights
	HasAllUnions bool     // also combine the norms of separate commands
}

// ListWorstCases returns a worst case for each set of conditions under which the current weights were attacked, and
// then their unions. notes has the attacks' warnings.
func (r Results) ListWorstCases(f Filter) (all []WorstCase, notes []string) {
	selected, notes := r.selectAttacks(f)
	sets := lists.GroupBy(selected, func(a Attack) string {
		if a.IsRandom { // see result.ComputeRobust
			return a.Conditions.Key() + a.Key()
		}
		return a.Conditions.Key()
	})
	singles := lists.Map(sets, func(attacks []Attack) WorstCase {
		if attacks[0].IsRandom {
			attacks = attacks[len(attacks)-1:]
		}
		slices.SortStableFunc(attacks, func(a, b Attack) int { return cmp.Compare(a.Key(), b.Key()) })
		return combineAttacks(attacks)
	})
	return append(singles, r.listUnions(f, singles)...), notes
}

// combineAttacks returns the worst case of attacks, with the conditions of the first.
func combineAttacks(attacks []Attack) WorstCase {
	clean := lists.Map(attacks, func(a Attack) result.ImageSet { return a.CorrectBefore })
	return WorstCase{
		Conditions: attacks[0].Conditions,
		Attacks:    attacks,
		Clean:      result.PercentInAll(attacks[0].Images, clean...),
		Robust:     ComputeRobust(attacks),
	}
}

// ComputeRobust is result.ComputeRobust for stored attacks.
func ComputeRobust(attacks []Attack) float64 {
	return result.ComputeRobust(lists.Map(attacks, func(a Attack) result.Attack { return a.Attack })...)
}

// selectAttacks returns the wanted attacks on the run's current weights. Of an exact repetition it keeps the newer.
func (r Results) selectAttacks(f Filter) (selected []Attack, notes []string) {
	outputs := slices.DeleteFunc(slices.Clone(f.Outputs), func(a Attack) bool { return !r.HasWeightsOf(a) })
	wanted := slices.DeleteFunc(append(outputs, r.attacks...), func(a Attack) bool {
		isOtherWeights := f.Weights != "" && a.Conditions[WeightsKey] != f.Weights
		isOtherAttack := len(f.Attacks) > 0 && !slices.Contains(f.Attacks, a.Algorithm())
		return isOtherWeights || isOtherAttack
	})
	for _, repeated := range lists.GroupBy(wanted, Attack.RepetitionKey) {
		slices.Reverse(repeated)
		i := slices.IndexFunc(repeated, r.HasWeightsOf)
		if i < 0 {
			notes = append(notes, "a result of "+repeated[0].Algorithm()+" is not used, because it does not match the run's current checkpoint; repeat the attack")
			continue
		}
		selected = append(selected, repeated[i])
		notes = append(notes, repeated[i].notes...)
	}
	return selected, notes
}
