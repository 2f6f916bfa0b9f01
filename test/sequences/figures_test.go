package sequences

import (
	"cmp"
	"encoding/csv"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"

	"mp/internal/lists"
)

// This file is the model of TestViewsAgree. It counts every figure itself, from the predictions in images.csv.

// figure is the accuracy under one or several attacks, in per cent.
type figure struct {
	attacks       string // sorted, and joined by "+"
	clean, robust float64
	attacked      float64 // NaN if a view does not show it
}

func newFigure(clean, robust float64, attacks ...string) figure {
	names := slices.Sorted(slices.Values(attacks))
	return figure{attacks: strings.Join(names, "+"), clean: clean, robust: robust, attacked: math.NaN()}
}

func (f figure) withAttacked(attacked float64) figure {
	f.attacked = attacked
	return f
}

func (f figure) String() string {
	return fmt.Sprintf("{%s: clean %.2f, robust %.2f, attacked %.2f}", f.attacks, f.clean, f.robust, f.attacked)
}

// matches allows for one printed decimal.
func (f figure) matches(want figure) bool {
	isClose := func(a, b float64) bool { return math.Abs(a-b) < 0.051 }
	hasAttacked := math.IsNaN(f.attacked) || isClose(f.attacked, want.attacked)
	return f.attacks == want.attacks && isClose(f.clean, want.clean) && isClose(f.robust, want.robust) && hasAttacked
}

// compareFigures returns an error unless a view has exactly the wanted figures, in any order.
func compareFigures(view string, got, want []figure) error {
	order := func(a, b figure) int {
		return cmp.Or(cmp.Compare(a.attacks, b.attacks), cmp.Compare(a.clean, b.clean), cmp.Compare(a.robust, b.robust), cmp.Compare(a.attacked, b.attacked))
	}
	got = slices.SortedFunc(slices.Values(got), order)
	want = slices.SortedFunc(slices.Values(want), order)
	if !slices.EqualFunc(got, want, figure.matches) {
		return fmt.Errorf("%s has %v, want %v", view, got, want)
	}
	return nil
}

// attackKind is a row of attackKinds. Views are matched by name, so each has another algorithm.
type attackKind struct {
	name   string
	threat string // equal for those that form a worst case
	flags  string

	strength int // 0 if it does not count
}

var attackKinds = []attackKind{
	// A target may be the true class of a misclassified image, which is then correct only after the attack.
	{"bim", "large", "--eps=128/255 --steps=4 --targeted=least-likely --every-step", 0},
	{"pgd", "small", "--eps=4/255 --steps=2", 2},
	{"fgsm", "small", "--eps=4/255", 1},
	{"course", "normalized", "", 1},
}

// countedAttack is one mp attack.
type countedAttack struct {
	attackKind
	id            string
	weights       string // best or last
	checkpoint    string // the name of these weights at that time
	edits         int    // of the images before it
	before, after []bool // whether each image is classified correctly
	isWithdrawn   bool
}

// readOutcomes reads images.csv.
func (a *countedAttack) readOutcomes(path string) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	rows, err := csv.NewReader(file).ReadAll()
	if err != nil {
		return err
	}

	for _, row := range rows[1:] {
		cell := func(column string) string { return row[slices.Index(rows[0], column)] }
		a.before = append(a.before, cell("before") == cell("class"))
		a.after = append(a.after, cell("after") == cell("class"))
	}
	return nil
}

func (a *countedAttack) isRepeatedBy(b *countedAttack) bool {
	return a.name == b.name && a.weights == b.weights && a.checkpoint == b.checkpoint && a.edits == b.edits
}

// countFigure returns the accuracies under attacks on the same images.
func countFigure(attacks ...*countedAttack) figure {
	var clean, robust, attacked float64
	percent := 100 / float64(len(attacks[0].before))
	for i, isCorrect := range attacks[0].before {
		hasResisted := !slices.ContainsFunc(attacks, func(a *countedAttack) bool { return !a.after[i] })
		if isCorrect {
			clean += percent
		}
		if hasResisted {
			attacked += percent
		}
		if isCorrect && hasResisted {
			robust += percent
		}
	}
	return newFigure(clean, robust, lists.Map(attacks, func(a *countedAttack) string { return a.name })...).withAttacked(attacked)
}

// wantedFigures is what the views of a run must show.
type wantedFigures struct {
	states     map[string]string // of the results, by ID
	attacks    []figure          // the current ones
	worstCases []figure
	headline   []figure // see listPossibleHeadlines
}

// listWithCombinations returns the attacks, and the worst cases of several.
func (w wantedFigures) listWithCombinations() []figure {
	isSingle := func(f figure) bool { return !strings.Contains(f.attacks, "+") }
	return slices.Concat(w.attacks, slices.DeleteFunc(slices.Clone(w.worstCases), isSingle))
}

// countFigures applies the rules of docs/results.md. checkpoints has the names of the best and last weights.
func countFigures(attacks []*countedAttack, checkpoints map[string]string) wantedFigures {
	knownEdits := 0
	for _, a := range attacks {
		knownEdits = a.edits
	}

	want := wantedFigures{states: map[string]string{}}
	var current []*countedAttack
	for _, a := range attacks {
		switch {
		case a.isWithdrawn:
			want.states[a.id] = "withdrawn"
		case a.checkpoint != checkpoints[a.weights]:
			want.states[a.id] = "outdated"
		case a.edits != knownEdits:
			want.states[a.id] = "superseded"
		default:
			want.states[a.id] = "current"
			want.attacks = append(want.attacks, countFigure(a))
			current = append(current, a)
		}
	}
	sets := lists.GroupBy(current, func(a *countedAttack) string { return a.weights + a.threat })
	for _, same := range sets {
		want.worstCases = append(want.worstCases, countFigure(same...))
	}
	want.headline = listPossibleHeadlines(sets)
	return want
}

// listPossibleHeadlines applies the rules of docs/monitoring.md to the attacks of each worst case. None has the eps of
// training. The result has several figures if they are equally low.
func listPossibleHeadlines(sets [][]*countedAttack) []figure {
	rank := func(same []*countedAttack) int {
		strength := slices.Max(lists.Map(same, func(a *countedAttack) int { return a.strength }))
		return 2*strength + strings.Count(same[0].weights, "best")
	}
	slices.SortFunc(sets, func(a, b []*countedAttack) int { return rank(b) - rank(a) })

	var candidates []figure
	for _, threat := range lists.GroupBy(sets, func(same []*countedAttack) string { return same[0].threat }) {
		if counts := rank(threat[0]) > 1; counts || len(candidates) == 0 {
			candidates = append(candidates, countFigure(threat[0]...))
		}
	}
	robust := lists.Map(candidates, func(f figure) float64 { return f.robust })
	return slices.DeleteFunc(candidates, func(f figure) bool { return f.robust > slices.Min(robust)+1e-9 })
}

// checkHeadline returns an error unless the figures of a view, if it has any, start with the headline.
func (w wantedFigures) checkHeadline(view string, got []figure) error {
	if len(got) > 0 && !slices.ContainsFunc(w.headline, got[0].matches) {
		return fmt.Errorf("%s starts with %v, want one of %v", view, got[0], w.headline)
	}
	return nil
}
