package experiment

import "mp/run/result"

// WorstCase is one run's accuracy under one set of conditions, as a table computes it.
type WorstCase struct {
	Attacks       []string    // see IdentifyAttack
	Clean, Robust float64     // per cent
	Threats       []WorstCase // the parts of a union
}

// ListWorstCases combines the current attacks of a run, which need not have finished.
func ListWorstCases(results result.Store) []WorstCase {
	r := &Run{results: results}
	r.collectAttacks()

	b := builder{notes: map[string]int{}}
	return collect(b.measure(r), newWorstCase)
}

func newWorstCase(m measurement) WorstCase {
	return WorstCase{
		Attacks: collect(m.attacks, Attack.repetitionKey),
		Clean:   *m.result.Clean,
		Robust:  *m.result.Robust,
		Threats: collect(m.threats, newWorstCase),
	}
}

// IdentifyAttack returns a key that is equal for exact repetitions on one run, or "" if no table can use the attack.
func IdentifyAttack(recorded result.RecordedAttack) string {
	a, err := parseAttack(recorded)
	if err != nil {
		return ""
	}
	return a.repetitionKey()
}

func (a Attack) repetitionKey() string { return a.conditions.key() + a.key() + a.seed }
