package web

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"mp/internal/lists"
	"mp/run/result"
	"mp/run/stored"
)

// attacksView is the response of /api/runs/NAME/attacks. It has only the results on the run's current weights.
type attacksView struct {
	WorstCases []worstCaseView      `json:"worst_cases"` // starting with the headline
	Charts     []stored.AttackChart `json:"charts"`
	Notes      []string             `json:"notes"` // on the results that are left out
}

type worstCaseView struct {
	stored.Accuracy
	Threat     string       `json:"threat"`
	Conditions string       `json:"conditions"`
	Attacks    []attackView `json:"attacks"` // none for a union, whose parts have them
}

type attackView struct {
	stored.Accuracy
	Name     string   `json:"name"`
	Attacked *float64 `json:"attacked_top1,omitempty"` // only for the course's attack

	// Picture is relative to the run's address. Without Examples it is the contact sheet of an earlier release.
	Picture  string           `json:"picture,omitempty"`
	Examples []result.Example `json:"examples,omitempty"`
}

func (s *Server) serveAttacks(w http.ResponseWriter, r runRequest) {
	writeJSON(w, newAttacksView(stored.Read(s.sourceOf(r))))
}

func newAttacksView(run *stored.Run) attacksView {
	results := run.Results
	all, notes := run.RankWorstCases()
	slices.SortStableFunc(all[min(1, len(all)):], func(a, b stored.WorstCase) int {
		// Descending names give the customary order: linf, l2, l1.
		return cmp.Or(cmp.Compare(b.Attacks[0].Norm, a.Attacks[0].Norm), stored.CompareWords(a.DescribeBall(), b.DescribeBall()))
	})
	differing := stored.ListConditionsToName(lists.Map(all, func(w stored.WorstCase) stored.Attack { return w.Attacks[0] }))

	view := attacksView{WorstCases: []worstCaseView{}, Charts: cloneNonNil(results.ListAttackCharts())}
	for _, w := range all {
		hasTwin := slices.ContainsFunc(all, func(other stored.WorstCase) bool {
			isSameSize := other.Conditions[stored.ImagesKey] == w.Conditions[stored.ImagesKey]
			return isSameSize && other.Conditions[stored.ImagesHash] != w.Conditions[stored.ImagesHash]
		})
		shown := worstCaseView{Accuracy: w.Summarize(), Threat: w.Conditions[stored.ThreatKey], Conditions: describeConditions(w, differing, hasTwin)}
		if !w.IsUnion() {
			for i, name := range stored.DescribeAttacks(w.Attacks) {
				shown.Attacks = append(shown.Attacks, newAttackView(w.Attacks[i], name))
			}
		}
		view.WorstCases = append(view.WorstCases, shown)
		notes = slices.DeleteFunc(notes, func(note string) bool { return slices.Contains(shown.Warnings, note) })
	}
	view.Notes = cloneNonNil(slices.Compact(slices.Concat(results.Notes, notes)))
	return view
}

// describeConditions returns text such as "100 val images of cifar10, best weights of epoch 3". hasTwin
// adds the hash of the images.
func describeConditions(w stored.WorstCase, others []string, hasTwin bool) string {
	first := w.Attacks[0]
	weights := w.Conditions[stored.WeightsKey] + " weights"
	if epoch := first.Settings.Get("epoch"); epoch != "" {
		weights += " of epoch " + epoch
	}
	images := fmt.Sprintf("%d %s images of %s", first.Images, first.Settings.Get("split"), cmp.Or(first.Record.Images.Dataset, "the dataset"))
	if hasTwin {
		images += " (" + w.Conditions.Format(stored.ImagesHash) + ")"
	}
	parts := []string{images, weights, w.Conditions.Describe(others)}
	return strings.TrimSuffix(strings.Join(parts, ", "), ", ")
}

func newAttackView(a stored.Attack, name string) attackView {
	view := attackView{Accuracy: a.Summarize(), Name: name}
	if a.Algorithm() == result.CourseAttack {
		view.Attacked = &a.Attacked
	}

	if i := findPicture(a, result.TagExamples); i >= 0 {
		view.Examples = a.Record.Pictures[i].Examples
		view.Picture = fmt.Sprintf("stored/%s/pictures/%d", a.Record.ShortID(), i)
	} else if i := findPicture(a, ""); i >= 0 {
		view.Picture = fmt.Sprintf("stored/%s/pictures/%d", a.Record.ShortID(), i)
	}
	return view
}

// findPicture returns an index of the pictures of the attack's record, or -1.
func findPicture(a stored.Attack, tag string) int {
	return slices.IndexFunc(a.Record.Pictures, func(p result.Picture) bool { return p.Name == a.Name() && p.Tag == tag })
}
